"""When the commit before a step can stand for its check of the revision."""

import pytest
import trio

from clusterkit.store.database import Database
from tests.durable.tasks.sagas import Saga, on_both_loops, once
from tests.promises import Promise

OTHER_HOST = (
    (
        "insert into ck_answer select kind, key, replace(id, ' a', ' b'), expires, data "
        "from ck_answer where id like 's% a'"
    ),
    "update ck_state set version = version + 1 where kind = 'order'",
)


@Promise("stored-step-never-reruns")
@pytest.mark.parametrize(("late_answer", "work"), [(1.1, 0), (0, 0.01)])
@once
async def test_an_old_commit_stands_for_no_check(sim, monkeypatch, late_answer, work):
    request = Database.request

    async def overtaken(self, function, mode, *args, **kwargs):
        answer = await request(self, function, mode, *args, **kwargs)
        if [*saga.steps()] == ["a"]:
            for statement in OTHER_HOST:
                saga.store.execute(statement)
            await trio.sleep(late_answer * (mode != "read"))
        return answer

    async def script(order, run):
        monkeypatch.setattr(Database, "request", overtaken)
        await run.step("a", saga.effect, "a")
        await trio.sleep(work)
        await run.step("b", saga.effect, "b")

    saga = Saga(script)
    await saga.start(sim)
    assert (await saga.end()).outcome == "done"
    assert saga.calls == ["a"]


@Promise("cancel-stops-task")
@once
async def test_no_step_begins_in_a_cancelled_scope(sim):
    async def script(order, run):
        await run.step("a", saga.effect, "a")
        with trio.CancelScope() as scope:
            scope.cancel()
            await run.step("b", saga.effect, "b")

    saga = Saga(script)
    await saga.start(sim)
    await saga.end()
    assert saga.calls == ["a"]


@Promise("cancel-stops-task")
@once
async def test_no_step_begins_while_a_cancel_awaits_its_commit(sim, monkeypatch):
    request, cancels = Database.request, []

    async def slow(self, function, mode, *args, **kwargs):
        answer = await request(self, function, mode, *args, **kwargs)
        if [*saga.steps()] == ["a"] and not cancels:
            cancels.append(nursery.start_soon(saga.call, "cancel"))
            await trio.sleep(0.1)
        return answer

    async def script(order, run):
        monkeypatch.setattr(Database, "request", slow)
        await run.step("a", saga.effect, "a")
        await run.step("b", saga.effect, "b")

    saga = Saga(script)
    async with trio.open_nursery() as nursery:
        await saga.start(sim)
        assert (await saga.end()).outcome == "cancelled"
    assert saga.calls == ["a"]


@pytest.mark.parametrize("end", ["crash", "stop"])
@on_both_loops
@once
async def test_no_step_begins_in_finally_if_the_host_ends_after_a_commit(
    sim, loop, end
):
    async def script(order, run):
        try:
            await saga.sleep(1)
            await run.step("a", saga.effect, "a")
            committed.set()
            await saga.sleep(60)
        finally:
            await run.step("b", saga.effect, "b")

    saga, committed = Saga(script, loop), trio.Event()
    await saga.start(sim)
    await committed.wait()
    await getattr(sim, end)("a")
    assert saga.calls == ["a"]


@pytest.mark.parametrize(("seconds", "checks"), [(0.9, 1), (1.1, 2)])
@once
async def test_a_slow_check_is_repeated_once(sim, monkeypatch, seconds, checks):
    request = Database.request

    async def slow(*args, **kwargs):
        answer = await request(*args, **kwargs)
        await trio.sleep(seconds)
        return answer

    def since(began) -> float:
        return sim.now - began

    async def script(order, run):
        await trio.sleep(1)
        monkeypatch.setattr(Database, "request", slow)
        return await run.step("a", since, sim.now)

    saga = Saga(script)
    await saga.start(sim)
    assert (await saga.end()).result == pytest.approx(checks * seconds, abs=0.1)


@once
async def test_the_commit_of_each_verb_stands_for_a_check(sim):
    def since(began) -> float:
        return sim.now - began

    async def script(order, run):
        saga.store.latency(0.05)
        verbs = (run.update, lambda: 0), (run.until, lambda: 1), (run.sleep, 0)
        for n, (verb, argument) in enumerate(verbs):
            await verb(str(n), argument)
            saga.calls.append(await run.step(f"after {n}", since, sim.now))

    saga = Saga(script)
    await saga.start(sim)
    await saga.end()
    assert saga.calls == [0, 0, 0]
