"""Runs the web examples under their servers, beside a hub of the test."""

from __future__ import annotations

import importlib.util
import os
import socket
import subprocess
import sys
from contextlib import asynccontextmanager

import httpx
import trio

from tests.docs.checkouts import ROOT
from tests.integration.nodes import COOKIE

EXAMPLES = ROOT / "docs" / "examples" / "web"


def load(name):
    """Import an example, for the classes of its actors."""
    spec = importlib.util.spec_from_file_location(name, EXAMPLES / f"{name}.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def environment(hub, folder=EXAMPLES):
    """Return the variables for a process that connects to the hub."""
    return {
        **os.environ,
        "CLUSTERKIT_COOKIE": COOKIE,
        "HUB": hub.address,
        "PYTHONPATH": os.pathsep.join([str(ROOT), str(folder)]),
    }


@asynccontextmanager
async def server(hub, *command, folder=EXAMPLES):
    """Run a server; `{fd}` in its command is a socket. Yield a client for it.

    At the end the server gets a SIGTERM, and has to exit.
    """
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port, number = listener.getsockname()[1], listener.fileno()
        process = await trio.lowlevel.open_process(
            [sys.executable, "-m", *(word.format(fd=number) for word in command)],
            cwd=folder,
            env=environment(hub, folder),
            pass_fds=[number],
            stdout=subprocess.DEVNULL,
        )
    try:
        async with httpx.AsyncClient(
            base_url=f"http://127.0.0.1:{port}", timeout=60, trust_env=False
        ) as client:
            yield client
        process.terminate()
        with trio.fail_after(30):
            await process.wait()
    finally:
        with trio.CancelScope(shield=True):
            if process.returncode is None:
                process.kill()
            await process.wait()
