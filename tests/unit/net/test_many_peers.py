"""Many unknown peers can fill neither the memory nor the log."""

from __future__ import annotations

import logging
from random import Random

import trio

from clusterkit.cluster.ring.stray_links import StrayLinks
from clusterkit.net import kernel
from clusterkit.net.handshake_io import send_all
from clusterkit.testing import MemoryNetwork
from tests.unit.nodes import on_network, pair, virtual

from .strangers import stranger


def lines(caplog):
    return [r.getMessage() for r in caplog.records if r.levelno >= logging.WARNING]


@virtual
async def test_garbage_from_one_host_is_logged_once_a_minute(caplog):
    network = MemoryNetwork(Random(0))
    async with on_network(network, "a") as a:
        for _ in range(50):
            async with stranger(network, "a") as evil:
                await send_all(evil.stream, b"GET / HTTP/1.1" * 100)
                await trio.testing.wait_all_tasks_blocked()
        assert sum(a.statistics().rejected.values()) == 50
        assert len(lines(caplog)) == 1
        await trio.sleep(60)
        async with stranger(network, "a") as evil:
            await send_all(evil.stream, b"GET / HTTP/1.1" * 100)
            await trio.testing.wait_all_tasks_blocked()
        assert lines(caplog)[1].endswith(" more=49")


@virtual
async def test_refusals_of_many_different_names_do_not_fill_the_log(caplog):
    network = MemoryNetwork(Random(0))
    async with on_network(network, "a", cookie="another") as a:
        for number in range(120):
            async with stranger(network, "a", name=f"n{number}") as evil:
                await evil.hello()
                await evil.prove()
        rejected = a.statistics().rejected
        assert sum(rejected.values()) == 120
        assert set(rejected) == {"cookie", "guessing"}
        assert len(lines(caplog)) < 40
        assert a.kernel.links() == ()


@virtual
async def test_unneeded_links_are_forgotten_when_there_are_many(monkeypatch):
    monkeypatch.setattr(kernel, "MAX_LINKS", 8)
    monkeypatch.setattr(StrayLinks, "sweep", lambda _: None)  # it would be first
    async with pair() as (a, b):
        for number in range(24):
            name = f"n{number}"
            async with stranger(a.network, "b", name=name, incarnation=5) as evil:
                await evil.hello()
                await evil.prove()
            await trio.sleep(5)
        links = b.kernel.links()
        assert len(links) <= 8
        assert b.kernel.is_connected("a")
        assert {"a", "n23"} <= {link.peer for link in links}
        assert await a.ping("b") == "pong"


@virtual
async def test_a_link_with_unsent_messages_is_kept_among_many(monkeypatch):
    monkeypatch.setattr(kernel, "MAX_LINKS", 4)
    async with pair() as (a, b):
        b.network = a.network
        with trio.move_on_after(1):  # the cast is queued for a node that is away
            await b.cast("sink@gone@gone:7022", "put", 1)
        for number in range(12):
            async with stranger(a.network, "b", name=f"n{number}") as evil:
                await evil.hello()
                await evil.prove()
            await trio.sleep(5)
        assert {"a", "gone"} <= {link.peer for link in b.kernel.links()}


@virtual
async def test_a_refused_name_leaves_no_link_behind():
    network = MemoryNetwork(Random(0))
    async with on_network(network, "a", ring="mine") as a:
        async with stranger(network, "a", name="a") as evil:
            await evil.hello()
            await evil.prove()
        assert a.kernel.links() == ()
