"""A durable entity that counts its runs, and a caller that writes each try by hand."""

from dataclasses import dataclass, field

import trio

from clusterkit import DurableEntity, call
from clusterkit.errors import ClusterError, Rejected
from clusterkit.wire.durable_call import TURN, Answered, CallHeader

STORE = "app.db"
HOUR = 3600


@dataclass
class Cash:
    cents: int = 0
    notes: list = field(default_factory=list)


class Short(Rejected):
    def __init__(self, missing):
        super().__init__(missing)
        self.missing = missing


def till_with(runs):
    """Return the class; each run of a handler adds its `message_id` to `runs`."""

    class Till(DurableEntity[Cash], kind="till"):
        @call
        def add(self, cents: int = 1, note=None, *, tags=frozenset()):
            runs.append(self.message_id)
            if self.state.cents + cents < 0:
                raise Short(-self.state.cents - cents)
            self.state.cents += cents
            return self.state.cents

        @call
        def share(self, among: int):
            """Crashes while the till is empty."""
            runs.append(self.message_id)
            return among // self.state.cents

        @call
        def receipt(self, size: int):
            runs.append(self.message_id)
            self.state.cents += 1
            return str(self.state.cents).ljust(size)

        @call
        def read(self):
            return self.state.cents

        @call
        def close(self):
            self.delete()

        @call
        def leave(self):
            self.exit()

    return Till


class Tries:
    """Sends single tries from a host to its entity `till/a`."""

    def __init__(self, node, now, caller=0):
        self.node, self.now, self.caller = node, now, caller.to_bytes(12)

    def end(self, seconds=630):
        return self.now() // 1000 + int(seconds * 1000)

    async def raw(self, *args, **kwargs):
        """Return the answer, `("answered", error)`, or the error that refuses it."""
        runtime = self.node._runtime
        try:
            return await runtime.call(self.node.name, "till/a", TURN, args, kwargs, 60)
        except Answered as answered:
            return "answered", answered.error
        except ClusterError as error:
            return error

    async def send(self, number, event, *args, floor=0, end=None, repeat=False, **more):
        end = self.end() if end is None else end
        head = CallHeader(event, self.caller, number, floor, end, repeat, **more)
        return await self.raw(*args, list(head))

    async def reload(self):
        """End the entity, so that it knows only what the store has."""
        await self.node.call("till/a", "leave")
        await trio.lowlevel.checkpoint()
