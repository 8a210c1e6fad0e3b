"""A durable entity on asyncio whose calls can take the shortcut, and its host."""

import asyncio
from contextvars import ContextVar
from unittest.mock import patch

import pytest

from clusterkit import aio, call
from clusterkit.durable.output_gate import OutputGate
from clusterkit.errors import CallingSelf, StoreDown
from tests.durable.tills import Money, Short
from tests.fronts.aio.running import HERE

user = ContextVar("user", default="nobody")
held = {}  # the event that `Box.hold` waits for, by key


class Box(aio.DurableEntity[Money], kind="box"):
    mailbox = 8

    @call
    def add(self, cents: int) -> int:
        self.state.cents += cents
        if self.state.cents < 0:
            raise Short(self.state.cents)
        return self.state.cents

    @call
    async def sign(self, notes: list[str]) -> list[str]:
        notes.append(user.get())
        await asyncio.sleep(0)
        self.state.notes += notes
        return self.state.notes

    @call(read_only=True)
    def look(self) -> list:
        return [self.state.cents, user.get(), asyncio.current_task() is None]

    @call
    def clear(self) -> None:
        self.delete()

    @call
    def crash(self) -> None:
        raise ZeroDivisionError("no")

    @call
    async def hold(self) -> None:
        held[self.key] = asyncio.Event()
        await held[self.key].wait()
        self.state.cents += 1

    @call
    async def ask_itself(self) -> None:
        with pytest.raises(CallingSelf):
            await self.ref.call(Box.look)

    @call
    async def ask_clerk(self) -> None:
        await self.node.call("clerk", "ask")


def host(store, name="a", **options):
    return aio.create_cluster(name, **HERE, entities=[Box], store=store, **options)


def expect_no_open_call(node):
    runtime = node._target._runtime
    assert not runtime.durable._awaited
    assert not runtime.calls.pending
    assert runtime.here.dependents == 0


def lost_answer():
    """Let the next commit take effect, while its outcome seems unknown."""
    settle, errors = OutputGate.settle, [StoreDown("lost", outcome="unknown")]
    return patch.object(
        OutputGate, "settle", lambda g, r: settle(g, errors.pop() if errors else r)
    )
