"""A small durable entity, and hosts that refuse its calls as a test says."""

from __future__ import annotations

from dataclasses import dataclass, field

import trio

from clusterkit import DurableEntity, Entity, Middleware, Rejected, call, cast
from clusterkit.wire import messages as m
from clusterkit.wire.durable_call import TURN, unwrap

STORE = "tills.db"


@dataclass
class Money:
    cents: int = 0
    notes: list[str] = field(default_factory=list)


class Short(Rejected):
    code = "short"


class Till(DurableEntity[Money], kind="till"):
    @call
    def add(self, cents: int) -> int:
        if self.state.cents + cents < 0:
            raise Short(self.state.cents)
        self.state.cents += cents
        return self.state.cents

    @call
    async def add_slowly(self, seconds: float) -> int:
        await trio.sleep(seconds)
        self.state.cents += 1
        return self.state.cents

    @call
    def sign(self, notes: list[str]) -> list[str]:
        notes.append("signed")
        self.state.notes = notes
        return notes

    @call
    async def ask(self, key: str, back: str | None = None) -> int:
        other = self.node.entity(Till, key)
        return await (other.call(Till.ask, back) if back else other.call(Till.add, 0))

    @call
    async def pay(self, to, cents, key=None) -> None:
        await (to if key is None else to.idempotent(key)).post(Till.add, *cents)

    @call
    def me(self):
        return self.ref

    @call
    def crash(self) -> None:
        raise ZeroDivisionError("no")

    @cast
    def tip(self, cents: int) -> None:
        self.state.cents += cents


class PlainTill(Entity, kind="till"):
    """The release before `Till`."""

    cents = 0

    @call
    def add(self, cents: int) -> int:
        self.cents += cents
        return self.cents

    @call
    async def add_slowly(self, seconds: float) -> int:
        await trio.sleep(seconds)
        return self.add(1)


class Seen(Middleware):
    """Notes each outgoing message, with the class of its error."""

    def __init__(self):
        self.messages = []

    def outgoing(self, message):
        what = message.kind, message.event, *message.args
        try:
            yield
        except Exception as error:
            self.messages.append((*what, type(error)))
            raise
        self.messages.append(what)


async def cluster(sim, names="ab", cls=Till, **options):
    """Return the node `web`, which has these options, and the hosts."""
    nodes = [await sim.start("web", **options)]
    for name in names:
        seeds = [nodes[0].address]
        nodes.append(await sim.start(name, seeds=seeds, entities=[cls], store=STORE))
    await sim.converged()
    await trio.sleep(2)
    return nodes


def key_at(node, host):
    keys = map(str, range(1000))
    return next(key for key in keys if node.owner(key, kind="till").id == host)


def script(host, *outcomes):
    """Let a host refuse the next tries with these errors; return the heads of all tries.

    None lets a try pass.
    """
    runtime, left, heads = host._runtime, list(outcomes), []
    deliver = runtime.inbound.deliver

    def refusing(peer, records, size):
        for record in records:
            error = None
            if record[m.KIND] == m.CALL and record[m.EVENT] == TURN:
                heads.append(unwrap(record[m.ARGS])[0])
                error = left.pop(0) if left else None
            if error is None:
                deliver(peer, [record], size // len(records))
            else:
                runtime.inbound_calls.refuse(peer, record, error)

    runtime.inbound.deliver = refusing
    return heads
