"""An `int` or a `UUID` stands for its text wherever a key is taken."""

from __future__ import annotations

import asyncio  # noqa: TID251 - for the front on asyncio
from enum import IntEnum
from uuid import UUID

import pytest
import trio

from clusterkit import DurableEntity, TaskRun, aio, blocking, call, task
from clusterkit.errors import ConfigError
from clusterkit.testing import simulated

ID = "12345678-1234-5678-1234-567812345678"


class ShortUUID(UUID):
    def __str__(self):
        return self.hex[:4]


KEYS = [(42, "42"), (IntEnum("N", "A").A, "1"), (ShortUUID(ID), ID)]


class Tally(DurableEntity[int], kind="tally"):
    @call
    def add(self) -> int:
        self.state += 1
        return self.state

    @call
    async def begin(self) -> tuple[str, ...]:
        await self.work[UUID(ID)].start()
        await self.node.entity(Tally, 7).post(Tally.add)
        return self.work.keys

    @task
    async def work(self, run: TaskRun) -> None:
        await trio.sleep_forever()


@simulated(seeds=[0])
async def test_a_node_takes_them(sim):
    ref = await sim.entity(Tally, 8)
    node, table = sim.nodes["tally"], sim.nodes["tally"].store.table("t")
    assert (ref.name, await ref.call(Tally.begin)) == ("tally/8", (ID,))
    await trio.sleep(1)
    assert await node.entity(Tally, "7").call(Tally.add) == 2
    for key, text in KEYS:
        assert await node.entity(Tally, key).idempotent(key).call(Tally.add) == 1
        assert await node.entity(Tally, text).idempotent(text).call(Tally.add) == 1
        assert await node.ref(Tally, "tally", key=key).call(Tally.add) == 2
        assert await node.proxy(Tally, "tally", key=key).add() == 3
        assert node.owner(key, kind="tally") == node.owner(key) == node.owner(text)
        assert await node.erase(Tally, key)
        await table.set(key, 1)
        assert (await table.get(key), await table.pop(text)) == (1, 1)
        version = await node.store.save("kind", key, 0, "value")
        assert await node.store.load("kind", key) == (version, "value")
        assert await node.store.delete("kind", key)


@pytest.mark.parametrize("key", [True, None, 1.0])
@simulated(seeds=[0])
async def test_other_types_are_refused(sim, key):
    ref = await sim.entity(Tally)
    with pytest.raises(ConfigError, match="a str, an int or a UUID"):
        sim.nodes["tally"].entity(Tally, key)
    with pytest.raises(ConfigError, match="a str, an int or a UUID"):
        await sim.nodes["tally"].erase(Tally, key)
    with pytest.raises(ConfigError, match="a str, an int or a UUID"):
        ref.idempotent(key)


def test_the_other_fronts_take_them(tmp_path):
    async def on_asyncio(address):
        async with aio.create_client("c", nodes=[address], cookie="t") as client:
            for key, text in KEYS:
                assert await client.entity(Tally, key).call(Tally.add) == 3
                assert await client.owner(key, kind="tally") == await client.owner(key)
                assert client.ref(Tally, "tally", key=key).name == f"tally/{text}"
                assert await client.erase(Tally, key)

    options = {"port": 0, "cookie": "t", "store": tmp_path / "db"}
    with blocking.create_cluster("a", entities=[Tally], **options) as node:
        for key, text in KEYS:
            assert node.entity(Tally, key).idempotent(key).call(Tally.add) == 1
            assert node.proxy(Tally, "tally", key=key).add() == 2
            node.store.table("t").set(text, 1)
            assert key in node.store.table("t")
        asyncio.run(on_asyncio(node.address))
