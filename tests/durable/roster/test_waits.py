"""A host that waits for another still serves, and leaves no work to nobody."""

import pytest
import trio

from clusterkit import DurableEntity, TaskRun, call, saga
from tests.durable.roster.apps import (
    STORE,
    WRONG_COOKIE,
    Exports,
    Trials,
    copy_rows,
    once,
    start_ring,
)
from tests.promises import Promise
from tests.waiting import eventually

KEYS = range(6)

LOOPBACK = {"advertise": "127.0.0.1"}


# The end of a wait.


@Promise("wait-ends")
@pytest.mark.parametrize(
    ("end", "seconds"), [("stop", 2), ("kill", 2), ("power cut", 8)]
)
@once
async def test_a_waiting_host_takes_over_when_the_other_ends(sim, end, seconds):
    app = Exports(attempts=5)
    keys = await app.begin(await sim.start("a", **app.options))
    await sim.start("b", cookie=WRONG_COOKIE, **app.options)
    await trio.sleep(20)
    assert not app.restarted()
    await (sim.stop("a") if end == "stop" else sim.crash("a", silent=end != "kill"))
    await eventually(lambda: app.restarted() == {*keys}, seconds)


@Promise("wait-ends")
@once
async def test_the_smaller_side_takes_over_when_the_larger_one_dies(sim):
    app = Exports(attempts=5)
    a, *_ = await start_ring(sim, "abc", **app.options)
    hosts = await app.begin(a)
    sim.partition(["c"])
    await trio.sleep(10)
    for name in "ab":
        await sim.crash(name, silent=True)
    app.starts.clear()
    lost = {(key, "c") for key, host in hosts.items() if host != "c"}
    await eventually(lambda: lost <= {*app.starts}, 8)


@once
async def test_a_lone_host_that_was_killed_resumes_at_once_under_another_name(sim):
    app = Exports(attempts=5)
    keys = await app.begin(await sim.start("shop-1", host="machine", **app.options))
    await sim.crash("machine")
    await sim.start("shop-2", host="machine", port=7023, **app.options)
    await eventually(lambda: app.restarted() == {*keys}, 1)


# Deploys, strays and broken stores.


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ({"name": "one"} | LOOPBACK, {"name": "two"} | LOOPBACK),
        ({"name": "shop"}, {"name": "shop"}),
        ({"name": "one", "ring": "blue"}, {"name": "two", "ring": "green"}),
    ],
    ids=["loopback", "one name", "two rings"],
)
@once
async def test_a_deploy_goes_on_although_its_hosts_can_never_meet(sim, old, new):
    app = Exports(attempts=5)
    await app.begin(await sim.start(host="old", **old, **app.options), 1)
    node = await sim.start(host="new", **new, **app.options)
    for _ in range(15):
        await app.assert_serves(node)
        await trio.sleep(1)
    assert not app.restarted()
    await sim.stop("old")
    await eventually(app.restarted, 3)


@pytest.mark.parametrize("event", ["restart", "outage", "freeze"])
@once
async def test_the_right_host_serves_beside_one_with_a_wrong_cookie(sim, event):
    app = Exports()
    a = await sim.start("a", **app.options)
    seeds = [a.address]
    if event == "freeze":
        sim.pause("a")
    await sim.start("b", seeds=seeds, cookie=WRONG_COOKIE, **app.options)
    await trio.sleep(10)
    if event == "restart":
        await sim.stop("a")
        await trio.sleep(3)
        a = await sim.restart("a")
    elif event == "outage":
        sim.store(STORE).down("a")
        await trio.sleep(10)
        sim.store(STORE).up()
    else:
        sim.resume("a")
    await trio.sleep(3)
    await app.assert_serves(a, within=2)


@once
async def test_a_rollback_of_the_cookie_that_waits_for_readiness_ends(sim):
    app = Exports()
    a, b = await start_ring(sim, "ab", cookie=WRONG_COOKIE, **app.options)
    for name, seed in ("a", b.address), ("b", a.address):
        await sim.stop(name)
        node = await sim.start(name, seeds=[seed], **app.options)
        await eventually(lambda node=node: node.is_ready, 125)
        await app.assert_serves(node, within=5)


@pytest.mark.parametrize("end", ["crash", "stop"])
@once
async def test_a_host_that_starts_on_a_full_store_answers_reads(sim, end):
    app = Exports()
    old = await sim.start("shop-1", host="machine", **app.options)
    await app.outcomes(old, await app.begin(old, 1))
    sim.store(STORE).fill()
    await getattr(sim, end)("machine")
    new = await sim.start("shop-2", host="machine", port=7023, **app.options)
    for _ in range(3):
        await trio.sleep(10)
        with trio.fail_after(5):
            assert await app.status(new, "0") == "done"
        assert new.is_ready


@once
async def test_a_host_serves_when_a_failover_brings_back_the_row_of_its_predecessor(
    sim,
):
    app, store = Exports(), sim.store(STORE)
    await app.status(await sim.start("shop-1", **app.options))
    rows = store.execute("select * from ck_state")
    await sim.stop("shop-1")
    new = await sim.start("shop-2", **app.options)
    await trio.sleep(3)
    copy_rows(rows, store)
    for _ in range(12):
        await trio.sleep(1)
        await app.assert_serves(new)


# Reminders that only the waiting host can deliver.


@once
async def test_a_called_host_delivers_reminders_beside_one_that_it_cannot_meet(sim):
    app = Trials(mailer="new")
    await sim.start("shop", host="old", **app.options)
    await app.begin(await sim.start("shop", host="new", **app.options), KEYS, 5)
    await app.until_mailed(KEYS)


@pytest.mark.parametrize("entities", ["new", "running"])
@once
async def test_the_smaller_side_delivers_the_reminders_of_its_callers(sim, entities):
    app, keys = Trials(mailer="c"), KEYS
    *_, c = await start_ring(sim, "abc", **app.options)
    if entities == "running":
        refs = {key: c.entity(app.cls, key) for key in range(16)}
        keys = [key for key in refs if await refs[key].call(app.cls.where) == "c"]
        assert keys
    sim.partition(["c"])
    await trio.sleep(10)
    await app.begin(c, keys, 5)
    await app.until_mailed(keys)


@once
async def test_a_host_that_has_joined_a_working_one_does_not_wait_for_a_stray(sim):
    app = Trials(mailer="c")
    a = await sim.start("a", **app.options)
    for key in KEYS:
        await app.begin(a, [key], 25 + key / 7)
    sim.store(STORE).down("a")  # so that the stray begins to work, too
    await sim.start("stray", cookie=WRONG_COOKIE, **app.options)
    await trio.sleep(10)
    sim.store(STORE).up()
    await trio.sleep(5)
    await sim.start("c", seeds=[a.address], **app.options)
    await trio.sleep(3)
    await sim.stop("a")
    await app.until_mailed(KEYS)


# Work that only the waiting host knows.


class Order(DurableEntity[int], kind="order"):
    pass


class OrderWithSaga(Order, kind="order"):
    @saga
    async def checkout(self, run: TaskRun) -> None:
        """Never runs; it makes the hosts of this kind list themselves."""


def next_release(done):
    class NewOrder(OrderWithSaga, kind="order"):
        idle = 1.0

        @call
        async def begin(self, delay: float) -> None:
            await self.review.start(delay)

        @saga
        async def review(self, run: TaskRun, delay: float) -> None:
            await run.sleep("wait", delay)
            await run.step("read", self.read)
            done.add(self.key)

        async def read(self) -> None:
            await trio.sleep(5)

        @call
        async def survey(self) -> None:
            await self.remind("survey", after=10)

        async def handle_reminder(self, reminder) -> None:
            done.add(self.key)

    return NewOrder


@pytest.mark.parametrize("blue", [Order, OrderWithSaga])
@once
async def test_green_does_the_stored_work_that_blue_does_not_know(sim, blue):
    cls = next_release(done := set())
    await sim.start("blue", ring="blue", entities=[blue], store=STORE)
    green = await sim.start("green", ring="green", entities=[cls], store=STORE)
    await green.entity(cls, "parked").call(cls.begin, 20)
    await green.entity(cls, "interrupted").call(cls.begin, 0)
    await green.entity(cls, "reminder").call(cls.survey)
    await trio.sleep(3)
    await sim.restart("green")
    await eventually(lambda: done == {"parked", "interrupted", "reminder"}, 180)


@once
async def test_the_smaller_side_resumes_the_sagas_that_only_it_knows(sim):
    cls = next_release(done := set())
    await start_ring(sim, "ab", entities=[OrderWithSaga], store=STORE)
    [c] = await start_ring(sim, "c", entities=[cls], store=STORE)
    keys = {k for k in map(str, range(16)) if c.owner(k, kind="order").id == "c"}
    assert keys
    for key in sorted(keys):
        await c.entity(cls, key).call(cls.begin, 20)
    await trio.sleep(3)
    sim.partition(["c"])
    await eventually(lambda: done == keys, 180)


# An outage during a wait.


@Promise("healthy-host-keeps-tasks")
@once
async def test_the_silences_before_and_after_an_outage_do_not_add_up(sim):
    app, store = Exports(attempts=5), sim.store(STORE)
    await app.begin(await sim.start("a", **app.options))
    await sim.start("b", cookie=WRONG_COOKIE, **app.options)
    await trio.sleep(5)
    store.down("a")  # the outage begins earlier for a, and ends later
    await trio.sleep(4.5)
    store.down("b")
    await trio.sleep(10)
    store.up("b")
    await trio.sleep(4)
    store.up("a")
    await trio.sleep(10)
    assert not app.restarted()
