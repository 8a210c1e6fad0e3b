"""An actor's method on a channel runs from the mailbox if it is marked, and else is refused."""

from __future__ import annotations

import asyncio  # noqa: TID251 - most tests run on both loops
from contextlib import suppress
from functools import partial, wraps

import pytest
import trio

from clusterkit import DurableEntity, Entity, GenServer, aio, call, cast
from clusterkit.errors import ConfigError
from clusterkit.testing import simulate, simulated
from tests.core.clients.counters import client_of
from tests.promises import Promise
from tests.waiting import until

once = simulated(seeds=[0])


async def join(actor, pattern, handler, **options):
    if joining := actor.node.channels.join(pattern, handler, **options):
        await joining


def renaming(function):
    async def wrapper(*args):
        await function(*args)

    return wrapper


class Stock(GenServer):
    sleep, event = staticmethod(trio.sleep), trio.Event
    mailbox = 100

    def __init__(self, method="add_item", wrap=lambda method: method):
        self.count, self.values = 0, []
        self.hook = wrap(getattr(self, method))

    async def init(self):
        await join(self, "items", self.hook)

    async def unmarked(self, message):
        self.count += message.value

    async def __call__(self, message):
        self.count += message.value

    @cast
    async def add_item(self, message):
        await self.add(message.value)

    @call
    async def answering(self, message):
        return await self.add(message.value)

    @cast
    @renaming
    async def renamed(self, message):
        await self.add(message.value)

    async def handle_info(self, message):
        await self.add(message.value)

    @cast(concurrent=True)
    async def pass_on(self, message):
        await self.ref.call(Stock.add, message.value)

    @cast
    def note(self, message):
        self.values.append(message.value + 0)

    @cast
    async def nap(self, seconds):
        await self.sleep(seconds)

    @cast
    def crash(self):
        raise ValueError("no")

    @call
    async def add(self, n):
        count = self.count + n
        await self.sleep(0.01)
        self.count = count
        return count

    @call
    def noted(self):
        return [*self.values]


class AioStock(Stock, aio.GenServer):
    sleep, event = staticmethod(asyncio.sleep), asyncio.Event


both = pytest.mark.parametrize("kind", [Stock, AioStock])


def decorated(method):
    return wraps(method)(lambda message: method(message))


async def send(node, values):
    for value in values:
        await node.channels.send("items", value)


@Promise("channel-method-in-mailbox")
@both
@pytest.mark.parametrize(
    "how",
    [
        ("add_item",),
        ("answering",),
        ("handle_info",),
        ("renamed",),
        ("pass_on",),
        ("add_item", partial),
        ("add_item", decorated),
    ],
    ids=lambda how: "-".join(getattr(part, "__name__", part) for part in how),
)
@once
async def test_a_marked_method_loses_no_update(sim, kind, how, caplog):
    node = await sim.start("a")
    await node.start("stock", kind, *how)
    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(node.call, "stock", "add", 1)
            nursery.start_soon(node.channels.send, "items", 1)
            await trio.sleep(0.003)
    await trio.sleep(1)
    assert await node.call("stock", "add", 0) == 40
    assert "channel_" not in caplog.text


@Promise("channel-method-in-mailbox")
@both
@pytest.mark.parametrize(
    "how",
    [
        ("unmarked",),
        ("unmarked", partial),
        ("unmarked", decorated),
        ("unmarked", lambda method: method.__self__),
    ],
)
@once
async def test_an_unmarked_method_is_refused_and_no_worker_suppresses_that(
    sim, kind, how
):
    class Worker(kind):
        async def init(self):
            with suppress(ConfigError):
                await super().init()

    node = await sim.start("a")
    with pytest.raises(TypeError, match=r"Worker\.\w+ cannot handle a channel.* @cast"):
        await node.start("worker", Worker, *how)
    assert node.channels.members("items") == ()


@once
async def test_a_method_needs_an_actor_that_runs(sim):
    node = await sim.start("a")
    with pytest.raises(TypeError, match="join in its init"):
        node.channels.join("items", Stock().note)


@once
async def test_a_client_treats_a_method_as_a_node_does(sim):
    class Guest(Stock):
        async def init(self):
            client.channels.join("items", self.hook)

    node = await sim.start("a")
    async with client_of(sim, "a") as client:
        with pytest.raises(TypeError, match="mark it @cast"):
            await node.start("guest", Guest, "unmarked")
        await node.start("guest", Guest)
        await until(lambda: node.channels.members("items"))
        for _ in range(10):
            await send(node, [1])
            await node.call("guest", "add", 1)
    assert await node.call("guest", "add", 0) == 20


@pytest.mark.parametrize("base", [DurableEntity, aio.DurableEntity])
@once
async def test_a_durable_entity_passes_messages_on_with_an_unmarked_method(sim, base):
    class Total(base[int], kind="total"):
        async def init(self):
            await join(self, "items", self.pass_on)
            for marked in self.add, self.handle_info:
                with pytest.raises(TypeError, match=r"unmarked .* self\.ref\.call"):
                    await join(self, "others", marked)

        async def pass_on(self, message):
            await (trio if base is DurableEntity else asyncio).sleep(8)
            await self.ref.call(Total.add, message.value)

        @call
        def add(self, n: int) -> int:
            self.state += n
            return self.state

    node = await sim.start("a", entities=[Total], store="db")
    await node.entity(Total, "x").call(Total.add, 0)
    await send(node, [10, 100])
    assert await node.entity(Total, "x").call(Total.add, 1) == 1
    await trio.sleep(17)
    await sim.crash("a")
    node = await sim.restart("a")
    assert await node.entity(Total, "x").call(Total.add, 0) == 111


@both
@once
async def test_a_busy_actor_gets_a_burst_in_order_despite_errors(sim, kind, caplog):
    node = await sim.start("a")
    await node.start("stock", kind, "note")
    await node.cast("stock", "nap", 3)
    await send(node, [*range(200), *["no number"] * 5, 200])
    assert node.channels.statistics().waiting == 206
    assert len(await node.call("stock", "noted")) == 100  # as many as casts could be
    await until(lambda: not node.channels.statistics().waiting)
    assert await node.call("stock", "noted") == [*range(201)]
    assert caplog.text.count("channel_handler_failed") == 5
    assert "actor_crashed" not in caplog.text


@both
@once
async def test_a_call_stays_behind_a_message_from_its_own_node(sim, kind):
    node = await sim.start("a")
    await node.start("stock", kind, "note")
    await send(node, [1, 2])
    assert await node.call("stock", "noted") == [1, 2]


@both
@once
async def test_kept_messages_come_first_and_after_init(sim, kind):
    class Late(kind):
        async def init(self):
            await join(self, "items", self.note, kept=True)
            await self.node.channels.send("items", 2)
            await self.sleep(1)
            self.values = [0]

    node = await sim.start("a")
    await node.channels.send("items", 1, keep=True)
    await node.start("stock", Late)
    await send(node, [3])
    assert await node.call("stock", "noted") == [0, 1, 2, 3]


@both
@once
async def test_leave_drops_the_queue_and_cuts_no_update_short(sim, kind):
    node = await sim.start("a")
    await node.start("stock", kind)
    await send(node, [1, 10, 100])
    await trio.sleep(0.005)
    assert node.channels.leave("items")
    assert await node.call("stock", "add", 0) == 1


@both
@once
async def test_a_crash_logs_the_queue_and_the_next_instance_gets_new_messages(
    sim, kind, caplog
):
    node = await sim.start("a")
    await node.start("stock", kind, "note")
    await node.cast("stock", "nap", 1)
    await node.cast("stock", "crash")
    await send(node, range(200))
    await trio.sleep(2)
    assert "dropped=200" in caplog.text
    await send(node, [7])
    assert await node.call("stock", "noted") == [7]


@both
@once
async def test_a_method_is_a_handler_of_its_actor(sim, kind, caplog):
    """It fails at once where it would wait for itself, and its `time_limit` holds."""

    class Acting(kind):
        @cast(time_limit=1)
        async def act(self, message):
            match message.value:
                case "call":
                    await self.ref.call(Stock.noted)
                case "hang":
                    await self.sleep(1000)
                case "stop":
                    await self.node.stop(self.name)

        async def terminate(self, reason):
            reasons.append(reason)

    reasons, node = [], await sim.start("a")
    await node.start("stock", Acting, "act")
    await send(node, ["call", "hang", "stop"])
    await trio.sleep(1.5)
    assert "CallingSelf" in caplog.text
    assert "handler 'act' took longer than its time_limit" in caplog.text
    assert reasons == ["shutdown"]


@both
@once
async def test_a_concurrent_method_may_wake_its_init_and_call_its_actor(sim, kind):
    class Poll(kind):
        async def init(self):
            self.voted = self.event()
            await join(self, "votes", self.vote, kept=True)
            await self.voted.wait()

        @cast(concurrent=True)
        async def vote(self, message):
            self.voted.set()
            votes.append(await self.ref.call(Stock.add, message.value))

    votes, node = [], await sim.start("a")
    await node.channels.send("votes", 3, keep=True)
    await node.start("poll", Poll)
    assert await until(lambda: votes) == [3]


@both
@once
async def test_a_slow_concurrent_method_blocks_no_call_and_leave_cancels_it(sim, kind):
    class Webhooks(kind):
        @cast(concurrent=True)
        async def notify(self, message):
            await self.sleep(8)
            sent.append(message.value)

    sent, node = [], await sim.start("a")
    await node.start("hooks", Webhooks, "notify")
    await send(node, [1, 2])
    assert await node.call("hooks", "add", 1) == 1
    await until(lambda: sent)
    assert node.channels.leave("items")
    await trio.sleep(20)
    assert sent == [1]


class Tally(Entity, kind="tally"):
    count = 0

    async def init(self):
        await join(self, self.key, self.hear)

    def dump(self):
        return self.count

    def load(self, value):
        self.count = value

    @cast
    async def hear(self, message):
        await trio.sleep(0.001)
        self.count += message.value

    @cast
    async def nap(self, seconds):
        await trio.sleep(seconds)

    @call
    def get(self):
        return self.count


@once
async def test_a_channel_keeps_no_idle_entity_alive_and_its_updates_are_saved(sim):
    class Session(Tally, kind="session"):
        idle = 5

    node = await sim.start("a", entities=[Session], store="db")
    session, reached = node.entity(Session, "items"), 0
    await session.call(Tally.get)
    for _ in range(100):
        reached += await node.channels.send("items", 1)
        await trio.sleep(0.13)
    assert 30 < reached < 90
    assert await session.call(Tally.get) == reached


@once
async def test_an_entity_autosaves_what_a_channel_has_changed(sim):
    node = await sim.start("a", entities=[Tally], store="db")
    await node.entity(Tally, "items").call(Tally.get)
    for _ in range(2):
        await trio.sleep(40)
        await send(node, [1])
    await trio.sleep(40)
    await sim.crash("a")
    node = await sim.restart("a")
    assert await node.entity(Tally, "items").call(Tally.get) == 2


@once
async def test_a_move_logs_the_queue_and_the_entity_joins_again(sim, caplog):
    a, keys = await sim.start("a", entities=[Tally]), [*map(str, range(12, 20))]
    for key in keys:
        await a.entity(Tally, key).call(Tally.get)
        await a.entity(Tally, key).cast(Tally.nap, 4)
    await a.channels.send("*", 1)
    b = await sim.start("b", entities=[Tally], seeds=[a.address])
    await trio.sleep(10)
    moved = [b.channels.members(key) == ("b",) for key in keys]
    assert caplog.text.count("channel_message_dropped") == sum(moved) > 0
    await a.channels.send("*", 10)
    await trio.sleep(1)
    counts = [await a.entity(Tally, key).call(Tally.get) for key in keys]
    assert counts == [10 if has_moved else 11 for has_moved in moved]


@Promise("shutdown-loses-no-work")
@once
async def test_a_shutdown_handles_the_queue_before_a_backlog_of_casts(sim, caplog):
    node = await sim.start("a", entities=[Tally], store="db")
    stock, tally = Stock(), node.entity(Tally, "*")
    await node.start("stock", stock)
    await tally.call(Tally.get)
    for _ in range(30):
        await tally.cast(Tally.nap, 1)
        await node.cast("stock", "nap", 1)
    await send(node, [1] * 200)
    await sim.stop("a")
    assert "channel_message_dropped" not in caplog.text
    node = await sim.restart("a")
    assert stock.count == await node.entity(Tally, "*").call(Tally.get) == 200


@once
async def test_a_busy_subscriber_spoils_no_handover(sim):
    class Cart(Tally, kind="cart"):
        async def terminate(self, reason):
            await trio.sleep(2.5)

    a = await sim.start("a", entities=[Cart])
    b = await sim.start(
        "b", entities=[Cart], actors={"stock": Stock}, seeds=[a.address]
    )
    await trio.sleep(6)
    carts = [a.entity(Cart, f"cart.{key}") for key in range(10)]
    for cart in carts:
        await cart.call(Tally.get)
    await trio.sleep(1)
    await a.channels.send("cart.*", 1)
    await trio.sleep(1)
    await b.cast("stock", "nap", 1000)
    await send(b, [1])
    await sim.stop("b")
    assert [await cart.call(Tally.get) for cart in carts] == [1] * 10


@both
@once
async def test_a_shutdown_waits_for_no_actor_that_has_asked_for_it(sim, kind):
    class Ending(kind):
        @cast
        async def end(self, message):
            if message.value:
                await self.node.shutdown()

    node = await sim.start("a")
    await node.start("stock", Ending, "end")
    await send(node, [True, False])
    began = sim.now
    await until(lambda: node._runtime.door.is_closed)
    assert sim.now - began < 2


def test_an_actor_may_wait_for_its_marked_hooks_of_services_and_the_ring():
    class Admin(GenServer):
        @cast
        async def refresh(self, *why):
            await trio.sleep(0.1)

        @call
        async def grow(self):
            self.node.services.setup("db", self.refresh)
            await self.node.services.ready()
            self.node.gossip.on_process(self.refresh)
            return [await self.node.gossip.insert(f"{n}@{n}:7022") for n in "xy"]

    async def main(sim):
        node = await sim.start("a", actors={"admin": Admin})
        node.services.advertise("db")
        assert await node.call("admin", "grow") == [True, True]

    simulate(main)
