"""The commit of a pause on real stores: it waits for the limit's lock, and no other does."""

from functools import partial

import trio

from clusterkit import DurableEntity, Limit, call, saga
from clusterkit.store.postgres.engine import TRANSACTIONS
from clusterkit.store.state.compare_and_set import Save, save_with
from tests.durable.limits.tries import ONE, ask, reach, until
from tests.store.nodes import node_with, together

API = Limit("api")
WAITERS = "select count(distinct pid) from pg_locks where not granted"


class Switch(DurableEntity[int], kind="switch"):
    @call
    async def add(self) -> int:
        self.state += 1
        return self.state

    @call
    async def turn(self, on: bool, keys: list[str]) -> None:
        self.state += 1
        for key in keys:
            await (self.node.resume_limit if on else self.node.pause_limit)(API[key])

    @saga(public=True)
    async def send(self, run, urgent: bool) -> bool:
        await run.step("send", self.act, limit=API, priority=urgent)
        return urgent

    async def act(self) -> None:
        pass


async def test_a_priority_may_be_a_bool(store_url):
    async with node_with(store_url, entities=[Switch]) as node:
        switch = node.entity(Switch, "s")
        await switch.post(Switch.send, True)
        assert await switch.result(Switch.send)


async def test_a_frozen_holder_of_the_lock_delays_no_other_entity(postgres):
    async with node_with(postgres.fresh_url(), entities=[Switch]) as node:
        database = node.store.database()
        await reach("held", node, "first")
        [(table,)] = await database.read("select 'ck_limit'::regclass::oid")
        async with trio.open_nursery() as nursery:
            with postgres.connect() as frozen:
                [(name,)] = frozen.execute(f"select {table}::regclass::text")
                frozen.execute(f"begin; select from {name} for update")
                ask(node, "second")
                for key in map(str, range(TRANSACTIONS)):
                    nursery.start_soon(
                        node.entity(Switch, key).call, Switch.turn, False, [key]
                    )
                    nursery.start_soon(node.pause_limit, API[f"outside {key}"])
                await until(lambda: frozen.execute(WAITERS).fetchone()[0] >= 2)
                for count in range(1, 21):
                    assert await node.entity(Switch, "other").call(Switch.add) == count
                assert await database.probe("transaction")
                assert len(nursery.child_tasks) == 2 * TRANSACTIONS
                assert not await database.read("select from ck_limit_pause")
                assert database.retries == 0
        assert await database.read("select * from ck_limit_paused") == [
            ("api", 0, 2 * TRANSACTIONS)
        ]


async def test_many_turns_pause_and_resume_at_once(store_url):
    async def turn_all(on):
        calls = (
            node.entity(Switch, n).call(Switch.turn, on, [f"k{n}", "shared"])
            for n in range(30)
        )
        assert await together(*calls) == [None] * 30
        return await node.store.database().read("select * from ck_limit_paused")

    async with node_with(store_url, entities=[Switch]) as node:
        await node.entity(Switch, 0).call(Switch.turn, True, ["before any table"])
        assert await turn_all(False) == await turn_all(False) == [("api", 0, 31)]
        slot = await reach("waiting", node, 1, ONE, "k7")
        assert (await node.limit_usage(API["k7"])).waiting == 1
        assert await turn_all(True) == []
        await until(lambda: slot.state == "held")


async def test_neither_a_repeated_nor_a_stale_save_changes_a_pause(store_url):
    first, stale, other = (Save("k", key, 0, n, b"v") for n, key in enumerate("aab", 1))
    seen = []
    async with node_with(store_url) as node:
        for saves in [first], [first], [stale, other]:
            work = partial(save_with, saves, lambda stamps, _: seen.append(stamps))
            await node.store.database().transact(work)
    assert seen == [[first.stamp], [other.stamp]]
