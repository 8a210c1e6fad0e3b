"""A stream whose socket stays watched receives, ends and breaks like any other."""

import socket
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from clusterkit import shortcuts
from clusterkit.net.read_watch import ReadWatch, can_watch
from clusterkit.net.tcp import TcpStream
from clusterkit.net.transport import StreamBroken


@pytest.fixture(autouse=True, params=["", "read_watch"], ids=["shortcut", "general"])
def _both_ways(request, monkeypatch):
    monkeypatch.setenv(shortcuts.VARIABLE, request.param)
    assert can_watch() == (not request.param)


@asynccontextmanager
async def reading():
    """Yield a stream, its peer, and a channel with what the stream's reader gets."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        theirs = TcpStream(socket.create_connection(server.getsockname()))
        ours = TcpStream(server.accept()[0])
    sender, received = trio.open_memory_channel(100)

    async def read():
        ours.keep_watching()
        try:
            while data := await ours.receive():
                sender.send_nowait(data)
            sender.send_nowait(b"")
        except StreamBroken as error:
            sender.send_nowait(error)

    try:
        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(read)
                await wait_all_tasks_blocked()
                yield ours, theirs, received
                nursery.cancel_scope.cancel()
    finally:
        ours.close()
        theirs.close()


async def expect_bytes(theirs, received):
    for data in b"a", b"b", b"c":
        theirs.send_nowait(data)
        assert await received.receive() == data


async def test_epoll_is_armed_once_for_many_reads(monkeypatch):
    armed, arm = [], ReadWatch._arm
    monkeypatch.setattr(ReadWatch, "_arm", lambda self: armed.append(arm(self)))
    async with reading() as (_, theirs, received):
        await expect_bytes(theirs, received)
    assert len(armed) == can_watch()


async def test_the_end_arrives_together_with_the_last_bytes():
    async with reading() as (_, theirs, received):
        theirs.send_nowait(b"last")
        theirs.close()
        assert [await received.receive() for _ in range(2)] == [b"last", b""]


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_bytes_arrive_while_a_writer_waits_and_afterwards(is_cancelled):
    async with reading() as (ours, theirs, received):
        sent = 0
        while taken := ours.send_nowait(bytes(1 << 20)):
            sent += taken
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ours.wait_writable)
            await expect_bytes(theirs, received)
            if is_cancelled:
                nursery.cancel_scope.cancel()
            while sent:
                sent -= len(await theirs.receive())
        await expect_bytes(theirs, received)


async def test_bytes_arrive_after_a_writer_has_waited_between_two_reads():
    async with reading() as (ours, theirs, received):
        await ours.wait_writable()
        await expect_bytes(theirs, received)


async def test_closing_wakes_the_reader():
    async with reading() as (ours, _, received):
        ours.close()
        assert isinstance(await received.receive(), StreamBroken)
