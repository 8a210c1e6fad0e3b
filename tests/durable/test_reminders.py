"""What a turn does to the reminders of a durable entity is committed or undone with it."""

from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
import trio

from clusterkit import DurableEntity, call
from clusterkit.errors import ConfigError, Rejected, RemoteFault
from clusterkit.testing import simulated
from tests.durable.shared_commits import in_one_commit
from tests.promises import Promise
from tests.store.nodes import node_with, together
from tests.waiting import TIMEOUT, until

once = simulated(seeds=[0])
STORE = "app.db"
DAILY = {"every": "0 8 * * *", "zone": "Europe/Berlin"}


@dataclass
class Rung:
    names: list = field(default_factory=list)


class Script:
    """The steps of `init` and of each run of the hook, and what the hook has seen."""

    def __init__(self, init=(), hooks=()):
        self.init, self.hooks, self.runs = init, list(hooks), []
        script = self

        class Alarm(DurableEntity[Rung], kind="alarm"):
            async def init(self):
                await self.follow(script.init)

            async def handle_reminder(self, reminder):
                script.runs.append((reminder, self.message_id))
                self.state.names.append(reminder.name)
                await self.follow(script.hooks.pop(0) if script.hooks else ())

            @call
            async def do(self, *steps):
                return await self.follow(steps)

            @call
            def rung(self):
                return self.state.names

            async def follow(self, steps):
                """A step is a word, or a name with the times to set or None to cancel."""
                listed = None
                for step in steps:
                    match step:
                        case "reject":
                            raise Rejected("no")
                        case "crash":
                            raise ValueError(step)
                        case "delete":
                            self.delete()
                        case "exit":
                            self.exit()
                        case "list":
                            found = await self.list_reminders()
                            listed = {one.name: one.due for one in found}
                        case name, None:
                            await self.cancel_reminder(name)
                        case name, times:
                            await self.remind(name, **times)
                return listed

        self.Alarm = Alarm

    async def start(self, sim):
        self.store = sim.store(STORE)
        return self.at(await sim.start("h", entities=[self.Alarm], store=STORE))

    def at(self, node):
        self.node, self.ref = node, node.entity(self.Alarm, "a")
        return self

    async def do(self, *steps):
        return await self.ref.call(self.Alarm.do, *steps)

    async def rung(self):
        return await self.ref.call(self.Alarm.rung)

    def rows(self):
        return self.store.execute("select * from ck_reminder order by 1, 2, 3")

    def now(self):
        [(now,)] = self.store.execute("select wall_clock()")
        return datetime.fromtimestamp(now / 1e6, UTC)


@Promise("reminder-takes-effect")
@once
async def test_a_reminder_is_on_time_and_never_early(sim):
    alarm = await Script().start(sim)
    alarm.store.latency(0.01)
    await trio.sleep(3)
    earliest = alarm.now() + timedelta(seconds=0.2)
    await alarm.do(("a", {"after": 0.2}))
    await trio.sleep(0.4)  # the scheduler does not wait for its next look
    [(reminder, _)] = alarm.runs
    assert earliest <= reminder.due
    assert (await alarm.rung(), alarm.rows()) == (["a"], [])


@Promise("reminder-takes-effect")
@once
async def test_a_delivery_does_nothing_just_before_the_time_or_again_after_it(sim):
    alarm = await Script().start(sim)
    at = alarm.now() + timedelta(seconds=3)
    await alarm.do(("a", {"at": at}))
    for late, rung in (-0.02, []), (0.001, ["a"]), (0.1, ["a"]):
        await trio.sleep(max(0, (at - alarm.now()).total_seconds() + late))
        await alarm.node.call("alarm/a", "_remind", "a")
        assert await alarm.rung() == rung


@Promise("reminder-takes-effect")
@once
async def test_a_crash_around_the_commit_neither_loses_nor_doubles_a_reminder(sim):
    alarm = await Script().start(sim)
    alarm.store.latency(0.1)
    for n in range(12):
        await alarm.do((f"a{n}", {"after": 0.5}))
        await until(lambda n=n: alarm.runs and alarm.runs[-1][0].name == f"a{n}")
        await trio.sleep(max(0, n - 6) * 0.05)
        await sim.crash("h")
        alarm.at(await sim.restart("h"))
        await sim.skip(30)
    assert await alarm.rung() == [f"a{n}" for n in range(12)]
    assert 12 < len(alarm.runs) < 24  # some crashes came before the commit, some after


@Promise("missed-reminders-coalesce")
@pytest.mark.parametrize(("late", "missed"), [(179.5, 2), (180, 3)])
@pytest.mark.parametrize("every", [60, "* * * * *"])
@once
async def test_missed_periods_arrive_as_one(sim, every, late, missed):
    alarm = await Script().start(sim)
    at = alarm.now().replace(second=0, microsecond=0)
    await trio.sleep(late % 60 + 60 - (alarm.now() - at).total_seconds())
    at -= timedelta(minutes=late // 60 - 1)
    await alarm.do(("a", {"at": at, "every": every}))
    await trio.sleep(3)
    arrived = [(one.due - at, one.missed) for one, _ in alarm.runs]
    following = [(timedelta(minutes=3), 0)] * (missed == 2)
    assert arrived == [(timedelta(0), missed), *following]


@Promise("failed-call-changes-nothing")
@pytest.mark.parametrize("end", ["reject", "crash"])
@once
async def test_an_undone_turn_leaves_the_reminders_alone(sim, end):
    alarm = await Script().start(sim)
    await alarm.do(("a", {"after": 60}), ("b", DAILY))
    before = alarm.rows()
    for steps in ([("a", None), ("b", {"after": 1}), ("c", DAILY)], ["delete"]):
        with pytest.raises((Rejected, RemoteFault)):
            await alarm.do(*steps, end)
    assert alarm.rows() == before


@once
async def test_a_turn_lists_its_own_changes_and_those_of_turns_at_the_gate(sim):
    alarm = await Script().start(sim)
    await alarm.do(("a", {"after": 60}), ("b", {"after": 50}))
    alarm.store.latency(0.1, spread=1)
    for n in range(8):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(alarm.do, ("c", {"after": 500}), (f"d{n - 1}", None))
            await trio.sleep(0.01)
            found = await alarm.do(("a", None), (f"d{n}", {"after": 400}), "list")
        assert list(found) == ["b", f"d{n}", "c"]
    assert list(await alarm.do("delete", ("e", DAILY), "list")) == ["e"]
    assert list(await alarm.do("list")) == ["e"]


@Promise("answer-means-committed")
@once
async def test_the_last_turn_of_a_shared_commit_decides(sim):
    alarm = await Script().start(sim)
    await alarm.do(("old", DAILY))
    alarm.store.latency(0.5)
    async with trio.open_nursery() as nursery:
        for steps in (
            [("x", {"after": 99})],
            [("a", {"after": 50}), ("b", {"after": 50})],
            ["delete", ("b", {"after": 60}), ("c", {"after": 70})],
            [("c", None), ("d", {"after": 40})],
        ):
            nursery.start_soon(alarm.do, *steps)
            await trio.sleep(0.01)
    assert [row[2] for row in alarm.rows()] == ["b", "d"]


@Promise("reminder-takes-effect")
async def test_a_reminder_follows_its_last_change_in_a_shared_commit(store_url):
    alarm, now, later = Script(), {"after": 0}, {"after": 1200}
    first = {"cancelled": now, "put off": now, "set again": None, "advanced": later}
    last = {"cancelled": None, "put off": later, "set again": now, "advanced": now}
    async with node_with(store_url, entities=[alarm.Alarm]) as node:
        await in_one_commit(
            partial(alarm.at(node).do, *first.items()),
            partial(alarm.do, *last.items()),
            behind=partial(alarm.do, ("set again", later)),
        )
        await until(lambda: len(alarm.runs) >= 2, TIMEOUT)
        assert sorted(await alarm.rung()) == ["advanced", "set again"]
        assert list(await alarm.do("list")) == ["put off"]


@Promise("reminder-takes-effect")
@pytest.mark.parametrize("times", [{"every": 60}, DAILY])
@once
async def test_a_period_alone_does_not_restart_its_reminder(sim, times):
    alarm = await Script().start(sim)
    first = await alarm.do(("a", times), "list")
    before = alarm.rows(), alarm.store.execute("select version from ck_state")
    await trio.sleep(5)
    assert await alarm.do(("a", times), "list") == first
    assert (alarm.rows(), alarm.store.execute("select version from ck_state")) == before
    assert await alarm.do(("a", {"every": 30}), "list") != first
    assert len(alarm.rows()) == 1


@Promise("reminder-takes-effect")
@once
async def test_init_does_not_put_off_its_reminder(sim):
    alarm = await Script(init=[("a", {"after": 10, "every": 10})]).start(sim)
    for _ in range(8):
        await alarm.do("exit")
        await trio.sleep(3)
    assert await alarm.rung() == ["a", "a"]


@Promise("message-id-is-stable")
@Promise("reminder-takes-effect")
@once
async def test_a_hook_that_fails_is_undone_and_runs_again_with_the_same_id(sim):
    hooks = [[("a", None), "reject"], [("a", {"after": 500}), "crash"], []]
    alarm = await Script(hooks=hooks).start(sim)
    await alarm.do(("a", {"after": 1, "every": 20}))
    await trio.sleep(25)
    ids = [message_id for _, message_id in alarm.runs]
    assert (len(ids), len(set(ids[:3])), len(set(ids))) == (4, 1, 2)
    assert await alarm.rung() == ["a", "a"]


@Promise("reminder-takes-effect")
@pytest.mark.parametrize(
    ("hook", "rung", "left"),
    [
        ([("a", None)], 1, 0),
        (["delete"], 0, 0),
        ([("a", {"after": 2})], 2, 0),
        ([("a", {"every": 4})], 3, 1),
        ([("a", None), ("a", {"every": 6})], 2, 1),
        ([("a", {"every": "0 0 29 2 *"})], 1, 2),
    ],
)
@once
async def test_a_hook_decides_what_follows_it(sim, hook, rung, left):
    alarm = await Script(hooks=[hook]).start(sim)
    await alarm.do(("a", {"after": 1, "every": 4}))
    await trio.sleep(10)
    assert (len(await alarm.rung()), len(alarm.rows())) == (rung, left)


@Promise("reminder-takes-effect")
@once
async def test_a_cron_line_goes_on_to_its_next_time(sim):
    alarm = await Script().start(sim)
    await alarm.do(("a", {"every": "* * * * *"}))
    await sim.skip(122)
    first, second, *_ = (reminder.due for reminder, _ in alarm.runs)
    assert (second - first, first.second) == (timedelta(minutes=1), 0)


@Promise("reminder-takes-effect")
@once
async def test_a_second_delivery_waits_for_the_commit_of_the_first(sim):
    alarm = await Script().start(sim)
    alarm.store.latency(0.1, spread=1)
    for n in range(6):
        await alarm.do((f"a{n}", {"after": 0}))
        await together(*(alarm.node.call("alarm/a", "_remind", f"a{n}") for _ in "123"))
    assert await alarm.rung() == [f"a{n}" for n in range(6)]


@Promise("reminder-takes-effect")
@once
async def test_an_outage_during_a_read_of_reminders_is_a_pause(sim):
    alarm = await Script().start(sim)
    await alarm.rung()
    alarm.store.down()

    async def heal():
        await trio.sleep(12)
        alarm.store.up()

    found, _ = await together(alarm.do(("a", DAILY), "list"), heal())
    assert list(found) == ["a"]


@once
async def test_bad_arguments_are_refused_as_for_any_entity(sim):
    class Mute(DurableEntity[Rung], kind="mute"):
        @call
        async def ring(self):
            with pytest.raises(ConfigError, match="needs the method handle_reminder"):
                await self.remind("a", after=1)
            self.delete()

    alarm = Script()
    node = await sim.start("h", entities=[alarm.Alarm, Mute], store=STORE)
    await node.entity(Mute, "a").call(Mute.ring)
    for step, text in [(("", None), "name of a reminder"), (("a", {}), "needs a time")]:
        with pytest.raises(RemoteFault, match=text):
            await alarm.at(node).do(step)


@Promise("reminder-takes-effect")
@pytest.mark.parametrize("engine", ["sqlite", "postgres", "pgbouncer"])
async def test_reminders_are_set_handled_and_deleted(engine, request):
    alarm = Script()
    url = request.getfixturevalue(f"{engine}_url")
    async with node_with(url, entities=[alarm.Alarm]) as node:
        other = node.entity(alarm.Alarm, "ab")
        await other.call(alarm.Alarm.do, ("b", DAILY))
        await alarm.at(node).do(("a", {"after": 0}), ("b", DAILY), ("c", DAILY))
        await until(lambda: alarm.runs)
        await alarm.do(("c", {"after": 2 * 86_400}))
        assert (await alarm.rung(), list(await alarm.do("list"))) == (["a"], ["b", "c"])
        await alarm.do("delete")
        left = await node.store.database().read("select count(*) from ck_reminder")
        assert (await alarm.do("list"), left) == ({}, [(2,)])


@Promise("reminder-takes-effect")
@Promise("missed-reminders-coalesce")
async def test_each_store_delivers_what_is_due_once(store_url):
    alarm, hour = Script(hooks=[["reject"]]), timedelta(hours=1)
    async with node_with(store_url, entities=[alarm.Alarm]) as node:
        at = datetime.now(UTC) - 3.5 * hour
        await alarm.at(node).do(
            ("hourly", {"at": at, "every": hour}), ("later", {"after": 1200})
        )
        await until(lambda: len(alarm.runs) >= 2, TIMEOUT)
        for name in "hourly", "later":
            await node.call("alarm/a", "_remind", name)
        assert [(one.due, one.missed) for one, _ in alarm.runs] == [(at, 3)] * 2
        assert await alarm.rung() == ["hourly"]
        left = await alarm.do("list")
        assert (list(left), left["hourly"]) == (["later", "hourly"], at + 4 * hour)
