"""Calls, casts, streams, channels, and what nodes publish."""

import itertools
from functools import partial
from typing import Any

from clusterkit import GenServer, HashRing, call, cast

from .harness import FLAT, Goal, Peer, case, count_of, done, entered, rows

ROWS = {"unit": "rows of 100 B", "floor": "json.both"}
STREAM = {"unit": "messages", "floor": "asyncio.queue", "peers": 1}
LIKE_TRIO = (Goal("trio", None, 2),)
LIKE_CASTS = (
    Goal("cast", 2, 1.2, ("loop",), has_small=True),
    Goal("cast", 4, 1.2, ("thread", "blocking"), has_small=True),
)


@case("call.remote", 1, 100, **ROWS, peers=1)
async def remote_call(bench, size):
    """A call to another process that returns its argument."""
    await bench.start()
    await bench.time(bench.peer.call, Peer.echo, rows(size))


@case("call.local", 1, 100, **ROWS)
async def local_call(bench, size):
    """The same within a node."""

    class Echo(bench.base.GenServer):
        @call
        async def echo(self, value: Any) -> Any:
            return value

    await bench.time((await bench.actor(Echo)).call, Echo.echo, rows(size))


async def time_sends(bench, send, *args):
    async def send_all():
        for _ in range(200):
            await done(send(*args))
        await done(bench.peer.call(Peer.echo, 0))

    await bench.time(send_all, per=200)


@case("cast", 1, 100, **ROWS, peers=1)
async def casts(bench, size):
    """One of 200 casts to another process."""
    await bench.start()
    await time_sends(bench, bench.peer.cast, Peer.take, rows(size))


@case("multi_call", 1, 10, unit="nodes", peers="size")
async def multi_call(bench, size):
    """A call to the same actor on each other node."""
    node, names = await bench.start(), [f"peer{n}" for n in range(size)]
    await bench.time(node.multi_call, names, "peer", "echo", 1)


async def read(bench, value, count):
    async with entered(bench.peer.stream(Peer.repeat, value, count)) as incoming:
        assert await count_of(incoming) == count


@case("stream.read", 20, 1000, **STREAM, goals=LIKE_TRIO)
async def stream_read(bench, size):
    """One small message of a stream from another process."""
    await bench.start()
    await bench.time(read, bench, 7, size, per=size)


@case("stream.write", 20, 1000, **STREAM, goals=LIKE_TRIO)
async def stream_write(bench, size):
    """One small message of a stream to another process."""

    async def write():
        async with entered(bench.peer.stream(Peer.swallow)) as outgoing:
            for number in range(size):
                await done(outgoing.send(number))
            assert await done(outgoing.finish()) == size

    await bench.start()
    await bench.time(write, per=size)


@case("stream.many", 5, 200, unit="streams", on=("trio", "loop", "thread"), peers=1)
async def many_streams(bench, size):
    """One of several streams at once, each with five messages."""
    await bench.start()
    await bench.time(bench.together, size, lambda _: read(bench, 7, 5), per=size)


@case("stream.bytes", 10, 300, unit="pieces of 32 kB", peers=1)
async def stream_bytes(bench, size):
    """One piece of a file that another process sends."""
    await bench.start()
    await bench.time(read, bench, bytes(32768), size, per=size)


@case("channel.send", 1, 100, **ROWS, peers=1, goals=LIKE_CASTS)
async def channel_send(bench, size):
    """One of 200 messages to a handler in another process."""
    channels = (await bench.start()).channels
    while not await done(channels.members("orders")):
        await bench.sleep(0.05)
    await time_sends(bench, channels.send, "orders", rows(size))


async def joined(bench, size):
    """Join so many channels; return a function that joins another."""

    async def tick(message):
        bench.tick()

    handler = bench.tick if bench.interface == "blocking" else tick
    channels = (await bench.start()).channels
    for number in range(size):
        await done(channels.join(f"room.{number}", handler))
    return lambda name: channels.join(name, handler)


@case("channel.receive", 5, 500, **STREAM | {"unit": "channels"}, goals=FLAT)
async def channel_receive(bench, size):
    """One of 200 messages from another process, on the node's channels in turn."""
    await joined(bench, size)
    announce = bench.peer.call, Peer.announce, 200, size
    await bench.time(bench.ticks, 200, *announce, per=200)


@case(
    "channel.join", 5, 500, unit="channels", peers=1, goals=[Goal("small", None, 1.2)]
)
async def channel_join(bench, size):
    """Joining and leaving one more channel."""
    join = await joined(bench, size)

    async def join_and_leave():
        await done(join("lobby"))
        await done(bench.node.channels.leave("lobby"))

    await bench.time(join_and_leave)


class Subscriber(GenServer):
    def __init__(self, tick):
        self.tick = tick

    async def init(self):
        self.node.channels.subscribe("room.0", self.heard)

    @cast
    def heard(self, number: int):
        self.tick()


@case(
    "channel.subscribe", 5, 100, unit="subscribers", on=("trio",), peers=1, goals=FLAT
)
async def channel_subscribe(bench, size):
    """One delivery to one subscriber, of 20 messages from another process."""
    node = await bench.start()
    for number in range(size):
        await node.start(f"subscriber{number}", Subscriber, bench.tick)
    announce = bench.peer.call, Peer.announce, 20, 1
    await bench.time(bench.ticks, 20 * size, *announce, per=20 * size)


async def published(bench, size):
    state = (await bench.start()).state
    for number in range(size):
        await done(state.set(f"key{number}", number))
    return state


@case("state.set", 5, 500, unit="keys", peers=1, goals=FLAT)
async def state_set(bench, size):
    """Changing one of the node's published keys."""
    state, numbers = await published(bench, size), itertools.count()
    await bench.time(lambda: state.set("key0", next(numbers)))


@case("state.value", 5, 500, unit="keys", goals=FLAT)
async def state_value(bench, size):
    """Reading a published key."""
    await bench.time((await published(bench, size)).value, "here", "key0")


async def advertised(bench, size):
    services = (await bench.start()).services
    for number in range(size):
        await done(services.advertise(f"service{number}", "http://db"))
    return services


@case("service.advertise", 2, 200, unit="services", peers=1, goals=FLAT)
async def service_advertise(bench, size):
    """Advertising and withdrawing one more service."""
    services = await advertised(bench, size)

    async def offer():
        await done(services.advertise("db", "http://db"))
        await done(services.withdraw("db"))

    await bench.time(offer)


@case("service.all", 2, 200, unit="services", goals=FLAT)
async def service_all(bench, size):
    """Listing the providers of one service."""
    await bench.time((await advertised(bench, size)).all, "service0")


@case("ring.owner", 1, 10, unit="other nodes", peers="size", goals=FLAT)
async def ring_owner(bench, size):
    """`node.owner` of a key."""
    node = await bench.start()
    bench.peer = None  # the other nodes have no part in this
    await bench.time(node.owner, "order-17")


ring_case = partial(case, unit="nodes", on=("trio",))


def ring_of(size):
    return HashRing.of(f"node{n}@host{n}:7022" for n in range(size))


@ring_case("ring.find", 5, 500)
async def ring_find(bench, size):
    """`HashRing.range_next` of a key, for three nodes."""
    await bench.time(ring_of(size).range_next, "order-17", 3)


@ring_case("ring.insert", 5, 500)
async def ring_insert(bench, size):
    """`HashRing.insert`, and the first look-up afterwards."""
    ring = ring_of(size)
    await bench.time(lambda: ring.insert("new@host:7022").find("order-17"))
