"""Calls and casts, from a node and from a client."""

import pytest

from clusterkit import GenServer, Middleware, Rejected, aio, call
from clusterkit.errors import CallTimeout, ClusterError, NodeUnknown, NoSuchActor
from tests.fronts.tour.counter import Counter
from tests.fronts.tour.fronts import until
from tests.fronts.tour.recorder import hook
from tests.fronts.tour.visit import Needs


async def by_name(senders, peer):
    for sender in senders:
        assert await sender.ping("bar") == "pong"
        assert await sender.call("counter", "where") == "counter@foo"
        for target in ("counter", "counter@bar"):
            await sender.cast(target, "bump", 1)
            await sender.cast_nowait(target, "bump", n=2)
            assert await sender.call(target, "take") == 3
        with pytest.raises(NoSuchActor):
            await sender.call("nobody@bar", "take")

        await sender.abcast(["foo", "bar"], "counter", "bump", 4)
        answers = await sender.multi_call(
            ["foo", "bar", "qux"], "counter", Counter.take
        )
        assert [(a.node, a.value) for a in answers if a.ok] == [("foo", 4), ("bar", 4)]
        assert isinstance(answers[2].error, NodeUnknown)


async def by_reference(senders, peer):
    for sender in senders:
        counter = sender.ref(Counter, "counter", at="bar")
        assert counter.name == "counter"
        await counter.cast(Counter.bump, 1)
        assert await counter.call(Counter.add, 2) == 3
        with pytest.raises(Rejected, match="only upwards"):
            await counter.call(Counter.add, -1)
        sent = counter.to_send() if hasattr(counter, "to_send") else counter
        assert await sender.call("counter", "ask", sent) == "counter@bar"

        proxy = sender.proxy(Counter, "counter", at="bar")
        assert await proxy.bump(4) is None
        assert await proxy.take() == 7

        await peer.pause("counter")
        with pytest.raises(CallTimeout, match=r"0\.01"):
            await counter.within(0.01).call(Counter.where)
        await peer.resume("counter")
        assert await counter.call(Counter.where) == "counter@bar"


async def without_waiting(node, kind):
    counter = node.ref(Counter, "counter")
    if isinstance(node, aio.AioNode) and kind(Counter) is Counter:  # it has a thread
        with pytest.raises(ClusterError, match="cast_nowait"):
            counter.cast_nowait(Counter.bump, 1)
        assert await counter.call(Counter.take) == 0
    else:
        counter.cast_nowait(Counter.bump, 1)
        assert await counter.call(Counter.take) == 1


class Bell(GenServer):
    @call
    def ring(self):
        self.node.cast_nowait("counter", "bump", 1)
        self.node.ref(Counter, "counter").cast_nowait(Counter.bump, 2)


@Needs(actors={"bell": Bell})
async def from_a_plain_handler(node):
    await node.call("bell", "ring")
    assert await node.call("counter", "take") == 3


class Passport(Middleware):
    @hook
    def attach(self, node):
        self.issuer = node.name

    @hook
    def outgoing(self, message):
        message.metadata["issuer"] = self.issuer

    @hook
    def incoming(self, message):
        if "issuer" not in message.metadata:
            raise Rejected(f"{message.peer} has no passport")


class Border(GenServer):
    @call
    async def show(self):
        return self.caller.metadata


@Needs(actors={"border": Border}, options=lambda _: {"middleware": [Passport()]})
async def middleware(node, peer):
    assert await node.call("border", "show") == {"issuer": "foo"}
    assert await node.call("border@bar", "show") == {"issuer": "foo"}
    with pytest.raises(Rejected, match="bar has no passport"):
        await peer.call("border@foo", "show")


class Census(Middleware):
    sampled = True

    def __init__(self):
        Census.seen = Census.missed = 0

    @hook
    def incoming(self, message):
        Census.seen += message.actor == "counter"

    @hook
    def unseen(self, message, n):
        Census.missed += n


@Needs(options=lambda _: {"middleware": [Census()]})
async def sampled_middleware(node):
    async def burst():
        await node.pause("counter")
        for _ in range(300):
            await node.cast("counter", "bump", 1)
        await node.resume("counter")
        return Census.missed

    await until(burst)
    sent = await node.call("counter", "take") + 1
    assert Census.seen < Census.seen + Census.missed <= sent
