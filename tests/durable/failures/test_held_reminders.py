"""A reminder that kills its hosts is held, and is never silent."""

import logging

import pytest
import trio

from clusterkit import DurableEntity, Entity, Middleware, call
from clusterkit.entities import failures
from clusterkit.entities.reminders import held
from clusterkit.entities.reminders.scheduler import ReminderScheduler, is_loss
from clusterkit.errors import (
    ClusterError,
    NotSaved,
    Rejected,
    RemoteFault,
    Stale,
    StoreDown,
    StoreError,
)
from clusterkit.metrics import Metrics
from clusterkit.runtime.faults import caused_by, from_fault, to_fault
from clusterkit.testing import simulated
from tests.durable.failures.releases import DAY, HOUR, Release
from tests.durable.inspection.listing import DB, shown, typed
from tests.entities.reminders.alarms import logged
from tests.operation.metrics.samples import total
from tests.promises import Promise

once = simulated(seeds=[0])
DEATHS = failures.LAST_REMINDER_TRY + 1


class Clocks(Release):
    """Hosts of an entity whose reminder kills them, or raises `error`."""

    def __init__(self, sim, base=DurableEntity[int], error=None):
        super().__init__(sim)
        self.rung, self.metrics, clocks = 0, {}, self

        class Clock(base, kind="clock"):
            @call
            async def set(self, **timing):
                await self.remind("r", **timing)

            async def handle_reminder(self, _):
                if error and clocks.is_bad:
                    raise error
                await clocks.kill()
                clocks.rung += 1

        self.cls = Clock

    async def start(self, name="a", *middleware):
        self.metrics[name] = Metrics()
        middleware = [self.metrics[name], *middleware]
        seeds = [node.address for node in self.sim.nodes.values()]
        node = await self.sim.start(
            name, entities=[self.cls], store=DB, seeds=seeds, middleware=middleware
        )
        await self.sim.converged()
        return node

    async def set(self, key="k", **timing):
        await self.node.entity(self.cls, key).call(self.cls.set, after=1, **timing)

    async def listed(self):
        return (await typed(self.sim, "reminders"))["reminders"]

    def store(self, count):
        """Write a reminder that is due, with a count of failures."""
        row = "'clock', 'k', 'r', :now, 0, :count, :now"
        now = int(self.sim.wall() * 1e6)
        self.sim.store(DB).execute(
            f"insert into ck_reminder values ({row})", now=now, count=count
        )

    def gauge(self, name="a"):
        return total(self.metrics[name], "reminders_held", kind="clock")


@Promise("host-killing-work-held")
@pytest.mark.parametrize(
    ("base", "timing"), [(DurableEntity[int], {}), (Entity, {"every": "@yearly"})]
)
@once
async def test_it_is_held_loudly_until_a_command(sim, caplog, base, timing):
    clocks = Clocks(sim, base)
    await clocks.start()
    await clocks.set("a b", **timing)
    while not logged(caplog, "reminder_held"):
        await clocks.live(200, awake=12)
    await sim.restart("a")
    await trio.sleep(10)
    assert (clocks.kills, clocks.gauge()) == (DEATHS, 1)
    assert [row["state"] for row in await clocks.listed()] == ["held"]
    assert not logged(caplog, "reminder_clock_went_back")
    [line] = [r for r in caplog.records if getattr(r, "event", "") == "reminder_held"]
    assert (line.levelno, line.fields["error"][:8]) == (logging.ERROR, "HostDied")
    command = line.fields["remedy"].removeprefix("cluster-cli ")
    assert f"`{command}` resumes it" in await shown(sim, "reminders")
    clocks.is_bad = False
    assert await shown(sim, command) == "1 reminder is tried again"
    await trio.sleep(10)
    assert (clocks.rung, clocks.gauge()) == (1, 0)


@Promise("host-killing-work-held")
@once
async def test_single_tries_grow_rare_and_end_with_an_operator(sim):
    clocks = Clocks(sim)
    await clocks.start()
    clocks.store(failures.LAST_REMINDER_TRY)
    await clocks.live(90 * DAY)
    assert 4 <= clocks.kills <= 9
    assert [(r["state"], r["next_try"]) for r in await clocks.listed()] == [
        ("held", None)
    ]


@Promise("host-killing-work-held")
@once
async def test_a_host_that_only_calls_the_owner_counts_its_death(sim, monkeypatch):
    def may_claim(scheduler):
        return scheduler._runtime.name == "b"

    monkeypatch.setattr(ReminderScheduler, "_may_claim", may_claim)
    clocks = Clocks(sim)
    await clocks.start()
    node = await clocks.start("b")
    await trio.sleep(2)
    [key, *_] = [
        k for k in map(str, range(50)) if node.owner(k, kind="clock").id == "a"
    ]
    clocks.store(failures.MAX_ERRORS + 1)
    sim.store(DB).execute("update ck_reminder set key = :key", key=key)
    while not clocks._is_dead:
        await trio.sleep(0.1)
    await sim.crash("a")
    await trio.sleep(60)
    [row] = (await typed(sim, "reminders", at="b"))["reminders"]
    assert row["failures"] == failures.MAX_ERRORS + 2


@once
async def test_another_host_reports_it_when_its_holder_has_left(sim, monkeypatch):
    monkeypatch.setattr(held, "SEARCH_PAUSE", 30)
    clocks = Clocks(sim)
    await clocks.start()
    await clocks.start("b")
    await trio.sleep(45)
    clocks.store(failures.LAST_REMINDER_TRY)
    await trio.sleep(3)
    other, holder = sorted("ab", key=clocks.gauge)
    assert (clocks.gauge(other), clocks.gauge(holder)) == (0, 1)
    await sim.stop(holder)
    await trio.sleep(45)
    assert clocks.gauge(other) == 1


@once
async def test_errors_hold_none_not_even_after_those_of_an_earlier_release(sim):
    clocks = Clocks(sim, error=Rejected("not now"))
    await clocks.start()
    clocks.store(15)
    await clocks.live(HOUR)
    [row] = await clocks.listed()
    assert (row["state"], row["failures"]) == ("retrying", failures.MAX_ERRORS)
    assert clocks.gauge() == 0


@once
async def test_a_retry_needs_a_known_kind_and_passes_middleware(sim):
    class Guard(Middleware):
        def incoming(self, message):
            if (
                message.event == "inspect:retry_reminders"
                and message.actor == "clock/k"
            ):
                raise Rejected("not this one")

    clocks = Clocks(sim, error=Rejected("not now"))
    await clocks.start("a", Guard())
    await clocks.set()
    await trio.sleep(3)
    for words, refusal in (
        ("", "say which"),
        ("--of clok", "clok"),
        ("--of clock", "not this one"),
    ):
        with pytest.raises(ClusterError, match=refusal):
            await typed(sim, f"reminders retry {words}")
    assert (await typed(sim, "reminders retry --of clock/other"))["retried"] == 0


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (caused_by(Stale("x"), NotSaved), True),
        (caused_by(StoreDown("x", "unknown"), Rejected), True),
        (RemoteFault("StoreDown", "x"), True),
        (caused_by(StoreError("x"), NotSaved), False),
        (Rejected("Stale: bread"), False),
    ],
)
def test_the_class_of_a_cause_tells_an_outage_and_no_text_does(error, expected):
    assert is_loss(error) == expected
    if isinstance(error, NotSaved):
        assert is_loss(from_fault(*to_fault(error), {})) == expected
