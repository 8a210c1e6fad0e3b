"""What the timeline and `show` keep of the steps that the end of a task interrupts."""

import pytest
import trio

from clusterkit import DurableEntity, Undo, call, task
from clusterkit.inspection.sender import ask
from clusterkit.inspection.tasks.outcomes import outcomes_of
from tests.durable.tasks.sagas import STORE, Saga, on_both_loops, once

KINDS = {
    "task": {},
    "saga": {"is_saga": True},
    "saga with undos": {"is_saga": True, "undo": True},
}


async def timeline(saga, table="ck_task_outcome"):
    [(id_,)] = saga.sim.store(STORE).execute(f"select id from {table}")
    return await ask(saga.node._runtime, "timeline", "order/k", {"id": id_})


async def assert_bars(saga, **seconds):
    """Check the cancelled steps, as the dashboard and the command `show` get them."""
    steps = (await timeline(saga))["steps"]
    bars = {
        s["name"]: s["end"] - s["start"] for s in steps if s["state"] == "cancelled"
    }
    assert bars == pytest.approx(seconds, abs=1)
    ([outcome], _), _ = await saga.node.store.database().request(
        lambda transaction: outcomes_of(0, "order", "k", str, transaction),
        "transaction",
    )
    shown = {s["name"]: s["seconds"] for s in outcome["steps"] if s["name"] in seconds}
    assert shown == pytest.approx(seconds, abs=1)


@on_both_loops
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("verb", ["sleep", "until", "step", "second try"])
@once
async def test_a_cancelled_step_lasts_until_the_cancel(sim, loop, kind, verb):
    async def script(self, run):
        async def hang() -> None:
            if verb == "second try" and run.try_number == 1:
                raise ConnectionError
            await saga.sleep(3600)

        if verb == "sleep":
            await run.sleep("long", 3600)
        elif verb == "until":
            await run.until("long", lambda: self.state.count)
        else:
            await run.step("long", hang)

    await (saga := Saga(script, loop, **KINDS[kind])).start(sim)
    await trio.sleep(40)
    await saga.call("cancel")
    await saga.end(100)
    await assert_bars(saga, long=40)


@on_both_loops
@pytest.mark.parametrize("verb", ["sleep", "step"])
@once
async def test_the_time_of_the_undos_is_not_added_to_a_cancelled_step(sim, loop, verb):
    async def slow(name: str) -> None:
        await saga.sleep(3600 if name == "long" else 30)

    async def script(self, run):
        await run.step("book", saga.effect, "book", undo=self.unbook)
        await (
            run.sleep("long", 3600)
            if verb == "sleep"
            else run.step("long", slow, "long")
        )

    async def unbook(self, undo: Undo[str], name: str) -> None:
        await slow(name)

    saga = Saga(script, loop, is_saga=True, undo=True)
    saga.cls.unbook = unbook
    await saga.start(sim)
    await trio.sleep(40)
    await saga.call("cancel")
    await saga.end(100)
    await assert_bars(saga, long=40)


@once
async def test_a_step_that_the_task_has_left_keeps_its_time(sim):
    async def script(self, run):
        with trio.move_on_after(5):
            await run.sleep("first", 3600)
        await run.sleep("between", 60)
        with trio.move_on_after(12):
            await run.step("last", hang)

    async def hang() -> None:
        await trio.sleep_forever()

    await (saga := Saga(script)).start(sim)
    await saga.end(100)
    await assert_bars(saga, first=5, last=12)


@once
async def test_a_deleted_entity_keeps_the_running_step_of_a_public_task(sim):
    class Order(DurableEntity[None], kind="order"):
        @call
        def remove(self) -> None:
            self.delete()

        @task(durable=True, public=True)
        async def work(self, run) -> None:
            await run.step("long", self.hang)

        async def hang(self) -> None:
            await trio.sleep_forever()

    (saga := Saga(None)).cls = Order
    await saga.start(sim, begins=False)
    await saga.node.entity(Order, "k").post(Order.work)
    await trio.sleep(12)
    await saga.call("remove")
    await assert_bars(saga, long=12)


@once
async def test_a_stuck_task_has_the_times_of_its_failed_tries(sim):
    times = []

    async def script(self, run):
        times.append(trio.current_time())
        raise NameError

    await (saga := Saga(script, is_saga=True)).start(sim)
    await trio.sleep(60)
    [step] = (await timeline(saga, "ck_task"))["steps"]
    assert step["failures"] == len(times) > 1
    marks = [time - step["start"] for time in step["failed_at"]]
    assert marks == pytest.approx([time - times[0] for time in times], abs=0.1)
