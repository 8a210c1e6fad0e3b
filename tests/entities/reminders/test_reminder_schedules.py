"""Cron lines, schedules that `init` changes, and a store whose clock was wrong."""

from datetime import UTC, datetime, time, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo

import pytest
import pytz
import trio
from hypothesis import given, strategies as st

from clusterkit import Reminder
from clusterkit.entities.reminders.arguments import checked_timing
from clusterkit.entities.reminders.rows import rows_of, schedule_of
from clusterkit.entities.reminders.schedule import Schedule
from clusterkit.errors import ConfigError, Rejected
from tests.entities.reminders.alarms import LONG_AGO, World, logged, once
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import until

BERLIN = ZoneInfo("Europe/Berlin")
YEAR = 365 * 86_400


def set_store_time(world, moment):
    world.store.set_clock(moment.timestamp() - world.sim.wall())


@Promise("missed-reminders-coalesce")
@pytest.mark.parametrize(
    ("every", "zone", "cron"),
    [
        ("0 8 * * *", "Europe/Berlin", "0 8 * * *"),
        (" '08:00' ", BERLIN, "08:00:00"),
        (time(8, tzinfo=BERLIN), None, "08:00:00"),
    ],
)
@once
async def test_a_cron_reminder_follows_its_zone_and_counts_what_it_missed(
    sim, every, zone, cron
):
    world = await World(init=lambda a: a.remind("r", every=every, zone=zone)).start(sim)
    saturday = datetime(2130, 3, 25, 8, tzinfo=BERLIN)  # summer time begins on Sunday
    set_store_time(world, saturday - timedelta(seconds=3))
    await world.call("names")
    await trio.sleep(2.5)
    assert world.rung == []
    await trio.sleep(2)
    set_store_time(world, saturday + timedelta(days=4, minutes=1))
    await trio.sleep(2)
    listed = await (await sim.start("web", seeds=[sim.nodes["a"].address])).call(
        "alarm/k", "listed"
    )
    assert [*(rung.reminder for rung in world.rung), *listed] == [
        Reminder(
            "r", saturday + timedelta(days=days), missed, None, cron, "Europe/Berlin"
        )
        for days, missed in [(0, 0), (1, 3), (5, 0)]
    ]


@Promise("reminder-takes-effect")
async def test_cron_reminders_on_a_real_store(store_url):
    async def hook(alarm):
        if len(world.rung) == 1:
            await alarm.remind(
                name, every="0 0 2 1 *", zone=timezone(timedelta(hours=2))
            )
            raise Rejected("later")

    world, name = World(hook), '日本 "a"@b/{c},\'\\😀'
    entity = f"alarm/{name}"
    async with node_with(store_url, entities=world.kinds) as node:
        await node.call(entity, "set", name, at=LONG_AGO, every="@yearly")
        await until(lambda: len(world.rung) == 2)
        assert [rung.reminder.due for rung in world.rung] == [LONG_AGO] * 2
        [kept] = await node.call(entity, "listed")
        assert (kept.cron, kept.zone, kept.due.hour) == ("0 0 2 1 *", "+02:00", 22)
        for times in ({"every": "0 0 3 1 *"}, {"after": 500}, {"every": "@yearly"}, {}):
            await node.call(entity, "change", **times)
            found = [r for r in await node.call(entity, "listed") if r.name == "r"]
            assert [bool(r.cron) for r in found] == ["every" in times] * len(times)
        assert len(await node.store.database().read("select 1 from ck_reminder")) == 2


class Nameless(tzinfo):
    def utcoffset(self, _):
        return timedelta(0)


@pytest.mark.parametrize(
    ("times", "text"),
    [
        ((None, None, "mondays at 8"), "cron line"),
        ((None, None, "0 8 * * *", "Europe/Atlantis"), "is unknown"),
        ((None, None, "0 8 * * *", Nameless()), "no name"),
        ((None, None, 60, "UTC"), "zone needs"),
        ((None, 60, None, "UTC"), "zone needs"),
        ((None, None, "1," * 600 + "1 * * * *"), "characters"),
    ],
)
def test_bad_cron_lines_and_zones_are_refused(times, text):
    with pytest.raises(ConfigError, match=text):
        checked_timing(*times)


def test_a_moment_in_a_zone_of_pytz_is_what_its_clocks_show():
    at = datetime(2030, 7, 1, 2, tzinfo=pytz.timezone("Europe/Berlin"))
    right = at.replace(tzinfo=BERLIN)
    assert checked_timing(at, None, None) == checked_timing(right, None, None)


def schedules(then):
    times = st.integers(0, 2**55)
    crons = st.sampled_from(["", "UTC 0 8 * * *"])
    stamps = st.integers(-(2**55), 2**58 - 1)
    failures, has_mark = st.integers(0, 15), st.sampled_from([False])
    fields = times, times, stamps, failures, times, crons, then, has_mark, times
    return st.builds(Schedule, *fields, st.none() | st.tuples(times, crons))


@given(
    schedules(
        st.none()
        | schedules(st.none()).map(
            lambda s: s._replace(retry=s.due, cutoff=0, cancelled=None)
        )
    )
)
def test_a_schedule_is_read_as_it_was_written(kept):
    rows = rows_of("alarm", ("k", "r"), kept)
    assert {row.id for row in rows} == {("k", "r")}
    assert schedule_of("alarm", rows[::-1]) == kept


@pytest.mark.parametrize("is_overdue", [False, True])
@pytest.mark.parametrize(
    "times",
    [
        {"every": 5},
        {"at": LONG_AGO, "every": 5},
        {"every": "* * * * *"},
    ],
)
@once
async def test_a_schedule_that_init_changes_counts_from_now(sim, times, is_overdue):
    world = await World().start(sim)
    await world.call("set", every=3600)
    await sim.stop("a")
    world.store.set_clock(5400 * is_overdue)
    world.init = lambda alarm: alarm.remind("r", **times)
    await sim.restart("a")
    now = datetime.fromtimestamp(sim.wall() + 5400 * is_overdue, UTC)
    await world.call("names")
    await until(lambda: len(world.rung) == 1 + is_overdue, 62)
    assert [rung.reminder.missed for rung in world.rung] == [0] * (1 + is_overdue)
    assert world.rung[-1].reminder.due > now


@once
async def test_a_cron_line_that_init_changes_drops_the_old_next_time(sim):
    world = await World().start(sim)
    set_store_time(world, datetime(2130, 1, 1, tzinfo=UTC))
    await world.call("set", every="0 8 * * *")
    world.init = lambda alarm: alarm.remind("r", every="0 9 * * *")
    await trio.sleep(4)
    assert [r.due.hour for r in await world.call("listed")] == [9]


@Promise("reminder-takes-effect")
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("times", "hook"),
    [
        ({"every": 10}, None),
        ({"at": LONG_AGO, "every": 10}, None),
        ({"every": "* * * * *"}, None),
        ({"after": 10}, lambda alarm: alarm.remind("r", after=10)),
    ],
)
@once
async def test_reminders_go_on_after_the_clock_was_ahead(
    sim, caplog, times, hook, restarts
):
    world = await World(hook).start(sim)
    await world.call("set", **times)
    await world.call("set", "far", after=2 * YEAR, every=10)
    [far] = [r for r in await world.call("listed") if r.name == "far"]
    await trio.sleep(6)
    world.store.set_clock(YEAR)
    await trio.sleep(7)
    if restarts:
        await sim.stop("a")
    world.store.set_clock(0)
    world.rung.clear()
    if restarts:
        await sim.restart("a")
    await until(lambda: world.rung, 70)
    assert world.rung[0].reminder.missed == 0
    assert far in await world.call("listed")
    [line] = logged(caplog, "reminder_clock_went_back")
    assert (line["entity"], line["reminder"]) == ("alarm/k", "r")
    if "at" in times:
        assert world.rung[0].reminder.due.timestamp() % 10 == 0


@Promise("reminder-takes-effect")
@pytest.mark.parametrize("fails", [False, True])
@once
async def test_a_hook_that_began_while_the_clock_was_ahead_leaves_no_silence(
    sim, fails
):
    async def hook(_):
        world.hook = None
        if fails:
            raise Rejected("later")
        await trio.sleep(12)

    world = await World(hook).start(sim)
    await world.call("set", every=3)
    world.store.set_clock(YEAR)
    await until(lambda: world.rung)
    await trio.sleep(0.2)
    world.store.set_clock(0)
    await until(lambda: len(world.rung) == 2, 25)


@Promise("reminder-takes-effect")
@once
async def test_a_clock_that_is_behind_for_a_while_makes_no_reminder_early(sim):
    world = await World().start(sim)
    await world.call("set", after=3600)
    await trio.sleep(2)
    world.store.set_clock(-YEAR)
    for name in "before a poll", "after a poll":
        await world.call("set", name, after=3600)
        await trio.sleep(2)
    await trio.sleep(12)
    world.store.set_clock(0)
    await trio.sleep(12)
    assert world.rung == []


@Promise("reminder-takes-effect")
async def test_reminders_from_a_time_that_has_not_come_on_a_real_store(
    store_url, monkeypatch
):
    monkeypatch.setattr("clusterkit.entities.reminders.clock_watch.PAUSE", 0.05)
    world = World()
    async with node_with(store_url, entities=world.kinds) as node:
        ahead = int((datetime.now(UTC).timestamp() + YEAR) * 1e6)
        insert = "insert into ck_reminder values ('alarm', 'k', 'r', :t, 0, :stamp, :t)"
        await node.store.database().transact(
            lambda t: t.execute(insert, t=ahead, stamp=-16 * ahead)
        )
    async with node_with(store_url, entities=world.kinds):
        await until(lambda: world.rung)
