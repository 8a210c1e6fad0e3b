"""`find` gives the right rows or an error while `migrate` changes an indexed field."""

from dataclasses import dataclass

import pytest
import trio

from clusterkit import DurableEntity, call
from clusterkit.durable import stale_rows
from clusterkit.errors import DecodeError, StoreDown, StoreError
from clusterkit.inspection.sender import ask
from tests.durable.inspection.order_hosts import host
from tests.durable.inspection.orders import keys_of
from tests.marks import few_seeds
from tests.store.nodes import node_with

INDEX = ["status", ("user", "status"), "price"]
OPEN, PAID = {"status": "open"}, {"status": "paid"}
CHANGED, UNCHECKED = "migrate changes .* entity rewrite sale", "not checked all older"

FILL = """
with recursive numbers (n) as (select 1 union all select n + 1 from numbers where n < :count)
insert into ck_state (kind, key, version, stamp, value)
select 'sale', cast(:prefix as text) || n, 1, 0, :value from numbers"""


@dataclass
class Facts:
    status: str = "open"
    user: str = "ann"
    price: int = 0
    note: str = ""


class Old(DurableEntity[Facts], kind="sale", index=INDEX):
    @call
    def set(self, status: str) -> None:
        self.state.status = status


class Sale(Old, version=2):
    @staticmethod
    def migrate(old, version):
        if old["status"] == "broken":
            raise KeyError
        if old["status"] == "default":
            del old["status"]
        elif old["status"] == "new":
            old["status"] = "open"
        return old | {"price": 100 * old["price"], "note": "migrated"}


def rows(prefix, status, count=1, *, version=1, price=0, note=""):
    state = f'{{"status":"{status}","user":"ann","price":{price},"note":"{note}"}}'
    value = f'{{"version":{version},"state":{state}}}'.encode()
    return {"prefix": prefix, "count": count, "value": value}


async def filled(sim, *parts):
    """Leave a store with these rows, and no host."""
    await host(sim, "first", Old)
    await sim.stop("first")
    for part in parts:
        sim.store("db").execute(FILL, **part)


async def found(node, where=None, **options):
    return keys_of(await node.find(Sale, where, limit=5, **options))


async def rewrite(node, key):
    await ask(node._runtime, "rewrite", f"sale/{key}")


@pytest.fixture
def reads(monkeypatch):
    """The keys at which the requests of all checks have begun."""
    starts, read = [], stale_rows._other_rows

    def noting(kind, version, start, transaction):
        starts.append(start)
        return read(kind, version, start, transaction)

    monkeypatch.setattr(stale_rows, "_other_rows", noting)
    return starts


@pytest.mark.parametrize(
    "stale",
    [
        rows("z", "new", 2),
        rows("z", "default", 2),
        rows("z", "new", 2, note="x" * 10**5),
    ],
    ids=["changed", "removed", "large"],
)
@few_seeds
async def test_only_the_new_value_is_refused_until_each_row_is_rewritten(sim, stale):
    await filled(sim, rows("a", "paid"), stale)
    node = await host(sim, "b", Sale)
    for key in "z1", "z2":
        for where in OPEN, OPEN | {"user": "ann"}:
            with pytest.raises(StoreError, match=f"sale/{key}, {CHANGED}"):
                await found(node, where)
        operator = {"where": "status=open", "after": None, "limit": 9}
        with pytest.raises(StoreError, match=CHANGED):
            await ask(node._runtime, "find_keys", "sale/", operator)
        assert await found(node, PAID) == ["a1"]
        assert sorted(await found(node, {"user": "ann"})) == ["a1", "z1", "z2"]
        assert await found(node, order="price") == ["a1", "z1", "z2"]
        await rewrite(node, key)
    assert await found(node, OPEN) == ["z1", "z2"]


@few_seeds
async def test_a_sort_or_a_range_by_a_changed_field_is_refused(sim):
    await filled(
        sim, rows("a", "paid", price=3), rows("b", "paid", version=2, price=50)
    )
    node = await host(sim, "b", Sale)
    for options in {}, {"at_least": 200}, {"below": 10}:
        with pytest.raises(StoreError, match=CHANGED):
            await found(node, order="price", **options)
    assert await found(node, {"price": 3}) == []
    await rewrite(node, "a1")
    assert await found(node, order="price") == ["b1", "a1"]


@few_seeds
async def test_with_too_many_new_values_each_value_is_refused(sim, monkeypatch):
    monkeypatch.setattr(stale_rows, "MOST_CODES", 1)
    await filled(sim, rows("a", "paid", price=1), rows("b", "paid", price=2))
    node = await host(sim, "b", Sale)
    for key, price in ("a1", 100), ("b1", 200):
        with pytest.raises(StoreError, match=f"sale/{key}"):
            await found(node, {"price": price})
        await rewrite(node, key)
    assert await found(node, {"price": 200}) == ["b1"]


@few_seeds
async def test_a_row_whose_migrate_raises_fails_only_the_searches_that_reach_it(sim):
    await filled(sim, rows("a", "broken"), rows("b", "paid"), rows("c", "new"))
    node = await host(sim, "b", Sale)
    assert await found(node, PAID) == ["b1"]
    with pytest.raises(DecodeError, match="sale/a1"):
        await found(node, {"status": "broken"})
    with pytest.raises(StoreError, match="sale/c1"):
        await found(node, OPEN)


@few_seeds
async def test_a_search_raises_while_older_rows_are_unchecked(sim, monkeypatch):
    monkeypatch.setattr(stale_rows, "PAGE", 1)
    await filled(sim, rows("a", "paid", 100), rows("z", "new"))
    sim.store("db").latency(0.1)
    node = await host(sim, "b", Sale)
    began = sim.now
    with pytest.raises(StoreError, match=f"{UNCHECKED}.* entity rewrite sale"):
        await found(node, OPEN)
    assert sim.now - began == pytest.approx(stale_rows.PATIENCE, abs=0.1)
    await trio.sleep(60)  # the check goes on without a search
    assert len(await found(node, PAID)) == 5
    with pytest.raises(StoreError, match="sale/z1"):
        await found(node, OPEN)


@few_seeds
async def test_current_rows_cause_no_error_and_are_checked_once(
    sim, monkeypatch, reads
):
    monkeypatch.setattr(stale_rows, "SPAN", 10)
    reads.clear()  # of the previous seed
    await filled(sim, rows("a", "open", 500, version=2))
    sim.store("db").latency(0.1)
    node = await host(sim, "b", Sale)
    assert len(await found(node, OPEN)) == 5
    assert len(reads) == 50
    await host(sim, "c", Sale)
    await trio.sleep(60)
    await sim.stop("c")
    await trio.sleep(60)
    assert len(await found(node, OPEN)) == 5
    assert len(reads) == 100


@few_seeds
async def test_the_rows_that_a_live_old_host_writes_are_noticed(sim):
    old = await host(sim, "old", Old)
    node = await host(sim, "new", Sale)
    key = next(k for k in map(str, range(99)) if owner(node, k) == "old")
    await old.entity(Old, key).call(Old.set, "paid")
    assert await found(node, OPEN) == []
    await old.entity(Old, key).call(Old.set, "new")
    with pytest.raises(StoreError, match=CHANGED):
        await found(node, OPEN)


def owner(node, key):
    return node._runtime.router.owner(f"sale/{key}")


@pytest.mark.parametrize("quick", [0, stale_rows.QUICK], ids=["long", "quick"])
@few_seeds
async def test_the_rows_of_an_old_host_that_came_and_went_are_noticed(
    sim, monkeypatch, quick
):
    monkeypatch.setattr(stale_rows, "QUICK", quick)
    node = await host(sim, "new", Sale)
    old = await host(sim, "old", Old)  # a rollback begins, and is given up
    assert await found(node, OPEN) == []
    key = next(k for k in map(str, range(99)) if owner(node, k) == "old")
    await old.entity(Old, key).call(Old.set, "new")
    await sim.stop("old")
    await sim.converged()
    with pytest.raises(StoreError, match=CHANGED):
        await found(node, OPEN)


@few_seeds
async def test_a_check_that_an_outage_has_ended_is_repeated(sim, monkeypatch):
    monkeypatch.setattr(stale_rows, "SPAN", 1)
    await filled(sim, rows("a", "paid", 50, version=2), rows("z", "new"))
    sim.store("db").latency(0.1)
    node = await host(sim, "b", Sale)
    sim.store("db").down()
    with pytest.raises(StoreDown):
        await found(node, OPEN, timeout=60)
    sim.store("db").heal()
    with pytest.raises(StoreError, match="migrate"):
        await found(node, OPEN)


async def test_the_last_of_many_rows_is_found_in_a_real_store(store_url, monkeypatch):
    monkeypatch.setattr(stale_rows, "PATIENCE", 60)
    parts = (
        rows("a", "paid", 11_000),
        rows("b", "paid", 6_000, version=2),
        rows("z", "new"),
    )
    async with node_with(store_url, entities=[Old]) as node:
        database = node.store.database()
        await database.transact(lambda t: [t.execute(FILL, **part) for part in parts])
    async with node_with(store_url, entities=[Sale]) as node:
        with pytest.raises(StoreError, match=f"sale/z1, {CHANGED}"):
            await found(node, OPEN, timeout=90)
        await rewrite(node, "z1")
        assert await found(node, OPEN, timeout=90) == ["z1"]
