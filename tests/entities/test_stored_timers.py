"""The one-off timers of a stored state wait in the store while no host runs."""

import logging
from collections import Counter
from functools import partial
from math import nan
from random import Random

import msgpack
import pytest
import trio

from clusterkit import Config, DurableEntity, StatefulEntity, aio, call
from clusterkit.entities.keeper import BATCH
from clusterkit.errors import RemoteFault
from clusterkit.testing import simulated
from tests.durable.inspection.repairs import request
from tests.promises import Promise
from tests.store.nodes import together

from .alarms import alarms, dropped, messages
from .saves import STORE

once = simulated(seeds=[0])
stored = pytest.mark.parametrize(
    "base",
    [StatefulEntity[int], aio.StatefulEntity[int], DurableEntity[int]],
    ids=["stateful", "asyncio", "durable"],
)


def offers(base=StatefulEntity[int]):
    class Offer(alarms(base, idle_time=5)):
        @call
        def arm(self, seconds, message):
            self.state += 1
            self.send_after(seconds, message)

    return Offer


async def leave_timers(sim, cls, keys="k", seconds=20, message=1):
    """Set a timer for each key, and stop the only host."""
    node = await sim.start("a", entities=[cls], store=STORE)
    refs = (node.entity(cls, key).within(30) for key in keys)
    assert not any(await together(*(r.call(cls.arm, seconds, message) for r in refs)))
    await sim.stop("a")


def marks(sim):
    query = "select key from ck_state where kind = '_tickers:alarm' and value not null"
    return sim.store(STORE).execute(query)


def keys_rung(cls):
    return Counter(key for key, *_ in cls.rung)


@Promise("timer-outlasts-restart")
@stored
@once
async def test_timers_keep_their_time_and_order_through_restarts(sim, base, caplog):
    cls = offers(base)
    node = await sim.start("a", entities=[cls], store=STORE)
    due = trio.current_time() + 60
    for seconds, message in (60, 2), (60, 3), (2, 1):
        await node.entity(cls, "k").call(cls.arm, seconds, message)
    await sim.stop("a")
    await trio.sleep(5)
    sim.set_clock("b", 3600)
    await sim.start("b", entities=[cls], store=STORE)
    await trio.sleep(5)
    assert messages(cls) == [1]
    await sim.stop("b")
    await sim.restart("a")
    await trio.sleep(70)
    assert messages(cls) == [1, 2, 3]
    assert all(due - 0.001 <= at < due + 1 for *_, at in cls.rung[1:])
    assert (cls.ends["idle"], marks(sim), dropped(caplog)) == (1, [], "")


@Promise("timer-outlasts-restart")
@simulated(seeds=range(2))
async def test_timers_outlast_hosts_that_stop_and_start_together(sim, caplog):
    rng = Random(sim.seed)
    cls = offers([StatefulEntity[int], DurableEntity[int]][sim.seed % 2])
    sim.network.everywhere(delay=0.002)
    sim.store(STORE).latency(0.003, spread=0.003)

    async def at_about_one_time(act):
        spread = rng.choice([0, 0.02, 0.3, 1.5])

        async def late(name):
            await trio.sleep(rng.uniform(0, spread))
            await act(name)

        async with trio.open_nursery() as nursery:
            for name in "abc":
                nursery.start_soon(late, name)

    await at_about_one_time(partial(sim.start, entities=[cls], store=STORE))
    await trio.sleep(3)
    keys = [*map(str, range(12))]
    for key in keys:
        await sim.nodes["a"].entity(cls, key).call(cls.arm, rng.uniform(0, 15), 1)
    for _ in range(2):
        await at_about_one_time(sim.stop)
        await at_about_one_time(sim.restart)
        await trio.sleep(rng.uniform(0, 3))
    await trio.sleep(20)
    assert keys_rung(cls) == Counter(keys)
    assert not dropped(caplog)


@Promise("timer-outlasts-restart", "cancelled-timer-never-arrives")
@stored
@pytest.mark.parametrize("seeds", [[], ["absent@absent:1"]], ids=["search", "load"])
@once
async def test_the_first_message_cancels_a_stored_timer(sim, base, seeds):
    cls = offers(base)
    sim.store(STORE).latency(0.01)
    await leave_timers(sim, cls, ["open", "accepted", "erased"])
    node = await sim.start("b", entities=[cls], store=STORE, seeds=seeds)
    accept = node.entity(cls, "accepted").within(30).call(cls.disarm, 1)
    await together(accept, node.erase(cls, "erased"))
    await trio.sleep(60)
    assert keys_rung(cls) == {"open": 1}


@Promise("timer-outlasts-restart")
@pytest.mark.parametrize("base", [StatefulEntity[int], DurableEntity[int]])
@once
async def test_a_start_finds_timers_that_were_stored_after_the_search(sim, base):
    cls = offers(base)
    sim.partition(["a"], ["b"])
    node = await sim.start("b", entities=[cls], store=STORE)
    await trio.sleep(5)
    await leave_timers(sim, cls)
    await node.entity(cls, "k").call(cls.disarm, 1)
    await trio.sleep(60)
    assert (cls.rung, marks(sim)) == ([], [])


@Promise("timer-outlasts-restart")
@simulated(seeds=[2, 5])
async def test_an_erasure_during_a_claim_ends_the_timers(sim):
    cls, keys = offers(), [*map(str, range(25))]
    await leave_timers(sim, cls, keys, seconds=3)
    sim.store(STORE).latency(0.02, spread=0.06)
    node = await sim.restart("a")

    async def erase(key):
        await trio.sleep(int(key) * 0.025)
        await node.erase(cls, key)

    assert not any(await together(*map(erase, keys)))
    await trio.sleep(4)
    assert (cls.rung, marks(sim)) == ([], [])


@once
async def test_a_start_without_timers_needs_one_read(sim):
    cls = offers()
    node = await sim.start("a", entities=[cls], store=STORE)
    await trio.sleep(2)
    loads = node.store.rows().loads
    before = loads.answered
    await node.entity(cls, "k").call(cls.disarm, 1)
    assert loads.answered == before + 1


@once
async def test_marks_of_several_batches_all_return(sim):
    cls, keys = offers(), [*map(str, range(2 * BATCH + 1))]
    await leave_timers(sim, cls, keys, seconds=3)
    await sim.restart("a")
    await trio.sleep(4)
    assert keys_rung(cls) == Counter(keys)


@Promise("timer-outlasts-restart")
@once
async def test_distant_timers_leave_room_on_a_small_host(sim, caplog):
    cls, keys = offers(), [*map(str, range(12))]
    await leave_timers(sim, cls, keys, seconds=100)
    config = Config(max_entities=8)
    node = await sim.start("b", entities=[cls], store=STORE, config=config)
    await trio.sleep(5)
    left = [key for (key,) in marks(sim)]
    assert len(left) == 8
    for key in "new", "newer", left[0]:
        await node.entity(cls, key).call(cls.disarm, 1)
    await trio.sleep(96)
    assert keys_rung(cls) == Counter({*keys} - {left[0]})
    assert not dropped(caplog)


@Promise("timer-drop-is-logged")
@once
async def test_timers_are_void_if_their_state_has_changed(sim, caplog):
    cls = offers()
    await leave_timers(sim, cls)
    sim.store(STORE).execute(
        "update ck_state set version = version + 1 where kind = 'alarm'"
    )
    await sim.restart("a")
    await trio.sleep(40)
    assert (cls.rung, marks(sim)) == ([], [])
    assert "the state has changed" in dropped(caplog)


@Promise("timer-drop-is-logged")
@once
async def test_a_shutdown_in_an_outage_logs_its_timers(sim, caplog):
    cls = offers()
    node = await sim.start("a", entities=[cls], store=STORE)
    await node.entity(cls, "k").call(cls.arm, 600, 1)
    await trio.sleep(10)
    sim.store(STORE).down()
    await sim.stop("a")
    assert "alarm/k" in dropped(caplog)


@Promise("timer-drop-is-logged")
@pytest.mark.parametrize("fault", ["refused", "silent", "lost answers", "full"])
@simulated(seeds=range(3))
async def test_a_fault_during_a_claim_doubles_no_timer_and_hides_no_loss(
    sim, fault, caplog
):
    caplog.clear()
    cls, store = offers(), sim.store(STORE)
    await leave_timers(sim, cls)
    store.latency(0.1)
    node = await sim.restart("a")
    loads = node.store.rows().loads
    while not (loads.waiting or loads.batches):
        await trio.sleep(0.01)
    await trio.sleep(0.05 + 0.1 * (sim.seed % 6))
    if fault == "full":
        store.fill()
    elif fault == "lost answers":
        store.lose_answers(1)
    else:
        store.down(silent=fault == "silent")
    await trio.sleep(30)
    store.heal()
    await trio.sleep(30)
    is_excused = fault != "full" and "not confirmed" in dropped(caplog)
    assert messages(cls) == [1] or (is_excused and not cls.rung)


@once
async def test_no_message_passes_timers_that_cannot_be_claimed(sim):
    cls = offers()
    await leave_timers(sim, cls)
    sim.store(STORE).fill()
    node = await sim.restart("a")
    with pytest.raises(RemoteFault, match="StoreFull"):
        await node.entity(cls, "k").call(cls.disarm, 1)
    sim.store(STORE).heal()
    await trio.sleep(40)
    assert messages(cls) == [1]


@pytest.mark.parametrize("base", [StatefulEntity[int], DurableEntity[int]])
@once
async def test_damaged_marks_are_removed_and_stop_no_entity(sim, base, caplog):
    cls = offers(base)
    values = [], {"a": 1}, [True, "1", []], [True, 1, [1]], [True, 1, [[nan, b"", 5]]]
    damaged = [b"", b"\xc1", b"\x93\xc3", b"\x81\x90\x01", b"\x91" * 5000]
    damaged += map(msgpack.packb, values)
    keys = [*map(str, range(len(damaged)))]
    await leave_timers(sim, cls, [*keys, "whole"])
    for key, value in zip(keys, damaged, strict=True):
        query = (
            "update ck_state set value = :value where key = :key and kind <> 'alarm'"
        )
        sim.store(STORE).execute(query, key=key, value=value)
    node = await sim.restart("a")
    for key in keys:
        await node.entity(cls, key).call(cls.disarm, 1)
    await trio.sleep(40)
    assert (keys_rung(cls), marks(sim)) == ({"whole": 1}, [])
    assert "damaged" in dropped(caplog)


@pytest.mark.parametrize("damage", ["none", "message", "mark"])
@once
async def test_a_stored_timer_of_a_secret_class_is_not_shown(sim, damage, caplog):
    class Vault(offers()):
        __clusterkit_secret__ = True

    caplog.set_level(logging.DEBUG)
    await leave_timers(sim, Vault, message="hunter2")
    where = "where kind = '_tickers:alarm'"
    [(value,)] = sim.store(STORE).execute(f"select value from ck_state {where}")
    if damage == "message":
        value = value.replace(b"\xa7hunter2", b"\xa9hunter2")
    elif damage == "mark":
        value += b"hunter2"
    sim.store(STORE).execute(f"update ck_state set value = :value {where}", value=value)
    node = await sim.restart("a")
    await trio.sleep(5)
    report = await request(node, "show", "alarm/k")
    assert len(report["timers"]) == (damage == "none") == (not dropped(caplog))
    assert "hunter2" not in f"{report} {caplog.text}"
