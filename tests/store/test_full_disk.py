"""While the disk of the store is full, work pauses, `store_up` is 0, and hosts stay ready."""

from contextlib import suppress

import pytest
import trio

from clusterkit import DurableEntity, call
from clusterkit.errors import ClusterError
from clusterkit.metrics import Metrics
from clusterkit.store import database
from clusterkit.testing import simulated
from tests.durable.tasks.sagas import Saga, events, on_both_loops, once
from tests.operation.metrics.samples import total
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import until


class Till(DurableEntity[int], kind="full_till"):
    @call
    def add(self) -> int:
        self.state += 1
        return self.state


def refuse_large_writes(store):
    """Fill the disk as it really is full: only a write that needs a new page fails."""
    [(pages,)] = store.execute("pragma page_count")
    store.execute(f"pragma max_page_count = {pages}")


@Promise("failing-work-backs-off")
@on_both_loops
@once
async def test_a_step_whose_result_finds_no_room_pauses(sim, loop):
    async def script(order, run):
        async def ask() -> str:
            ids.append(order.message_id)
            await saga.sleep(2)
            return "word " * 4000

        return len(await run.step("ask", ask, tries=1))

    # On trio it is a durable task, whose attempts are limited.
    ids, saga = [], Saga(script, loop, is_saga=loop == "asyncio")
    await saga.start(sim)
    await trio.sleep(1)
    refuse_large_writes(saga.store)
    await trio.sleep(600)
    assert 6 < len(ids) <= 15  # more than it has attempts
    saga.store.execute("pragma max_page_count = 1000000")
    assert (await saga.end(within=310)).result == 20_000
    assert len({*ids}) == 1


@simulated(seeds=[0])
async def test_store_up_falls_and_rises_but_no_key_moves(sim, caplog):
    metrics = Metrics()
    a = await sim.start("a", entities=[Till], store="db", middleware=[metrics])
    b = await sim.start("b", entities=[Till], store="db", seeds=[a.address])
    await trio.sleep(5)
    owners = {key: a.owner(key, kind="full_till").id for key in "abcdefgh"}
    assert {*owners.values()} == {"a", "b"}
    own = a.entity(Till, min(owners, key=owners.get))
    assert (await own.call(Till.add), total(metrics, "store_up")) == (1, 1)

    sim.store("db").fill()
    with pytest.raises(ClusterError):
        await own.call(Till.add)
    await trio.sleep(30)  # its polls succeed
    assert (total(metrics, "store_up"), a.is_ready, b.is_ready) == (0, True, True)
    assert owners == {key: b.owner(key, kind="full_till").id for key in owners}
    assert "StoreFull" in caplog.text
    assert not events(caplog, "store_down", "keys_given_up")

    sim.store("db").heal()
    await trio.sleep(260)
    assert total(metrics, "store_up") == 0
    await trio.sleep(20)  # without any write
    assert (total(metrics, "store_up"), await own.call(Till.add)) == (1, 2)


async def test_on_postgres_a_write_that_fits_does_not_raise_it(postgres, monkeypatch):
    name, metrics = postgres.fresh_name(), Metrics()
    url = f"{postgres.url()}&prefix={name}_"
    async with node_with(url, entities=[Till], middleware=[metrics]) as node:
        postgres.execute(
            f"create function {name}() returns trigger language plpgsql as "
            f"'begin raise disk_full; end'; create trigger t before insert on {name}_state "
            f"for each row when (new.key = 'large') execute function {name}()"
        )

        async def refused():
            with suppress(ClusterError):
                await node.entity(Till, "large").within(0.3).call(Till.add)

        while total(metrics, "store_up"):
            await refused()
        assert await node.entity(Till, "small").call(Till.add) == 1
        assert (total(metrics, "store_up"), node.is_ready) == (0, True)
        monkeypatch.setattr(database, "FULL_FOR", 0.0)
        await refused()
        await until(lambda: total(metrics, "store_up"))
