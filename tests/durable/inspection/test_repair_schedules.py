"""Edits race with calls while keys move and hosts are cut off; no change is lost."""

from __future__ import annotations

import json
from collections import Counter
from random import Random

import trio

from clusterkit.errors import ClusterError, Stale
from clusterkit.testing import simulated
from tests.marks import few_seeds

from .repairs import Account, hosts, request, row

EDIT = 1_000_000
"""What an edit adds. A call adds 1, so the sum tells both."""

KEYS = ("ann", "bob")


class Race:
    def __init__(self, sim, nodes, seconds):
        self.sim, self.nodes = sim, nodes
        self.rng = Random(sim.seed)
        self.end = sim.now + seconds
        self.done, self.unknown, self.errors = Counter(), Counter(), []

    async def pause(self, most):
        await trio.sleep(self.rng.uniform(0, most))
        return self.sim.now < self.end

    async def call(self, key, pause):
        while await self.pause(pause):
            try:
                await (
                    self.rng.choice(self.nodes)
                    .entity(Account, key)
                    .call(Account.add, 1)
                )
            except ClusterError as error:
                self.unknown[key, 1] += 1
                self.errors.append(error)
            else:
                self.done[key, 1] += 1

    async def edit(self, key, pause):
        while await self.pause(pause):
            node, name = self.rng.choice(self.nodes), f"payments/{key}"
            try:
                shown = await request(node, "read", name)
                cents = json.loads(shown["data"] or row(0))["state"]["cents"]
                edit = {"data": row(cents + EDIT), "revision": shown["revision"]}
                await request(node, "write", name, **edit)
            except Stale:
                self.done["refused"] += 1
            except ClusterError:
                self.unknown[key, EDIT] += 1
            else:
                self.done[key, EDIT] += 1

    async def disturb(self):
        sim, store = self.sim, self.sim.store("app.db")
        while await self.pause(1):
            host = self.rng.choice(self.nodes[1:])
            fault = self.rng.choice(["move", "partition", "answers", "commits"])
            if fault == "move":
                host.set_online(False)
            elif fault == "partition":
                others = [node.name for node in self.nodes if node is not host]
                sim.network.partition([host.name], others)
            elif fault == "answers":
                store.lose_answers(0.3)
            else:
                store.delay_commits(0.2, up_to=2)
            await self.pause(12 if fault == "partition" else 2)
            host.set_online(True)
            sim.network.heal()
            store.heal()

    async def run(self, pause, *more):
        async with trio.open_nursery() as nursery:
            for key in KEYS:
                nursery.start_soon(self.call, key, pause)
                nursery.start_soon(self.edit, key, pause)
            for function in more:
                nursery.start_soon(function)
        for key in KEYS:
            cents = await self.nodes[0].entity(Account, key).call(Account.get)
            for step, n in zip((EDIT, 1), divmod(cents, EDIT), strict=True):
                least = self.done[key, step]
                assert 0 < least <= n <= least + self.unknown[key, step]


@simulated(seeds=[0])
async def test_an_edit_fails_no_call(sim, caplog):
    race = Race(sim, await hosts(sim, "ab"), 0.5)
    await race.run(0.02)
    assert race.done["refused"]
    assert not race.unknown
    assert "entity_store_failed" not in caplog.text


@few_seeds
async def test_edits_and_calls_add_up_through_moves_and_partitions(sim):
    race = Race(sim, await hosts(sim, "ab"), 15)
    await race.run(0.4, race.disturb)
