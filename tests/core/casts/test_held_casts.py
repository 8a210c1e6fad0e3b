"""The outbox holds the casts of an actor whose mailbox is full, and loses none."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Config, GenServer, call, cast, create_client
from clusterkit.errors import MailboxFull
from clusterkit.net.peer import Peer
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.waiting import until

once = simulated(seeds=[0])

WINDOW = 16
NARROW = Config(window_records=WINDOW, busy_wait=60)


class Tiny(GenServer):
    mailbox = 1

    def __init__(self):
        self.got = []

    @cast
    async def put(self, value, data=b""):
        await trio.sleep(0.001)
        self.got.append(value)

    @call
    async def read(self):
        return self.got

    @call
    async def watch(self, target):
        self.monitor(target)

    async def handle_info(self, message):
        self.got.append("down")


def got(node, actor="tiny"):
    return node._runtime.local(actor).server.got


def queued(node, actor="tiny"):
    return len(node._runtime.local(actor).mailbox.queue)


async def two(sim, config=NARROW):
    actors = {"tiny": Tiny, "other": Tiny}
    a = await sim.start("a", config=config, actors=actors)
    b = await sim.start("b", config=config, actors=actors)
    await a.meet(b.address)
    await trio.sleep(1)
    return a, b


async def backlog(sim, a, b, count, data=lambda _: b""):
    """Cast to a paused actor during an outage, and end the outage."""
    b.pause("tiny")
    sim.partition({"a"}, {"b"})
    sim.cut("a", "b")
    await until(lambda: not a.kernel.is_connected("b"))
    for number in range(count):
        await a.cast("tiny@b", "put", number, data(number))
    sim.heal()


async def choked(a):
    await until(lambda: a.kernel.peers["b"].choked)


@Promise("cast-is-handled")
@pytest.mark.parametrize("size", [0, 70_000, 300_000])
@once
async def test_a_backlog_waits_in_the_outbox_and_others_pass_it(sim, size):
    a, b = await two(sim)
    await backlog(sim, a, b, 200, lambda n: bytes(0 if n % 5 else size))
    await choked(a)
    await a.cast("other@b", "put", "small")
    await a.cast("other@b", "put", "large", bytes(100_000))
    assert await a.call("other@b", "read") == ["small", "large"]
    assert queued(b) <= 1 + 2 * WINDOW
    assert a.kernel.links()[0].outbox >= 200 - queued(b)
    b.resume("tiny")
    await until(lambda: got(b) == [*range(200)])
    await until(lambda: a.kernel.links()[0].outbox_bytes == 0)


@Promise("cast-is-handled")
@once
async def test_a_mailbox_that_is_full_by_bytes_holds_casts_too(sim):
    a, b = await two(sim, Config(mailbox_bytes=1000, window_bytes=200_000))
    await b.stop("tiny")
    await b.start("tiny", type("Roomy", (Tiny,), {"mailbox": 8192}))
    await backlog(sim, a, b, 100, lambda _: bytes(30_000))
    await trio.sleep(3)
    assert 0 < queued(b) < 20
    b.resume("tiny")
    await until(lambda: got(b) == [*range(100)])


@once
async def test_others_pass_casts_that_have_filled_the_outbox(sim):
    a, b = await two(sim, Config(window_records=4, outbox_messages=100))
    await backlog(sim, a, b, 95)
    await choked(a)
    for number in range(50):
        a.cast_nowait("other@b", "put", number)
    await until(lambda: got(b, "other") == [*range(50)])


@Promise("call-at-most-once")
@once
async def test_a_call_does_not_overtake_held_casts(sim):
    a, b = await two(sim)
    await backlog(sim, a, b, 200)
    with pytest.raises(MailboxFull):
        await a.call("tiny@b", "read")
    assert a.statistics().busy == {"mailbox_full": 1}
    assert b.statistics().busy == {}


@Promise("monitor-fires-once")
@pytest.mark.parametrize("is_held", [False, True])
@once
async def test_a_down_follows_only_the_held_casts_of_its_watcher(sim, is_held):
    a, b = await two(sim)
    for watcher in ("tiny", "other"):
        await b.call(watcher, "watch", "other@a")
    await trio.sleep(0.1)
    b.pause("tiny")
    for number in range(200):
        a.cast_nowait("tiny@b", "put", number)
    if is_held:
        await choked(a)
    await a.stop("other")
    await until(lambda: got(b, "other") == ["down"])
    b.resume("tiny")
    await until(lambda: got(b) == [*range(200), "down"])


@Promise("backpressure")
@once
async def test_a_surplus_fails_no_cast_while_the_actor_makes_progress(sim):
    a, b = await two(sim, Config(busy_wait=0.05, refused_interval=0.01))
    for number in range(500):  # half a second of work
        a.cast_nowait("tiny@b", "put", number)
    await choked(a)
    for number in range(500, 600):
        await a.cast("tiny@b", "put", number)
    await until(lambda: got(b) == [*range(600)])


@Promise("backpressure")
@pytest.mark.parametrize(
    "small",
    [
        {"outbox_messages": 4, "window_records": 4},
        {
            "outbox_bytes": 65_536,
            "window_bytes": 4096,
            "ack_bytes": 512,
            "max_message": 65_536,
        },
    ],
    ids=["casts", "bytes"],
)
@once
async def test_a_node_with_small_limits_refuses_no_peer_with_the_defaults(sim, small):
    b = await sim.start("b", config=Config(**small), actors={"tiny": Tiny})
    a = await sim.start("a")
    await a.meet(b.address)
    for number in range(50):
        a.cast_nowait("tiny@b", "put", number, bytes(8000))
    await trio.sleep(1)
    assert got(b) == [*range(50)]


@Promise("cast-is-handled")
@once
async def test_nodes_and_clients_together_lose_no_cast(sim):
    b = await sim.start("b", actors={"tiny": Tiny})

    async def send(sender, name):
        for number in range(40):
            await sender.cast(f"tiny@{b.address}", "put", [name, number])

    async def as_node(name):
        await send(await sim.start(name), name)

    async def as_client(name):
        options = {"cookie": "simulated", "platform": sim.platform(name)}
        async with create_client(name, nodes=[b.address], **options) as client:
            await send(client, name)

    async with trio.open_nursery() as nursery:
        for name in "cde":
            nursery.start_soon(as_node, name)
            nursery.start_soon(as_client, f"web-{name}")
    await until(lambda: len(got(b)) == 240)
    for name in {name for name, _ in got(b)}:
        assert [number for by, number in got(b) if by == name] == [*range(40)]


@Promise("cast-is-handled")
@once
async def test_a_sender_that_shuts_down_sends_its_held_casts(sim):
    a, b = await two(sim)
    await backlog(sim, a, b, 200)
    await choked(a)
    await sim.stop("a")
    assert a.statistics().undelivered == {}
    b.resume("tiny")
    await until(lambda: got(b) == [*range(200)])


@Promise("cast-is-handled")
@once
async def test_held_casts_go_to_the_next_process_of_their_node(sim):
    a, b = await two(sim)
    await backlog(sim, a, b, 200)
    await trio.sleep(3)
    lost = queued(b)
    await sim.crash("b")
    b = await sim.restart("b")
    await until(lambda: got(b) == [*range(lost, 200)])


@Promise("lost-cast-leaves-trace")
@once
async def test_held_casts_are_reported_if_their_link_is_dropped(sim):
    a, b = await two(sim)
    await backlog(sim, a, b, 200)
    await trio.sleep(3)
    await a.kernel.disconnect("b", force=True)
    assert a.statistics().undelivered == {"b": 200 - queued(b)}


@Promise("cast-is-handled")
@Promise("lost-cast-leaves-trace")
@once
async def test_a_peer_that_holds_nothing_is_refused_beyond_its_allowance(
    sim, monkeypatch
):
    monkeypatch.setattr(Peer, "hold_casts", lambda *_: [])
    a, b = await two(sim)
    b._runtime.backpressure._casts = 149
    await backlog(sim, a, b, 200)
    await until(lambda: a.statistics().refused == {"b": 50})
    assert b.statistics().dropped == {"mailbox_full": 50}
    assert queued(b) == 150


@once
async def test_clients_that_come_and_go_cannot_fill_the_memory(sim):
    b = await sim.start("b", actors={"tiny": Tiny})
    b.pause("tiny")
    b._runtime.backpressure._casts = 2
    options = {"cookie": "simulated", "platform": sim.platform("web")}
    for _ in range(20):
        async with create_client("web", nodes=[b.address], **options) as client:
            client.cast_nowait("tiny", "put", 1)
            client.cast_nowait("tiny", "put", 2)
    assert (queued(b), b.statistics().dropped) == (33, {"mailbox_full": 7})
