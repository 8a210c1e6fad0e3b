"""A line, where it meets bugs, dead hosts and a full host."""

import pytest
import trio

from clusterkit import Config, DurableEntity, call, saga
from clusterkit.durable.posts.post import SET_ASIDE
from clusterkit.entities.failures import HELD
from tests.durable.diaries import once
from tests.durable.failures.releases import HOUR
from tests.durable.inspection.repairs import posts
from tests.durable.runs.tills import Tills, first_waits, slow
from tests.promises import Promise


def typo_in(tills):
    async def typo(*_) -> None:
        if tills.is_bad:
            UNDEFINED  # noqa: B018, F821

    return typo


@Promise("queued-runs-in-order")
@pytest.mark.parametrize("how", ["cancel", "rollback", "operator"])
@pytest.mark.parametrize("fault", ["stuck", "held"])
@once
async def test_a_line_waits_behind_its_head(sim, fault, how):
    async def script(_, run, n):
        if n == 0:
            await (typo_in(tills)() if fault == "stuck" else run.step("x", tills.kill))

    tills = await Tills(sim, script).deploy()
    keys = await tills.post(0, 1, 2)
    await tills.live(1100, awake=15, skip=900)
    listed = await tills.listed()
    assert [one["state"] for one in listed] == ["stuck", "waiting", "waiting"]
    assert [one["task_key"] for one in listed] == keys
    if how == "cancel":
        await tills.do(keys[0])
    elif how == "operator":
        await tills.tasks("cancel", of="till/k", id=listed[0]["id"])
    else:
        tills.is_bad = False
    await tills.live(HOUR if how == "rollback" else 30, awake=15, skip=900)
    assert await tills.do() == [0, 1, 2][how != "rollback" :]
    assert await tills.result(keys[2]) == 2


@Promise("queued-runs-in-order")
@once
async def test_a_line_waits_behind_a_failing_hook(sim):
    tills = await Tills(sim, slow).deploy()
    tills.hook = typo_in(tills)
    await tills.post(1, 2)
    await trio.sleep(10)
    assert await tills.do(3) == [1]
    tills.is_bad = False
    assert await tills.result() == 3
    assert tills.hooks == [("done", n) for n in (1, 2, 3)]


@Promise("queued-runs-in-order")
@once
async def test_a_line_goes_on_after_a_run_that_is_dropped_without_its_hook(sim):
    async def hook(_, run):
        if run.result != 2:
            await tills.kill()

    tills = await Tills(sim, slow).deploy(attempts=1)
    tills.hook = hook
    keys = await tills.post(1, 2)
    await tills.live(HOUR, skip=100)
    assert [await tills.result(key) for key in keys] == ["TaskGaveUp", 2]


@Promise("queued-runs-in-order")
@once
async def test_a_hook_runs_again_if_the_store_fails_to_give_the_next_run(sim):
    async def hook(*_):
        if not tills.hooks:
            tills.store.down()

    tills = await Tills(sim, slow).deploy()
    tills.hook = hook
    await tills.post(1, 2, 3)
    await trio.sleep(60)
    tills.store.up()
    assert await tills.result() == 3
    assert await tills.do() == [1, 2, 3]


@Promise("queued-runs-in-order")
@once
async def test_a_line_rests_in_the_store_while_its_head_is_parked(sim):
    tills = await Tills(sim, first_waits).deploy()
    await tills.post(0, 1, 2)
    await trio.sleep(10)
    await tills.deploy()
    await trio.sleep(70)  # several sweeps
    assert tills.loads == 1
    await tills.do(["opener", -1])
    assert await tills.result() == 2


@once
async def test_waiting_runs_take_no_place_on_a_full_host(sim):
    async def script(till, run, n):
        await run.step("work", work)

    async def work() -> None:
        running.append(running[-1] + 1)
        await trio.sleep(1)
        running.append(running[-1] - 1)

    running = [0]
    tills = await Tills(sim, script).deploy(host={"config": Config(max_tasks=2)})
    for key in "abc":
        await tills.do(1, 2, 3, 4, key=key)
    states = [one["state"] for one in await tills.listed()]
    assert (states.count("queued"), states.count("waiting")) == (1, 9)
    await trio.sleep(10)
    assert [await tills.do(key=key) for key in "abc"] == [[1, 2, 3, 4]] * 3
    assert max(running) == 2


@pytest.mark.parametrize("has_tasks", [True, False])
@once
async def test_a_host_without_the_task_cancels_runs_and_keeps_the_rest(sim, has_tasks):
    class Other(DurableEntity[list[int]], kind="till"):
        @call
        def remove(self):
            self.delete()

        if has_tasks:

            @saga
            async def other(self, run) -> None:
                pass

    tills = await Tills(sim, first_waits).deploy()
    keys, [_, deleted] = await tills.post(*range(5)), await tills.post(0, 1, key="x")
    await tills.deploy(Other)
    listed = await tills.listed(of="till/k")
    for n in 0, 2, 1:
        await tills.tasks("cancel", of="till/k", id=listed[n]["id"])
    await tills.till("x").call(Other.remove)
    await tills.deploy()
    assert [await tills.result(key) for key in keys] == ["Cancelled"] * 3 + [3, 4]
    assert await tills.result(deleted, "x") == "Cancelled"
    assert not tills.count()


@Promise("queued-runs-in-order")
@once
async def test_runs_that_have_lost_their_head_follow_the_next_one(sim):
    tills = await Tills(sim, first_waits).deploy()
    await tills.post(0, 1, 2, 3)
    await sim.stop("a")
    tills.store.execute("delete from ck_task where id > 0")  # as 0.4.0 cancels it
    await sim.restart("a")
    await tills.tasks("cancel", of="till/k", id=(await tills.listed())[1]["id"])
    await tills.do(4, 5)
    await tills.result()
    assert await tills.do() == [4, 1, 3, 5]


@pytest.mark.parametrize("how", ["cancel", "operator"])
@once
async def test_a_start_behind_a_failing_post_can_be_removed(sim, how):
    tills = await Tills(sim).deploy()
    tills.fault = typo_in(tills)
    await tills.till().post(tills.cls.add, 9)
    keys = await tills.post(0, 1)
    await tills.live(1000)
    await tills.do(keys[0])
    if how == "operator":
        [post] = (await posts(tills.node, failed=True))["posts"]
        await posts(tills.node, action="drop", id=post["id"])
    tills.is_bad = how == "operator"
    await tills.live(400)
    assert [await tills.result(key) for key in keys] == ["Cancelled", 1]
    assert await tills.do() == [9, 1][how == "operator" :]


@pytest.mark.parametrize("how", ["cancel", "operator"])
@once
async def test_a_held_start_can_be_removed_from_its_line(sim, how):
    tills = await Tills(sim).deploy()
    tills.fault = typo_in(tills)
    await tills.till().post(tills.cls.add, 9)
    keys = await tills.post(0, 1)
    await tills.live(1000)
    await sim.stop("a")
    [first], [second], _ = sorted(tills.store.execute("select id from ck_post"))
    tills.store.execute(f"delete from ck_post where id = {first}")
    hold = f"update ck_post set tries = {HELD}, due = {SET_ASIDE - 1}, error = 'x'"
    tills.store.execute(f"{hold} where id = {second}")
    await sim.restart("a")
    await tills.live(60)
    assert not await tills.do()
    if how == "operator":
        await posts(tills.node, action="drop", id=second)
    else:
        await tills.do(keys[0])
    failure = "Cancelled" if how == "cancel" else "ClusterError"
    assert [await tills.result(key) for key in keys] == [failure, 1]
