"""Reminders in virtual time with faults by seed, and on both real engines."""

from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from math import inf, nan
from random import Random
from unittest import mock

import pytest
import trio

from clusterkit import DurableEntity, Entity, Reminder, aio
from clusterkit.entities.failures import after_reminder
from clusterkit.entities.reminders.arguments import checked_name, checked_timing
from clusterkit.errors import BadArguments, ConfigError, NotSaved, RemoteFault
from clusterkit.testing import simulate
from tests.entities.reminders.alarms import LONG_AGO, STORE, Deaf, World, once, sleeping
from tests.marks import also_pooled
from tests.promises import Promise
from tests.store.nodes import node_with, together
from tests.waiting import until


def statements(store):
    seen = []
    store._connection.set_trace_callback(seen.append)
    return seen


@Promise("reminder-takes-effect")
@once
async def test_the_clock_of_the_store_starts_an_idle_entity_and_changes_are_saved(sim):
    sim.set_clock("a", 7200)
    world = await World().start(sim)
    at = datetime.fromtimestamp(int(sim.wall()) + 3600, UTC)
    await world.call("set", at=at)
    assert await world.call("listed") == (Reminder("r", at),)
    await trio.sleep(5)
    assert (world.rung, sim.nodes["a"].statistics().entities[0].active) == ([], 0)
    world.store.set_clock(3600)
    await world.all_handled(2)
    assert [rung.reminder for rung in world.rung] == [Reminder("r", at)]
    assert (await sim.nodes["a"].store.load("alarm", "k"))[1] == 1


@Promise("missed-reminders-coalesce")
@once
async def test_times_that_pass_while_all_nodes_are_down_are_told(sim):
    world = await World().start(sim)
    await world.call("set", every=timedelta(seconds=10))
    await sim.crash("a")
    await trio.sleep(55)
    await sim.restart("a")
    await trio.sleep(6)
    first, second = (rung.reminder for rung in world.rung)
    assert (first.missed, second.missed) == (4, 0)
    assert second.due - first.due == 5 * first.every


@Promise("reminder-takes-effect")
@once
async def test_a_delivery_does_nothing_just_before_the_time(sim):
    world = await World().start(sim)
    at = sim.wall() + 3
    await world.call("set", at=datetime.fromtimestamp(at, UTC))
    for late, times in (-0.02, 0), (0.001, 1):
        await trio.sleep(max(0, at + late - sim.wall()))
        await world.call("_remind", "r")
        assert len(world.rung) == times


@Promise("reminder-takes-effect")
@pytest.mark.parametrize("end", ["crash", "silent", "stop"])
def test_the_next_owner_repeats_a_hook_that_has_not_returned(sim_seed, end):
    async def main(sim):
        world = await World(sleeping(inf)).start(sim, "ab")
        await world.call("set", after=1)
        await trio.sleep(2)
        [first], world.hook = world.rung, None
        if end == "stop":
            await sim.stop(first.node)
        else:
            await sim.crash(first.node, silent=end == "silent")
        await world.all_handled(40)
        [_, second] = world.rung
        assert second.reminder == first.reminder
        assert second.node != first.node

    simulate(main, seed=sim_seed)


@Promise("reminder-takes-effect")
@once
async def test_a_host_that_never_had_an_entity_gets_the_reminders_of_a_dead_one(sim):
    world = await World().start(sim)
    await trio.sleep(1)
    await world.start(sim, "b")
    await trio.sleep(2)
    world.insert([("k", "r")], due=int((sim.wall() + 15) * 1e6))
    await sim.crash("b")
    await world.all_handled(20)
    assert [rung.node for rung in world.rung] == ["a"]


def test_each_time_is_delivered_or_told_through_faults_of_the_store(sim_seed):
    async def main(sim):
        world = await World().start(sim, "ab")
        at, every = datetime.fromtimestamp(int(sim.wall()), UTC), timedelta(seconds=3)
        for key in "uvwxyz":
            await world.call("set", key=key, at=at, every=every)
        world.store.lose_answers(0.3)
        world.store.fail_requests(0.2)
        await trio.sleep(sim.generator("outage").uniform(5, 8))
        world.store.down(silent=sim_seed % 2 == 1)
        await trio.sleep(12)
        world.store.up()
        world.store.fill()
        await trio.sleep(2)
        world.store.heal()
        await trio.sleep(12)
        for key in "uvwxyz":
            last = {r.reminder.due: r.reminder for r in world.rung if r.key == key}
            expected = at
            for due, reminder in last.items():
                assert due == expected
                expected += every * (1 + reminder.missed)
            assert abs(expected.timestamp() - sim.wall()) <= 3

    simulate(main, seed=sim_seed)


@Promise("reminder-takes-effect")
@once
async def test_an_outage_after_the_hook_repeats_it(sim):
    async def hook(alarm):
        alarm.count, world.hook = 0, None
        world.store.down()

    world = await World(hook).start(sim)
    await world.call("set", after=0)
    await trio.sleep(15)
    world.store.up()
    await world.all_handled()
    assert len(world.rung) == 2
    assert sim.nodes["a"].statistics().entities[0].crashed == 0


@Promise("reminder-takes-effect")
@Promise("failing-work-backs-off")
@once
async def test_a_failing_hook_is_repeated_with_growing_pauses(sim, caplog):
    async def hook(_):
        if len(world.rung) < 6:
            raise ValueError("not yet")

    world = await World(hook, lambda a: a.remind("r", at=LONG_AGO)).start(sim)
    await world.call("names")
    await world.all_handled()
    shares = [(b.time - a.time) / 2**n for n, (a, b) in enumerate(pairwise(world.rung))]
    assert len(shares) == 5
    assert all(0.5 <= share <= 1.1 for share in shares)
    assert (await sim.nodes["a"].store.load("alarm", "k"))[1] == 1
    assert "reminder_failed" in caplog.text


@Promise("reminder-takes-effect")
@pytest.mark.trio_only("slow, and about the host")
@once
async def test_hooks_that_hang_do_not_hold_up_others(sim):
    world = await World(sleeping(inf)).start(sim)
    world.insert(("many", n) for n in range(5000))
    world.insert((n, "r") for n in range(500))
    await world.call("set", after=0)
    await until(lambda: any(rung.key == "k" for rung in world.rung), 5)


@once
async def test_a_hook_that_outlasts_lease_and_call_runs_once(sim):
    world = await World(sleeping(45)).start(sim)
    await world.call("set", after=0)
    await world.all_handled()
    await trio.sleep(3)
    assert len(world.rung) == 1


@Promise("reminder-takes-effect")
@once
async def test_a_hook_sets_its_reminder_anew_and_cancels_it(sim):
    async def hook(alarm):
        steps = [{"at": LONG_AGO}, {"after": 3, "every": 1}, {"every": 1}, {}]
        await alarm.change(**steps[alarm.count - 1])

    world = await World(hook).start(sim)
    await world.call("set", at=LONG_AGO)
    await world.all_handled()
    assert [round(b.time - a.time) for a, b in pairwise(world.rung)] == [0, 3, 1]


@pytest.mark.parametrize("times", [{}, {"after": 5}])
@once
async def test_a_reminder_in_the_mailbox_can_be_cancelled_or_moved(sim, times):
    world = await World().start(sim)
    await world.call("set", after=1)
    await world.call("change", pause=3, **times)
    await trio.sleep(4)
    assert world.rung == []
    await world.all_handled(2)
    assert len(world.rung) == len(times)


@Promise("reminder-takes-effect")
@pytest.mark.parametrize(
    "times",
    [
        lambda _: {"every": 5},
        lambda _: {"after": 5, "every": 5},
        lambda now: {"at": datetime.fromtimestamp(now + 5, UTC), "every": 5},
        lambda now: {"every": 5 + now % 1 / 10},
    ],
)
@once
async def test_init_does_not_push_a_reminder_away(sim, times):
    world = await World(init=lambda a: a.remind("r", **times(sim.wall()))).start(sim)
    await world.call("names")
    await trio.sleep(17)
    assert len(world.rung) == 3
    assert sim.nodes["a"].statistics().entities[0].started == 4


@pytest.mark.trio_only("uses the entity from a task of trio")
@once
async def test_a_fenced_entity_changes_no_reminder_and_handles_none(sim):
    refused = []

    async def hook(alarm):
        world.hook = None
        await alarm.node.store.save("alarm", "k", 0, 10)
        with suppress(NotSaved):
            await alarm.save()
        refused.extend(await together(alarm.change(), alarm.change(after=999)))
        refused.append(alarm)

    world = await World(hook).start(sim)
    await world.call("set", after=0)
    await world.all_handled(5)
    with pytest.raises(NotSaved, match="has ended"):
        await refused.pop().remind("r", after=1)
    assert list(map(type, refused)) == [NotSaved, NotSaved]
    assert (await sim.nodes["a"].store.load("alarm", "k"))[1] == 11


@once
async def test_thousands_that_are_due_at_once_take_few_statements(sim):
    world = await World().start(sim, "abc")
    await trio.sleep(2)
    world.insert((n, "r") for n in range(2000))
    seen = statements(world.store)
    await world.all_handled(5)
    assert sorted(int(rung.key) for rung in world.rung) == list(range(2000))
    kinds = [node.statistics().entities[0] for node in sim.nodes.values()]
    assert sum(kind.handled for kind in kinds) == 2000
    assert sum("ck_reminder" in text for text in seen) < 300


@once
async def test_reminders_that_are_not_due_are_never_read(sim):
    world = await World().start(sim)
    world.insert(((n, "r") for n in range(5000)), due=2**60)
    steps = []
    world.store._connection.set_progress_handler(lambda: steps.append(1), 1)
    await world.call("set", after=1)
    await trio.sleep(3)
    assert (len(world.rung), await world.call("names")) == (1, [])
    assert len(steps) < 5000


@once
async def test_reminders_need_the_hook_and_a_store(sim):
    a = await sim.start("a", entities={"deaf": Deaf}, store=STORE)
    b = await sim.start("b", entities=World().kinds)
    seen = statements(sim.store(STORE))
    with pytest.raises(RemoteFault, match=r"ConfigError.*handle_reminder"):
        await a.call("deaf/k", "set", after=1)
    with pytest.raises(RemoteFault, match=r"ConfigError.*has no store"):
        await b.call("alarm/k", "set", after=1)
    with pytest.raises(BadArguments):
        await b.call("alarm/k", "_remind", 5)
    await trio.sleep(5)
    assert [each for each in seen if "'_host'" not in each] == []


@pytest.mark.parametrize(
    ("times", "text"),
    [
        ((None, None, None), "needs a time"),
        ((LONG_AGO, 1, None), "not both"),
        ((LONG_AGO.replace(tzinfo=None), None, None), "tzinfo=UTC"),
        ((LONG_AGO.replace(year=9999), None, None), "1000 years"),
        ((60, None, None), "use after="),
        *(((None, bad, None), "after must") for bad in (-1, nan, inf, True, "1")),
        *(((None, 1, bad), "every must") for bad in (0, timedelta.max)),
    ],
)
def test_bad_times_are_refused(times, text):
    with pytest.raises(ConfigError, match=text):
        checked_timing(*times)


@pytest.mark.parametrize("name", ["", "a\0", "é" * 65, "\ud800", 5])
def test_bad_names_are_refused(name):
    with pytest.raises(ConfigError, match="name of a reminder"):
        checked_name(name)


def test_pauses_and_the_count_of_failures_are_bounded():
    count = 0
    for _ in range(40):
        count, pause = after_reminder(count, Random(0))
    assert count == 10
    assert 150 <= pause <= 300


@Promise("reminder-takes-effect")
@Promise("missed-reminders-coalesce")
@also_pooled
async def test_reminders_outlive_their_node_on_a_real_store(store_url):
    world, keys = World(), ["007", "NULL", '日本 "a"@b/{c},\'\\😀']
    async with node_with(store_url, entities=world.kinds) as node:
        for key in keys:
            await node.call(f"alarm/{key}", "set", key, after=7200)
            await node.call(f"alarm/{key}", "set", every=3000)
            assert await node.call(f"alarm/{key}", "names") == ["r", key]
    async with node_with(store_url, "b", entities=world.kinds) as node:
        earlier = "update ck_reminder set due = due - :us, retry = retry - :us"
        await node.store.database().transact(
            lambda t: t.execute(earlier, us=7200 * 10**6)
        )
        await node.call("alarm/now", "set", after=0)
        await until(lambda: len(world.rung) == 7)
        for key in keys:
            got = [r.reminder for r in world.rung if r.key == key]
            assert [(r.name, r.missed) for r in got] == [("r", 1), (key, 0)]
            assert await node.call(f"alarm/{key}", "names") == ["r"]
            await node.call(f"alarm/{key}", "change")
            assert await node.call(f"alarm/{key}", "names") == []


@once
async def test_remind_does_nothing_unless_it_is_awaited(sim):
    async def init(alarm):
        plans = [alarm.remind(name, after=60) for name in ("thank", "dun")]
        await plans[0]
        plans[1].close()

    world = await World(init=init).start(sim)
    assert await world.call("names") == ["thank"]


@pytest.mark.parametrize("cls", [Entity, DurableEntity, aio.Entity, aio.DurableEntity])
async def test_a_mock_of_remind_can_be_awaited(cls):
    with mock.patch.object(cls, "remind") as remind:
        await remind("dun", after=60)
    remind.assert_awaited_once()
