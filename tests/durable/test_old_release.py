"""A release with a lower `version` meets the rows of a higher one."""

import pytest
import trio

from clusterkit.cluster.services.host_directory import RESTART, VERSIONS
from clusterkit.durable.versions import INTERVAL, SAMPLE
from clusterkit.errors import NewerState, NodeDown
from clusterkit.metrics import Metrics
from tests.durable.diaries import STORE, after, in_order, once
from tests.durable.newer_rows import Refusals
from tests.durable.posts.logs import client_of
from tests.durable.two_versions import SAID, New, Old
from tests.operation.metrics.samples import total
from tests.promises import Promise


async def start(sim, name, cls, *seeds):
    """Return a host, and a function that reads the gauge of the alert."""
    options = {"seeds": [s.address for s in seeds], "middleware": [m := Metrics()]}
    node = await sim.start(name, entities=[cls], store=STORE, **options)
    return node, lambda: total(m, "entity_newer_rows")


async def released(sim, cls, keys, n=1):
    """Run a release alone, for a call to each key."""
    node, _ = await start(sim, "former", cls)
    for key in keys:
        await node.call(f"till/{key}", "add", n)
    await sim.stop("former")


def fill(sim):
    """Store old rows that come before all others."""
    for n in range(SAMPLE):
        sim.store(STORE).execute(
            "insert into ck_state values ('till', :key, 1, 0, :value)",
            key=f"!{n}",
            value=b'{"version":1,"state":0}',
        )


def forget_pointers(sim):
    sim.store(STORE).execute("delete from ck_state where kind = '_version:till'")


async def mid_deploy(sim):
    """Return an old host, its gauge, a new host, and a key that the new one has written."""
    old, alert = await start(sim, "old", Old)
    new, _ = await start(sim, "new", New, old)
    await trio.sleep(3)
    key = next(k for k in map(str, range(99)) if old.owner(k, kind="till").id == "new")
    assert await old.call(f"till/{key}", "add", 1) == 1
    return old, alert, new, f"till/{key}"


@once
async def test_it_says_so_at_its_start_and_no_caller_waits(sim, caplog):
    await released(sim, New, "k")
    old, alert = await start(sim, "old", Old)
    assert SAID in caplog.text
    assert alert() == 1
    other = await sim.start("other", seeds=[old.address])
    async with client_of(sim, old) as client:
        await trio.sleep(3)
        for caller in (old, other, client):
            till, began = caller.entity(Old, "k"), sim.now
            with pytest.raises(NewerState, match="no host can read it"):
                await till.call(Old.add, 1)
            with pytest.raises(NewerState):
                await till.idempotent("key").call(Old.add, 1)
            with pytest.raises(NewerState):
                await till.post(Old.add, 1)
            with pytest.raises(NewerState):
                async with till.subscribe(Old.money):
                    pass
            assert sim.now - began < 1
        assert await client.call("till/fresh", "add", 1) == 1
    assert caplog.text.count(SAID) == 1


@once
async def test_a_rollback_before_any_change_is_quiet(sim, caplog):
    await released(sim, Old, "k")
    await released(sim, New, "k", 0)
    old, alert = await start(sim, "old", Old)
    assert await old.call("till/k", "add", 1) == 2
    assert (alert(), SAID in caplog.text) == (0, False)


@once
async def test_a_row_without_a_pointer_is_known_from_its_first_load_on(sim):
    await released(sim, New, "k")
    fill(sim)
    forget_pointers(sim)
    old, alert = await start(sim, "old", Old)
    assert alert() == 0  # it has not scanned
    with pytest.raises(NewerState):
        await old.call("till/k", "add", 1)
    await trio.sleep(2 * INTERVAL)
    assert alert() == 1
    await sim.stop("old")
    _, alert = await start(sim, "again", Old)
    assert alert() == 1


@once
async def test_the_alert_ends_with_the_last_newer_row(sim):
    await released(sim, New, "jk")
    _, alert = await start(sim, "old", Old)
    for key, expected in (("j", 1), ("k", 0)):
        sim.store(STORE).execute(
            "update ck_state set value = null where key = :key", key=key
        )
        await trio.sleep(INTERVAL + 1)
        assert alert() == expected


@pytest.mark.parametrize("end", ["stop", "crash"])
@once
async def test_calls_wait_for_a_newer_host_that_restarts(sim, end):
    old, alert, _, name = await mid_deploy(sim)
    await trio.sleep(INTERVAL + 1)
    assert alert() == 0
    await getattr(sim, end)("new")

    async def restart():
        assert alert() == 0
        await start(sim, "new", New, old)

    found = await in_order(old.call(name, "add", 1), after(RESTART - 2, restart()))
    assert found == [2, None]


@once
async def test_calls_stop_waiting_for_a_newer_host_that_stays_away(sim):
    old, alert, _, name = await mid_deploy(sim)
    await sim.stop("new")
    began = sim.now
    with pytest.raises(NewerState):
        await old.call(name, "add", 1)
    assert sim.now - began == pytest.approx(RESTART, abs=2)
    assert alert() == 1


@once
async def test_old_hosts_raise_the_alert_without_a_call(sim):
    _, alert, _, _ = await mid_deploy(sim)
    await sim.stop("new")
    await trio.sleep(RESTART + 1)
    assert alert() == 1


@Promise("failed-call-changes-nothing")
@once
async def test_a_call_in_doubt_does_not_claim_to_have_changed_nothing(sim):
    old, _, _, name = await mid_deploy(sim)
    slow = old.call(name, "add_slowly", timeout=100)
    error, _ = await in_order(slow, sim.crash("new"), apart=0.5)
    assert (type(error), error.outcome) == (NodeDown, "unknown")
    assert "NewerState" in str(error)


@once
async def test_only_a_host_without_announced_versions_is_waited_for(sim):
    await released(sim, New, "k")
    old, alert = await start(sim, "old", Old)
    peer, _ = await start(sim, "peer", Old, old)
    await trio.sleep(3)
    await sim.stop("peer")
    await trio.sleep(1)
    assert alert() == 1
    peer, _ = await start(sim, "peer", Old, old)
    peer._features.announcements.withdraw(VERSIONS)
    await trio.sleep(3)
    with pytest.raises(NewerState) as raised:
        await old.call("till/k", "add", 1, timeout=2)
    assert (raised.value.is_final, alert()) == (False, 0)


@once
async def test_a_commit_leaves_a_pointer_for_a_store_with_many_rows(sim):
    await released(sim, New, "k")
    fill(sim)
    _, alert = await start(sim, "old", Old)
    assert alert() == 1


@pytest.mark.parametrize("patience", [RESTART, RESTART / 2])
@once
async def test_the_banks_audit_notices_an_early_refusal(sim, monkeypatch, patience):
    monkeypatch.setattr("clusterkit.cluster.services.host_directory.RESTART", patience)
    refusals = Refusals(lambda: sim.now)
    with refusals.recording():
        old, _, _, name = await mid_deploy(sim)
        await sim.stop("new")
        with pytest.raises(NewerState):
            await old.call(name, "add", 1)
    key = name.removeprefix("till/")
    assert refusals.are_allowed(key, 0, sim.now) == (patience == RESTART)
