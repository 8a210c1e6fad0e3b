"""The tests of turns and of the gate use this entity, which records its messages."""

from __future__ import annotations

import json
from dataclasses import dataclass, field

import trio

from clusterkit import Config, DurableEntity, GenServer, Rejected, call, cast
from clusterkit.testing import simulated

once = simulated(seeds=[0])
STORE = "diaries.db"
SLOW = 1.0
"""Seconds that a request to a slow store takes."""


@dataclass
class Pages:
    notes: list[str] = field(default_factory=list)


class Diary(DurableEntity[Pages], kind="diary"):
    def __init__(self):
        self.turns = 0

    @call
    def note(self, text):
        self.turns += 1
        self.state.notes.append(text)
        return self.state.notes

    @cast
    def jot(self, text):
        self.state.notes.append(text)
        if text == "refused":
            raise Rejected("no")

    @call
    def read(self):
        return self.state.notes

    @call
    def age(self):
        """Return how many notes this instance has taken."""
        return self.turns

    @call
    def refuse(self):
        self.state.notes.append("refused")
        raise Rejected(self.state.notes)

    @call
    def crash(self):
        self.state.notes.append("crashed")
        raise ValueError("boom")


class Witness(GenServer):
    """Notes each message, together with what the store has at that moment."""

    def __init__(self, sim):
        self.sim, self.seen = sim, []

    @cast
    def tell(self, value):
        self.seen.append((value, stored(self.sim)))

    @call
    def ask(self, value):
        self.tell(value)


async def host(sim, cls=Diary, name="a", middleware=(), **config):
    """Start a host, which joins the host "a"."""
    seeds = [sim.nodes["a"].address] if name != "a" else []
    options = {"config": Config(**config), "middleware": middleware}
    return await sim.start(name, entities=[cls], store=STORE, seeds=seeds, **options)


def plain(node, event, *args, key="k", at="a"):
    """Call as for a kind that is not durable: once, and without `_turn`."""
    return node._runtime.call(at, f"diary/{key}", event, args, {}, None)


def row(sim, key="k"):
    """Return the version and the value of a diary."""
    found = sim.store(STORE).execute(
        "select version, value from ck_state where kind = 'diary' and key = :key",
        key=key,
    )
    return found[0] if found else (0, None)


def stored(sim, key="k"):
    _, value = row(sim, key)
    return value and json.loads(value)["state"]["notes"]


def overwrite(sim, notes):
    """Commit as another host would."""
    value = json.dumps({"version": 1, "state": {"notes": notes}}).encode()
    sim.store(STORE).execute(
        "update ck_state set version = version + 1, stamp = 0, value = :value "
        "where kind = 'diary'",
        value=value,
    )


async def in_order(*works, apart=0.01):
    """Begin coroutines one after the other; return their results or errors."""
    results = [None] * len(works)

    async def run(n):
        try:
            results[n] = await works[n]
        except Exception as error:
            results[n] = error

    async with trio.open_nursery() as nursery:
        for n in range(len(works)):
            nursery.start_soon(run, n)
            await trio.sleep(apart)
    return results


async def after(seconds, work):
    await trio.sleep(seconds)
    return await work


def activation(node, key="k"):
    return node._runtime.registry.get(f"diary/{key}")
