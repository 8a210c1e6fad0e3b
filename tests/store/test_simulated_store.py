"""The store in virtual time: crashes, outages, lost answers, full queues."""

import pytest
import trio

from clusterkit import Config
from clusterkit.errors import ConfigError, Stale, StoreDown, StoreFull
from clusterkit.store.clock_guard import PROBATION
from clusterkit.store.state import batch
from clusterkit.testing import simulate
from tests.marks import few_seeds
from tests.promises import Promise
from tests.store.faults import losing_the_answer
from tests.store.nodes import together


@Promise("simulator-repeats-seed")
@Promise("save-is-never-lost")
@few_seeds
async def test_a_crash_cuts_the_store_at_once_and_loses_nothing(sim):
    node = await sim.start("a", store="app.db")
    version = await node.store.save("k", "a", 0, 1)
    node.store.database().spawn_awaited(trio.sleep_forever)
    before = sim.now
    await sim.crash("a")
    assert sim.now == before
    with pytest.raises(StoreDown):
        await node.store.save("k", "a", version, 2)
    node = await sim.restart("a")
    assert await node.store.load("k", "a") == (version, 1)


@few_seeds
async def test_a_full_store_still_loads(sim):
    node = await sim.start("a", store="postgresql://db/app")
    sim.store("postgresql://db/app").fill()
    with pytest.raises(StoreFull):
        await node.store.save("k", "a", 0, 1)
    assert await node.store.load("k", "a") == (0, None)
    sim.store("postgresql://db/app").heal()
    await node.store.save("k", "a", 0, 1)


@few_seeds
async def test_a_lost_answer_is_never_stale_and_never_applied_twice(sim):
    a, b = [(await sim.start(n, store="app.db")).store.table("t") for n in "ab"]

    def count(table, key):
        return table.update(key, lambda n: n + 1, 0)

    assert await losing_the_answer(sim, count(a, "n"), lambda: b.get("n")) == 1
    error = await losing_the_answer(sim, count(a, "n"), lambda: count(b, "n"))
    assert (error.outcome, await a.get("n")) == ("unknown", 3)
    error = await losing_the_answer(sim, count(a, "new"), lambda: b.pop("new"))
    assert (error.outcome, await a.contains("new")) == ("unknown", False)


@Promise("save-is-never-lost")
@few_seeds
async def test_a_late_commit_arrives_after_its_node_has_given_up_and_crashed(sim):
    a = await sim.start("a", store="app.db", config=Config(store_timeout=0.1))
    b, database = await sim.start("b", store="app.db"), sim.store("app.db")
    database.delay_commits(1, up_to=300)
    errors = await together(*(a.store.save("k", key, 0, "late") for key in "xy"))
    assert {error.outcome for error in errors} == {"unknown"}
    await sim.crash("a")
    database.heal()
    assert await b.store.load("k", "x") == (0, None)
    version = await b.store.save("k", "y", 0, "first")
    await trio.sleep(300)
    assert (await b.store.load("k", "x"))[1] == "late"
    assert await b.store.load("k", "y") == (version, "first")


@pytest.mark.parametrize("fault", [(1.5, 1), (0.5, -1), (0.5, float("inf"))])
@few_seeds
async def test_a_late_commit_needs_a_probability_and_a_finite_delay(sim, fault):
    with pytest.raises(ConfigError, match="must be 0"):
        sim.store("app.db").delay_commits(fault[0], up_to=fault[1])


@few_seeds
async def test_an_outage_of_a_minute_fails_callers_in_time_and_logs_once(sim, caplog):
    caplog.clear()
    caplog.set_level("INFO", "clusterkit.store")
    url = "postgresql://app:hunter2@db/app"
    store = (await sim.start("a", store=url)).store
    other = (await sim.start("b", store=url)).store
    sim.store(url).down("a", silent=True)
    while (began := sim.now) < 55:
        errors = await together(
            *(store.save("k", str(n), 0, 1) for n in range(10)),
            *(store.table("t").set("a", n) for n in range(10)),
        )
        assert {error.outcome for error in errors} == {"not done"}
        assert sim.now - began <= 10.01
    assert store.statistics().is_down
    await other.save("k", "b", 0, 1)
    sim.store(url).up()
    await store.save("k", "0", 0, 1)
    await trio.sleep(1)  # a probe from the outage ends, too
    events = [r.event for r in caplog.records if r.name == "clusterkit.store"]
    assert events == ["store_down", "store_up"]
    assert "hunter2" not in f"{caplog.text}{errors}{store}{sim.lines}"


@pytest.mark.parametrize("silent", [False, True])
@few_seeds
async def test_an_idle_node_notices_that_its_store_is_back(sim, silent):
    store, database = (await sim.start("a", store="app.db")).store, sim.store("app.db")
    for _ in range(2):
        database.down(silent=silent)
        with pytest.raises(StoreDown):
            await store.save("k", "a", 0, 1)
        await trio.sleep(30)
        assert store.statistics().is_down
        database.up()
        await trio.sleep(1)
        assert not store.statistics().is_down
    answered_at = store.database().answered_at
    await trio.sleep(30)
    assert store.database().answered_at == answered_at


@few_seeds
async def test_queues_are_bounded_and_drop_cancelled_saves(sim, monkeypatch):
    monkeypatch.setattr(batch, "QUEUE", 10)
    monkeypatch.setattr(batch, "BATCH", 1)
    store = (await sim.start("a", store="app.db")).store
    sim.store("app.db").down(silent=True)
    with trio.fail_after(10.1):
        errors = await together(*(store.save("k", str(n), 0, 1) for n in range(15)))
    assert sum("send fewer" in str(error) for error in errors) in {4, 5}
    with trio.move_on_after(1):
        await together(*(store.save("k", str(n), 0, 1) for n in range(5)))
    assert store.statistics().waiting == 0
    sim.store("app.db").up()
    await trio.sleep(1)
    assert sim.store("app.db").execute(
        "select count(*) from ck_state where kind <> '_fields'"
    ) == [(1,)]


@Promise("stale-save-refused")
@few_seeds
async def test_versions_grow_across_sweeps_and_a_clock_that_goes_back(sim, monkeypatch):
    monkeypatch.setattr("clusterkit.store.sweep.INTERVAL", 61)
    store, database = (await sim.start("a", store="app.db")).store, sim.store("app.db")
    first = await store.save("k", "a", 0, 1)
    database.set_clock(-3600)
    second = await store.save("k", "a", first, 2)
    deleted = await store.save("k", "a", second, None)
    database.set_clock(90_000)
    await trio.sleep(62 + PROBATION)
    assert database.execute("select * from ck_state where kind <> '_fields'") == []
    with pytest.raises(Stale):
        await store.save("k", "a", second, 3)
    assert await store.save("k", "a", deleted, 3) > second > first


@few_seeds
async def test_a_member_with_another_store_is_reported_once(sim, caplog):
    def reported():
        return sorted(
            r.fields["store"] for r in caplog.records if r.event == "store_differs"
        )

    caplog.clear()
    seeds = [(await sim.start("a", store="app.db")).address]
    await sim.start("b", store="app.db", seeds=seeds)
    await sim.start("none", seeds=seeds)
    await trio.sleep(3)
    assert reported() == []
    await sim.start("c", store="other.db", seeds=seeds)
    await trio.sleep(3)
    assert reported() == ["app.db", "app.db", "other.db"]
    await sim.restart("c")
    await trio.sleep(3)
    assert reported().count("app.db") == 2


async def appends_under_faults(sim):
    """Nodes append to lists and pop them. No item may be lost or appear twice."""
    database, rng = sim.store("app.db"), sim.rng
    for host in "abc":
        await sim.start(host, store="app.db")
    database.execute("create table popped (value blob)")
    database.execute(
        "create trigger keep before insert on ck_state when new.value is null begin "
        "insert into popped select value from ck_state where key = new.key; end"
    )
    outcomes = {}

    async def write(writer):
        for n in range(25):
            item, key = f"{writer}.{n}", rng.choice("xy")
            table = rng.choice(list(sim.nodes.values())).store.table("t")
            outcomes[item] = "unknown"
            try:
                with trio.move_on_after(rng.choice([0.03, 60, 60, 60])):
                    if rng.random() < 0.3:
                        await table.pop(key)
                        continue
                    await table.update(key, lambda old, item=item: [*old, item], [])
                    outcomes[item] = "done"
            except (StoreDown, StoreFull) as error:
                outcomes[item] = getattr(error, "outcome", "not done")

    async def disturb():
        for _ in range(6):
            database.latency(0.001, spread=0.03)
            database.lose_answers(0.25)
            database.fail_requests(0.1)
            database.delay_commits(0.1, up_to=0.5)
            await trio.sleep(0.4)
            database.down(rng.choice([None, *"abc"]), silent=rng.random() < 0.5)
            await trio.sleep(rng.choice([0.1, 0.1, 6]))
            database.up()
            database.fill()
            await trio.sleep(0.05)
            database.heal()
            await sim.restart(rng.choice("abc"))

    assert await together(disturb(), *map(write, range(6))) == [None] * 7
    rows = database.execute(
        "select value from popped union all select value from ck_state "
        "where kind <> '_fields'"
    )
    decode = sim.nodes["a"].store.decode
    found = [item for (data,) in rows if data for item in decode("", "", data)]
    allowed = {"done": {1}, "not done": {0}, "unknown": {0, 1}}
    assert {i: o for i, o in outcomes.items() if found.count(i) not in allowed[o]} == {}
    assert "done" in outcomes.values()
    sim.trace(f"{found} {database.execute('select * from ck_format, ck_state')}")


@Promise("simulator-repeats-seed")
def test_updates_take_effect_as_reported_and_a_seed_repeats_its_run(sim_seed):
    first, second = (simulate(appends_under_faults, seed=sim_seed) for _ in range(2))
    assert first.lines == second.lines
