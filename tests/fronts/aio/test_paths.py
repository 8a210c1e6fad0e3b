"""The usual messages take the shortcuts, on each Python and each event loop.

A shortcut that declines changes no result, so only a count shows it.
"""

import asyncio
import sys
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass
from types import SimpleNamespace

import pytest
import trio

import clusterkit
from clusterkit import aio, call, cast, shortcuts
from clusterkit.aio import handler_runner
from clusterkit.bridge.loop_on_demand import with_loop_on_demand
from clusterkit.runtime.process.dispatch import dispatch
from clusterkit.runtime.send.envelope import Envelope

from .running import HERE

pytestmark = pytest.mark.usefixtures("own_names")

TINY = {"n": 1, "s": "hello"}
TIMES = 3

HOSTS = ["trio", "asyncio", "inner_loop"]
"""With `inner_loop`, actors on asyncio run in a node on trio, as under `cluster-cli run`."""

DETOURS = {
    Envelope.__init__: "envelope",
    dispatch: "dispatch",
    asyncio.BaseEventLoop.create_task: "late start",
}


@contextmanager
def counted_detours():
    """Count how often this thread enters each function of `DETOURS`."""
    names = {function.__code__: name for function, name in DETOURS.items()}
    entered = {}  # by frame, since a coroutine is entered again after each wait

    def note(frame, event, _):
        if event == "call" and frame.f_code in names:
            entered[frame] = names[frame.f_code]

    counts, former = Counter(), sys.getprofile()
    sys.setprofile(note)
    try:
        yield counts
    finally:
        sys.setprofile(former)
        counts.update(entered.values())


def classes_on(front):
    @dataclass
    class Account:
        total: int = 0

    class Handlers:
        @call
        async def echo(self, value):
            return value

        @call
        def plain(self, value):
            return value

        @cast
        async def note(self, value):
            pass

        @call
        async def relay(self, to, value):
            return await to.call(Handlers.echo, value)

    class Actor(Handlers, front.GenServer):
        work = None

        @call
        async def run(self):
            await self.work()

    class Keyed(Handlers, front.Entity, kind="keyed"):
        pass

    class Stateful(Handlers, front.StatefulEntity[Account], kind="stateful"):
        @call
        async def echo(self, value):
            self.state.total += 1
            return value

    return SimpleNamespace(Actor=Actor, Keyed=Keyed, Stateful=Stateful)


def messages_to(ref, cls, further):
    """Return a function for each usual message. A call after a cast waits for its handler."""

    async def by_cast():
        await ref.cast(cls.note, TINY)
        await ref.call(cls.echo, 1)

    async def by_cast_nowait():
        ref.cast_nowait(cls.note, TINY)
        await ref.call(cls.echo, 1)

    return {
        "call": lambda: ref.call(cls.echo, TINY),
        "plain call": lambda: ref.call(cls.plain, TINY),
        "cast": by_cast,
        "cast_nowait": by_cast_nowait,
        "call through a further actor": lambda: ref.call(cls.relay, further, TINY),
    }


def detours_on(host):
    """Return the detours of `TIMES` messages, by their sender, receiver and kind."""
    made = classes_on(clusterkit if host == "trio" else aio)
    options = {**HERE, "entities": [made.Keyed, made.Stateful]}
    found = {}

    async def play(create):
        async with create("a", **options) as node:
            sender, actor, further = [await node.start(n, made.Actor) for n in "sab"]
            receivers = {
                made.Actor: actor,
                made.Keyed: node.entity(made.Keyed, "k"),
                made.Stateful: node.entity(made.Stateful, "k"),
            }
            for cls, ref in receivers.items():
                for kind, send in messages_to(ref, cls, further).items():
                    made.Actor.work = staticmethod(send)
                    found["program", cls.__name__, kind] = await count(send)
                    found["handler", cls.__name__, kind] = await count(
                        lambda: sender.call(made.Actor.run)
                    )

    async def count(send):
        await send()  # starts the entity
        with counted_detours() as counts:
            for _ in range(TIMES):
                await send()
        return counts

    if host == "asyncio":
        options["run_in"] = "loop"
        asyncio.run(play(aio.create_cluster))
    else:
        options = with_loop_on_demand(options) if host == "inner_loop" else options
        trio.run(play, clusterkit.create_cluster)
    return found


@pytest.mark.parametrize("host", HOSTS)
def test_the_usual_messages_take_no_detour(host, monkeypatch):
    monkeypatch.delenv(shortcuts.VARIABLE, raising=False)
    found = detours_on(host)
    if sys.version_info < (3, 12):  # it has no eager tasks
        for counts in found.values():
            del counts["late start"]
    assert len(found) == 30
    assert {message: counts for message, counts in found.items() if counts} == {}


def test_the_count_notices_each_detour(monkeypatch):
    monkeypatch.setenv(shortcuts.VARIABLE, "all")
    monkeypatch.setattr(handler_runner, "CAN_HIDE_TRIO", False)
    counts = detours_on("asyncio")["program", "Actor", "call through a further actor"]
    assert counts == dict.fromkeys(DETOURS.values(), 2 * TIMES)
