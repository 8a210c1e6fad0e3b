"""A stored deadline passes at its time, wherever its task is a moment before."""

from contextlib import suppress
from datetime import UTC, datetime
from functools import partial

import pytest
import trio

from clusterkit.store.tasks.step_rows import parse_id, parse_step
from tests.durable.tasks.sagas import Saga, once
from tests.promises import Promise
from tests.store.nodes import node_with

SECOND, HOUR = 1_000_000, 3600


async def sleep(run, when):
    await run.sleep("wait", when)


async def until(run, when):
    await run.until("wait", bool, timeout=when)


async def timeout(run, when):
    with suppress(TimeoutError):
        async with run.timeout("wait", when):
            await run.sleep("longer", 2 * HOUR)


WAITS = {wait.__name__: wait for wait in (sleep, until, timeout)}


@Promise("deadline-never-early")
@pytest.mark.parametrize("wait", WAITS.values())
@pytest.mark.parametrize(
    ("where", "is_dated"),
    [
        ("running", False),
        ("restarted", False),
        ("restarted", True),
        ("parked", False),
        ("woken", False),
    ],
)
@once
async def test_a_deadline_passes_at_its_time(sim, wait, where, is_dated):
    seconds, starts, ends = 10 if where in ("parked", "woken") else 3, [], []

    async def script(order, run):
        async def timed():
            date = datetime.fromtimestamp(sim.wall() + seconds, UTC)
            await wait(run, date if is_dated else seconds)
            ends.append(sim.wall())

        starts.append(sim.wall())
        woken = partial(run.until, "woken", lambda: order.state.items)
        await (saga.together(timed, woken) if where == "woken" else timed())

    await (saga := Saga(script)).start(sim)
    await trio.sleep(seconds - 0.1)
    assert saga.records() == [("work/steps", "running" if seconds == 3 else "parked")]
    if where == "restarted":
        await saga.kill()
    elif where == "woken":
        await saga.call("add", 1)
    await saga.end()
    assert seconds <= ends[0] - starts[0] < seconds + 0.1
    if where in ("restarted", "woken"):
        assert starts[1] - starts[0] < seconds


@Promise("deadline-never-early")
@Promise("timeout-stops-new-work")
@pytest.mark.parametrize(
    ("verb", "undo"), [("step", False), ("update", False), ("step", True)]
)
@pytest.mark.parametrize("is_late", [False, True])
@once
async def test_a_try_begins_only_until_the_deadline_of_its_block(
    sim, verb, undo, is_late
):
    async def script(_, run):
        with suppress(TimeoutError):
            async with run.timeout("limit", 3):
                await run.sleep("pause", 3.001 if is_late else 2.9)
                await getattr(run, verb)("charge", saga.effect, "charge")
                return "in time"
        return "late"

    options = {"is_saga": True, "undo": True} if undo else {}
    await (saga := Saga(script, **options)).start(sim)
    expected = ("late", []) if is_late else ("in time", ["charge"])
    assert ((await saga.end()).result, saga.calls) == expected


@Promise("deadline-never-early")
async def test_no_deadline_passes_early_on_postgres(postgres_url, monkeypatch):
    """The parked tasks get near deadlines by SQL, and wake before them."""
    monkeypatch.setattr("clusterkit.sagas.waits.waiting_verbs.SETTLED", 0.01)
    slack, deadlines, ends = SECOND // 20, {}, {}

    async def now():
        return (await saga.node.store.database().read("select {wall}"))[0][0]

    async def script(order, run):
        verb, _, where = order.key.partition(" ")
        seconds = 0.5 if where == "running" else HOUR
        deadlines.setdefault(order.key, await now() + seconds * SECOND)
        await WAITS[verb](run, seconds)
        ends[order.key] = await now()

    async def reach(count, condition):
        query = f"select count(*) from ck_task where {condition}"
        with trio.fail_after(60):
            while await saga.node.store.database().read(query) != [(count,)]:
                await trio.sleep(0.02)

    def bring_near(transaction):
        stored = "select key, id, data, {wall} from ck_answer where id >= 's'"
        change = "update ck_answer set data = :data where key = :key and id = :id"
        for key, id_, data, wall in transaction.execute(stored):
            if parse_id(id_)[1] == "wait":
                step = parse_step(data)
                assert deadlines[key] - slack <= step.deadline <= wall + HOUR * SECOND
                deadlines[key] = wall + SECOND * 3 // 4
                data = step._replace(deadline=deadlines[key]).encode()  # noqa: PLW2901
                transaction.execute(change, data=data, key=key, id=id_)
        transaction.execute("update ck_reminder set due = 1, retry = 1")

    saga = Saga(script)
    saga.cls.idle = 0.05
    async with node_with(postgres_url, entities=[saga.cls]) as saga.node:
        for verb in WAITS:
            await saga.call("begin", key=f"{verb} parked")
        await reach(3, "state = 'parked'")
    async with node_with(postgres_url) as node:
        await node.store.database().transact(bring_near)
    async with node_with(postgres_url, entities=[saga.cls]) as saga.node:
        for verb in WAITS:
            await saga.call("begin", key=f"{verb} running")
        await reach(0, "true")
    assert ends.keys() == deadlines.keys()
    assert [key for key in ends if ends[key] < deadlines[key] - slack] == []
