"""However a process ends, the other members learn that its node has left."""

import os
import signal
import subprocess
import sys
from collections import Counter
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from clusterkit.events import MemberDown, MemberSuspect, ServiceUp
from tests.fronts.aio.running import Store
from tests.integration.nodes import COOKIE, running
from tests.signals import insist_on_trio
from tests.waiting import until

PROGRAM = str(Path(__file__).with_name("program.py"))


@asynccontextmanager
async def program(way, seed):
    process = await trio.lowlevel.open_process(
        [sys.executable, PROGRAM, way, seed],
        env={**os.environ, "TEST_COOKIE": COOKIE},
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    )
    try:
        yield process
    finally:
        with trio.CancelScope(shield=True):
            if process.returncode is None:
                process.kill()
            await process.wait()
            await process.stdout.aclose()


async def expect_output(process, text):
    """Read what the process prints until the text has come."""
    output = b""
    while text not in output:
        more = await process.stdout.receive_some()
        assert more, f"the process has ended after {output}"
        output += more


async def expect_farewell(hub, losses):
    """Wait until the hub is alone, without having missed anybody."""
    await until(lambda: hub.members.alive() == ("hub",))
    hub.services.advertise("end")
    assert type(await anext(losses)) is ServiceUp


@pytest.mark.parametrize(
    ("way", "statuses"),
    [
        ("script", {0}),
        ("error", {1}),
        ("interrupted", {1, -signal.SIGINT}),
        ("signalled_elsewhere", {0}),
        ("forked", {0}),
        ("block_forked", {0}),
    ],
)
async def test_the_members_learn_that_the_node_has_left(way, statuses):
    async with running("hub") as hub:
        async with hub.events(MemberDown, MemberSuspect, ServiceUp) as losses:
            async with program(way, hub.address) as process:
                assert await process.wait() in statuses
                await expect_farewell(hub, losses)


@pytest.mark.parametrize("way", ["terminated", "lifespan"])
async def test_serve_forever_ends_the_node_at_sigterm(way):
    async with running("hub") as hub:
        async with hub.events(MemberDown, MemberSuspect, ServiceUp) as losses:
            async with program(way, hub.address) as process:
                await expect_output(process, b"serving")
                process.terminate()
                assert await process.wait() == 0
                await expect_farewell(hub, losses)


async def test_a_second_signal_ends_the_process_at_once():
    async with running("hub") as hub:
        async with program("stubborn", hub.address) as process:
            await expect_output(process, b"serving")
            process.terminate()
            await expect_output(process, b"terminating")
            await insist_on_trio(process, signal.SIGTERM)
            assert await process.wait() == 1


async def test_terminate_may_need_a_thread_and_the_node_still_leaves_at_exit():
    async with running("hub") as hub:
        async with hub.events(MemberDown, MemberSuspect, ServiceUp) as losses:
            async with program("saving", hub.address) as process:
                assert await process.wait() == 0
                await expect_output(process, b"saved at close")
                await expect_farewell(hub, losses)


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
async def test_a_child_of_multiprocessing_that_returns_has_sent_its_casts(method):
    async with running("hub", actors={"store": Store}) as hub:
        ran = await trio.run_process(
            [sys.executable, Path(PROGRAM).with_name("children.py"), method],
            env={**os.environ, "TEST_COOKIE": COOKIE, "TEST_HUB": hub.address},
            capture_stdout=True,
        )
        arrived = Counter(key.split()[0] for key in await hub.call("store", "read"))
    assert arrived
    assert arrived == dict.fromkeys(ran.stdout.decode().split(), 50)
