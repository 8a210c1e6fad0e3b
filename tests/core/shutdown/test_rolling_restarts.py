"""The callers of entities get each answer while the hosts restart one after the other."""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import count

import pytest
import trio

from clusterkit import DurableEntity, call
from clusterkit.testing import simulated
from tests.core.clients.counters import client_of
from tests.entities.carts import Cart
from tests.promises import Promise


class Plain(Cart):
    @call(concurrent=True)
    async def add_beside(self, item, seconds):
        return await self.add(item, seconds)


@dataclass
class Items:
    items: list[int] = field(default_factory=list)


class Durable(DurableEntity[Items]):
    @call
    async def add(self, item, seconds):
        await trio.sleep(seconds)
        self.state.items.append(item)
        return self.state.items


@Promise("restart-is-a-pause")
@pytest.mark.parametrize(
    ("cls", "handler", "store", "disk"),
    [
        (Plain, Plain.add, None, False),
        (Plain, Plain.add_beside, "app.db", True),
        (Durable, Durable.add, "app.db", True),
    ],
    ids=["unstored", "stored", "durable"],
)
@simulated(seeds=[0])
async def test_no_call_fails_and_none_runs_twice(sim, cls, handler, store, disk):
    web = await sim.start("web")
    options = {"entities": {"cart": cls}, "store": store, "disk": disk}
    for host in "ab":
        await sim.start(host, seeds=[web.address], **options)
    await trio.sleep(1.5)
    keys = (f"k{n}" for n in count())
    is_over = False

    async def keep_calling(node, host, seconds):
        key = next(key for key in keys if web.owner(key, kind="cart").id == host)
        ref = node.ref(cls, "cart", key=key)
        for n in count():
            assert await ref.call(handler, n, seconds) == list(range(n + 1))
            if is_over:
                return

    async with client_of(sim, ["web"], "client") as client:
        async with trio.open_nursery() as nursery:
            for host in "ab":
                nursery.start_soon(keep_calling, web, host, 2.2)
                nursery.start_soon(keep_calling, web, host, 0.15)
                nursery.start_soon(keep_calling, client, host, 0.15)
            for host in "ab":
                await trio.sleep(0.1)
                await sim.stop(host)
                await sim.restart(host)
                await sim.converged()
            is_over = True
