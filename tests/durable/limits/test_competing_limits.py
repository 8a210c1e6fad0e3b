"""Two limits with one name compete, whereas a deploy or a rollback only changes the caps."""

import gc

import pytest
import trio

from clusterkit import DurableEntity, Limit, Rejected, Undo, saga
from tests.durable.limits.jobs import ONE, Jobs
from tests.durable.tasks.sagas import STORE, events, on_both_loops, once

TWO = Limit("one", concurrency=2)


async def take_turns(jobs, **limits):
    for key, limit in limits.items():
        jobs.limit = limit
        await jobs.call("begin", key=key)
        await trio.sleep(1)


@on_both_loops
@pytest.mark.parametrize("is_saga", [True, False])
@once
async def test_a_step_with_replaced_caps_waits_for_a_deploy(sim, loop, is_saga, caplog):
    await (jobs := Jobs(loop, is_saga=is_saga)).start(sim, begins=False)
    await take_turns(jobs, a=ONE, b=TWO["x"], c=TWO, d=ONE["x"])
    await trio.sleep(60)
    assert jobs.calls == [*"abc"]
    error = events(caplog, "task_stuck")[0].fields["error"]
    assert "concurrency=1), which competes with Limit('one', concurrency=2)" in error
    await jobs.kill()
    assert await jobs.drain(700) == "abcd"


@once
async def test_caps_from_data_may_return_to_earlier_ones(sim, caplog):
    await (jobs := Jobs()).start(sim, begins=False)
    for key, slots in zip("abc", (1, 2, 1), strict=True):
        jobs.limit = None
        gc.collect()
        await take_turns(jobs, **{key: Limit("plan", concurrency=slots)})
    assert jobs.calls == [*"abc"]
    assert not events(caplog, "task_stuck")


@once
async def test_the_caps_of_stored_undos_compete_with_no_release(sim, caplog):
    undone = []

    def release(limit):
        class Order(DurableEntity[None], kind="order"):
            @saga(public=True, undo=True)
            async def work(self, run, seconds: int) -> None:
                await run.step("s", self.act, limit=limit, undo=self.undo)
                await run.sleep("rest", seconds)
                raise Rejected

            async def act(self) -> None:
                await trio.sleep(0.1)

            async def undo(self, _: Undo[None]) -> None:
                undone.append(self.key)
                if undone.count(self.key) < 4:
                    raise OSError

        return Order

    # The undos of two releases are being retried when a third has its first step.
    for key, limit, rest in ("a", ONE, 23), ("b", TWO, 13), ("c", ONE, 0):
        node = await sim.start(key, entities=[cls := release(limit)], store=STORE)
        await trio.sleep(5 * (key == "c"))
        await node.entity(cls, key).post(cls.work, rest)
        await trio.sleep(60 if key == "c" else 10)
        await sim.stop(key)
    assert sorted(undone) == sorted("abc" * 4)
    assert not events(caplog, "task_stuck")
