"""Runs cells twice in a Jupyter kernel, and then shuts the kernel down."""

import os

from jupyter_client import KernelManager

START = """
import asyncio, os, time
from clusterkit import aio, blocking
HUB = os.environ["HUB"]
"""
BLOCKING = """
node = blocking.process_node("notebook", port=0, rfactor=1, seeds=[HUB])
node.call(f"counter@{HUB}", "add", 2)
while "hub" not in node.members.alive():
    time.sleep(0.01)
"""
AWAITING = """
async with aio.create_client("cell", nodes=[HUB]) as client:
    await client.call(f"counter@{HUB}", "add", 2)
"""

if __name__ == "__main__":
    sockets = os.environ["IPYTHONDIR"] + "/k"
    kernel = KernelManager(transport="ipc", ip=sockets, shutdown_wait_time=60)
    kernel.start_kernel()
    try:
        client = kernel.client()
        client.start_channels()
        client.wait_for_ready(60)
        for cell in (START, BLOCKING, BLOCKING, AWAITING, AWAITING):
            reply = client.execute_interactive(cell, timeout=60)["content"]
            assert reply["status"] == "ok", reply
        client.stop_channels()
    finally:
        kernel.shutdown_kernel()
