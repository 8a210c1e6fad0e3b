"""Nodes that are dialled by name while the first of two name servers is silent.

The name servers are in a network namespace, which has no other network than its own
loopback. The test is skipped where namespaces cannot be created.
"""

from __future__ import annotations

import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from clusterkit import create_cluster
from clusterkit.errors import NodeDown

PROGRAM = Path(__file__).with_name("name_server_program.py")
ALONE = ["unshare", "--user", "--map-root-user", "--net", "--mount", "--"]


def can_be_alone():
    if not shutil.which("unshare") or not shutil.which("ip"):
        return False
    return subprocess.run([*ALONE, "true"], check=False).returncode == 0


@pytest.mark.skipif(not can_be_alone(), reason="namespaces need rights, and iproute2")
async def test_nodes_and_tools_reach_names_despite_a_silent_name_server(tmp_path):
    servers = tmp_path / "resolv.conf"
    # A second is longer than the time for a dial, which is half a second.
    servers.write_text("nameserver 127.0.0.1\nnameserver 127.0.0.2\noptions timeout:1")
    bind = f"mount --bind {servers} /etc/resolv.conf"
    program = f"{sys.executable} {PROGRAM}"
    with trio.fail_after(60):
        done = await trio.run_process(
            [*ALONE, "sh", "-c", f"{bind} && exec {program}"], capture_stdout=True
        )
    ring, cli = done.stdout.decode().splitlines()
    assert ring == "ring one two"
    assert cli.startswith("cli 0 ")


class LateResolver(trio.abc.HostnameResolver):
    """Answers once `answering` is set."""

    def __init__(self):
        self.answering = trio.Event()
        trio.socket.set_custom_hostname_resolver(self)

    async def getaddrinfo(self, host, port, family=0, type=0, proto=0, flags=0):
        await self.answering.wait()
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", port))]

    async def getnameinfo(self, sockaddr, flags):
        raise NotImplementedError


async def test_a_meeting_that_waits_for_a_look_up_says_so_and_succeeds_later():
    resolver = LateResolver()
    async with (
        create_cluster("a", port=0, cookie="monster") as a,
        create_cluster("b", port=0, cookie="monster") as b,
    ):
        where = f"b@b.example:{b.port}"
        with pytest.raises(NodeDown, match=r"the look-up of b.example takes long"):
            await a.meet(where, timeout=0.1)
        resolver.answering.set()
        assert await a.meet(where, timeout=20)
