"""`reminders` in virtual time. The store's clock starts on 2023-11-14 at 22:13:20 UTC."""

import pytest
import trio

from clusterkit import Entity, Middleware, call
from clusterkit.composition.commands import reminders
from clusterkit.errors import Rejected
from clusterkit.testing import simulated
from tests.durable.inspection.listing import shown, start, typed

scenario = simulated(seeds=[0])


class Alarm(Entity):
    @call
    async def set(self, name, **timing):
        await self.remind(name, **timing)

    async def handle_reminder(self, reminder):
        if reminder.name == "bad":
            raise Rejected("not now")


class Guard(Middleware):
    def __init__(self):
        self.refuses = lambda actor: False

    def incoming(self, message):
        if self.refuses(message.actor) and message.role != "member":
            raise Rejected("not for tools")


async def entities_in(sim, line="reminders"):
    return [f"{r['kind']}/{r['key']}" for r in (await typed(sim, line))["reminders"]]


async def with_alarms(sim, *names, **options):
    """Start a, and a host b of these entities, each with a cron reminder."""
    await start(sim, "a", **options.pop("at_a", {}))
    kinds = {name.partition("/")[0]: Alarm for name in names}
    host = await start(sim, "b", entities=kinds, **options)
    for name in names:
        await host.call(name, "set", "daily", every="02:00")
    return host


@scenario
async def test_states_and_schedules_are_shown(sim):
    host = await with_alarms(sim, "trial/ann", "trial/bob")
    await host.call("trial/ann", "set", "renew", every=30 * 86_400)
    await host.call("trial/ann", "set", "bad", after=0.5)
    await host.call("trial/bob", "set", "bad", after=0.5, every="@daily")
    await trio.sleep(2)
    lines = (await shown(sim, "reminders --of trial/ann")).splitlines()
    assert (
        lines[0]
        == "ENTITY     NAME   STATE     DUE                   EVERY         FAILURES"
    )
    assert lines[1].startswith("trial/ann  bad    retrying  2023-11-14T22:13:")
    assert lines[2].endswith("waiting   2023-11-15T02:00:00Z  UTC 02:00:00         0")
    assert "Z  30 d " in lines[3]
    assert await entities_in(sim, "reminders --failed") == ["trial/ann", "trial/bob"]
    assert await shown(sim, "reminders --of trial/cy") == "no reminders"


@pytest.mark.parametrize(
    ("refuses", "left"),
    [
        (lambda actor: actor == "payments", []),
        (lambda actor: actor.startswith("payments/"), []),
        (lambda actor: actor == "payments/ann", ["payments/bob"]),
    ],
    ids=["kind", "slash", "key"],
)
@scenario
async def test_guards_hold_at_the_host_and_without_one(sim, refuses, left):
    at_a, at_b = Guard(), Guard()
    names = "payments/ann", "payments/bob", "trial/ann"
    await with_alarms(sim, *names, middleware=[at_b], at_a={"middleware": [at_a]})
    await trio.sleep(1)
    at_b.refuses = refuses
    assert await entities_in(sim) == [*left, "trial/ann"]
    assert "payments: left out: not for tools" in await shown(sim, "reminders")
    after = (await typed(sim, "reminders --limit 1"))["after"]
    assert await entities_in(sim, f"reminders --after {after}") == [*left, "trial/ann"]
    with pytest.raises(Rejected, match="not for tools"):
        await typed(sim, "reminders --of payments/ann")
    await sim.stop("b")
    at_a.refuses = refuses
    with pytest.raises(Rejected, match="not for tools"):
        await typed(sim, "reminders drop --force --of payments")
    at_a.refuses = lambda actor: False
    assert await entities_in(sim) == list(names)


@scenario
async def test_only_those_of_a_kind_that_is_gone_are_dropped(sim, caplog, monkeypatch):
    await with_alarms(sim, "trial/a", "trial/a b", "trial/c", "trial/d", "trials/a")
    with pytest.raises(Rejected, match="trial has a host, b"):
        await typed(sim, "reminders drop --of trial --force")
    await sim.stop("b")
    await trio.sleep(1)
    assert "  no host  " in await shown(sim, "reminders")
    for line, text in {
        "reminders drop --of trial": "b may be a host of trial, and does not answer",
        "reminders drop": "say which reminders to drop",
        "reminders drop --of trial --failed": "leave out --failed",
        "reminders --after trial": "names no page",
    }.items():
        with pytest.raises(Rejected, match=text):
            await typed(sim, line)
    assert await shown(sim, "reminders drop -f --of trial/a") == "1 reminder is dropped"

    monkeypatch.setattr(reminders, "STEP", 2)
    sim.store("app.db").latency(0.3)
    first = await typed(sim, "reminders drop -f --of trial", timeout=0.9)
    assert (first["dropped"], first["more"]) == (2, True)
    assert await shown(sim, "reminders drop -f --of trial") == "1 reminder is dropped"
    kinds = await sim.nodes["a"].store.database().read("select kind from ck_reminder")
    assert sorted(kinds) == [("trials",), ("trials/cron",)]
    logged = [r.fields for r in caplog.records if r.msg.startswith("reminders_dropped")]
    assert [(f["kind"], f["count"]) for f in logged] == [
        ("trial", n) for n in (1, 2, 1)
    ]
