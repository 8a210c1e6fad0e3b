"""A host whose cable is pulled loses PostgreSQL and its peers, and restarts no task of theirs.

The test runs this module as a program in `machines.ALONE`. It is skipped where such
namespaces cannot be created.
"""

import os
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.durable.hosts import ROOT
from tests.durable.roster.real_hosts import Site
from tests.integration.machines import (
    ALONE,
    SWITCH,
    Machine,
    can_be_alone,
    make_switch,
    run,
)
from tests.store.postgres import PORT
from tests.waiting import eventually

ADDRESSES = {"a": "10.77.0.11", "b": "10.77.0.12", "c": "10.77.0.13"}


@pytest.mark.timeout(300)
@pytest.mark.skipif(not can_be_alone(), reason="it needs rights and iproute2")
async def test_a_host_whose_cable_was_pulled_leaves_the_others_their_tasks(
    tmp_path, postgres
):
    # The program's root has no power over the folders of other users.
    os.chown(postgres.folder, -1, os.getegid())
    postgres.folder.chmod(0o710)
    socket = postgres.folder / f".s.PGSQL.{PORT}"
    program = [sys.executable, "-m", "tests.durable.roster.test_real_cable"]
    url = f"postgresql://postgres@{SWITCH}:{PORT}/postgres?prefix={postgres.fresh_name()}_"
    await trio.run_process([*ALONE, *program, tmp_path, socket, url], cwd=ROOT)


async def relay(socket, near):
    """Connect a machine to the server, which has no TCP."""

    async def copy(source, sink):
        with suppress(trio.BrokenResourceError):
            async for data in source:
                await sink.send_all(data)
        nursery.cancel_scope.cancel()

    far = await trio.open_unix_socket(socket)
    async with far, trio.open_nursery() as nursery:
        nursery.start_soon(copy, near, far)
        nursery.start_soon(copy, far, near)


async def start_machines(site, socket, nursery, **how):
    make_switch(site.folder)
    serve = partial(trio.serve_tcp, host=SWITCH)
    await nursery.start(serve, partial(relay, socket), PORT)
    async with trio.open_nursery() as starts:
        for name, address in ADDRESSES.items():
            Machine(name, site.folder).move(address)
            start = partial(site.start, inside=["ip", "netns", "exec", name], **how)
            starts.start_soon(start, name, "--host", "0.0.0.0")


async def main(folder, socket, url):
    with Site(folder, url) as site:
        async with trio.open_nursery() as nursery:
            await start_machines(site, socket, nursery, variables={})
            keys = await site.begin("abc")
            run("ip", "link", "set", "to-c", "down")
            await eventually(lambda: site.starts_of(keys["c"]) >= 2 * len(keys["c"]))
            await eventually(lambda: site.log("c").count("member_down") >= 2)
            run("ip", "link", "set", "to-c", "up")
            await eventually(lambda: all(site.starts()[k, "c"] > 1 for k in keys["c"]))
            others = keys["a"] + keys["b"]
            assert site.starts_of(others) == len(others), site.starts()
            nursery.cancel_scope.cancel()


if __name__ == "__main__":
    trio.run(main, Path(sys.argv[1]), *sys.argv[2:])
