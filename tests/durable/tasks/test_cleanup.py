"""A cancelled saga runs the steps of its cleanup, and no others."""

import asyncio  # noqa: TID251
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest
import trio

from clusterkit import DurableEntity, Rejected, StepFailed, call, saga
from tests.durable.tasks.rentals import Rental, beside, pause
from tests.durable.tasks.sagas import DAY, events, on_both_loops, once
from tests.promises import Promise

with_and_without_undos = pytest.mark.parametrize("undo", [False, True])


async def render(film, run):
    await film.do(run, "rent")
    try:
        await film.do(run, "work")
        await run.sleep("rest", DAY)
    finally:
        await film.do(run, "save")
        await run.sleep("cool", 100)
        await film.do(run, "remove")
    await film.do(run, "bill")


RENDERED = ["rent", "work", "save", "remove", "hook cancelled"]


@Promise("cancel-runs-finally")
@on_both_loops
@with_and_without_undos
@pytest.mark.parametrize("state", ["working", "failing", "parked", "dead", "operator"])
@once
async def test_the_cleanup_runs_before_the_hook(sim, loop, undo, state):
    rental = Rental(sim, render, loop, undo=undo)
    rental.troubles["work"] = {"parked": 0, "failing": OSError()}.get(state, DAY)
    await rental.begin()
    if state == "dead":
        await rental.replace_host("crash")
    await (rental.cancel_as_operator() if state == "operator" else rental.cancel())
    assert await rental.end() == RENDERED
    assert rental.calls.count("save") == 1


@Promise("cancel-runs-finally")
@on_both_loops
@pytest.mark.parametrize("end", ["crash", "stop"])
@pytest.mark.parametrize("seconds", [0, 0.002, 10, 50])
@once
async def test_the_cleanup_outlasts_its_host(sim, loop, end, seconds):
    rental = Rental(sim, render, loop)
    rental.troubles = {"work": DAY, "save": 20}
    await rental.begin()
    await rental.cancel()
    await trio.sleep(seconds)
    await rental.replace_host(end)
    assert await rental.end() == RENDERED
    assert rental.calls.count("work") == 1


@on_both_loops
@once
async def test_a_cleanup_is_parked_while_it_waits(sim, loop):
    async def script(film, run):
        try:
            await render(film, run)
        finally:
            await film.do(run, "outer")

    rental = Rental(sim, script, loop)
    await rental.begin()
    await rental.cancel()
    await trio.sleep(50)
    assert (rental.state, rental.seen) == ("parked", RENDERED[:3])
    assert await rental.end() == [*RENDERED[:4], "outer", "hook cancelled"]


@Promise("cancel-runs-finally")
@on_both_loops
@with_and_without_undos
@pytest.mark.parametrize("work", [0, Rejected()], ids=["success", "failure"])
@once
async def test_a_cancel_does_not_drop_a_block_that_has_begun(sim, loop, undo, work):
    async def script(film, run):
        try:
            await film.do(run, "work")
        finally:
            await film.do(run, "save")
            await film.do(run, "remove")
        await film.do(run, "bill")

    rental = Rental(sim, script, loop, undo=undo)
    rental.troubles = {"work": work, "save": 20}
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["work", "save", "remove", "hook cancelled"]


@Promise("cancel-runs-finally")
@on_both_loops
@pytest.mark.parametrize("form", ["class", "generator", "stack"])
@once
async def test_the_exit_of_a_block_runs_its_steps(sim, loop, form):
    async def script(film, run):
        class Machine:
            async def __aenter__(self):
                pass

            async def __aexit__(self, *_):
                await film.do(run, "remove")

        @asynccontextmanager
        async def machine():
            try:
                yield
            finally:
                await film.do(run, "remove")

        stack = AsyncExitStack()
        stack.push_async_callback(film.do, run, "remove")
        async with {"class": Machine(), "generator": machine(), "stack": stack}[form]:
            await film.do(run, "work")

    rental = Rental(sim, script, loop)
    rental.troubles["work"] = DAY
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["work", "remove", "hook cancelled"]


@Promise("cancel-runs-finally")
@pytest.mark.parametrize("form", ["trio", "group", "gather", "wait"])
@pytest.mark.parametrize("work", [0, 40], ids=["parked", "working"])
@once
async def test_each_branch_cleans_up(sim, form, work):
    async def script(film, run):
        async def scene(name):
            try:
                await film.do(run, f"work {name}")
                await run.sleep(f"rest {name}", DAY)
            finally:
                await film.do(run, f"save {name}")
                await beside(
                    form, lambda n: film.do(run, f"remove {n}"), [name, name * 2]
                )

        await beside(form, scene, "ab")
        await film.do(run, "bill")

    rental = Rental(sim, script, "trio" if form == "trio" else "asyncio")
    rental.troubles = {"work a": work, "save a": 1, "save b": 30}
    await rental.begin()
    await rental.cancel()
    *steps, hook = await rental.end()
    assert hook == "hook cancelled"
    assert sorted(steps) == [
        *["remove a", "remove aa", "remove b", "remove bb"],
        *["save a", "save b", "work a", "work b"],
    ]


@Promise("cancel-stops-task")
@on_both_loops
@pytest.mark.parametrize("caught", [StepFailed, BaseException])
@once
async def test_a_loop_that_swallows_the_cancel_begins_no_step(sim, loop, caught):
    async def script(film, run):
        try:
            for number in range(9):
                with suppress(caught):
                    await film.do(run, f"mail {number}")
            await beside(loop, lambda name: film.do(run, name), "ab")
        finally:
            await film.do(run, "remove")

    rental = Rental(sim, script, loop)
    rental.troubles["mail 1"] = DAY
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["mail 0", "mail 1", "remove", "hook cancelled"]


@Promise("cancel-stops-task")
@on_both_loops
@pytest.mark.parametrize("form", ["raise", "group", "swallow"])
@once
async def test_a_step_begins_in_the_handler_but_not_after_the_block(sim, loop, form):
    async def reraise(film, run):
        try:
            await run.sleep("rest", DAY)
        except BaseException:
            await film.do(run, "report")
            raise

    async def catch_group(film, run):
        try:
            await run.sleep("rest", DAY)
        except* BaseException:
            await film.do(run, "report")

    async def swallow(film, run):
        with suppress(BaseException):
            await run.sleep("rest", DAY)

    async def script(film, run):
        helper = {"raise": reraise, "group": catch_group, "swallow": swallow}[form]
        for number in range(3):
            try:
                await helper(film, run)
            finally:
                await film.do(run, f"remove {number}")
            await film.do(run, f"bill {number}")

    rental = Rental(sim, script, loop)
    await rental.begin()
    await rental.cancel()
    handled = [] if form == "swallow" else ["report"]
    assert await rental.end() == [*handled, "remove 0", "hook cancelled"]


@Promise("cancel-runs-finally")
@on_both_loops
@with_and_without_undos
@once
async def test_a_handler_may_name_the_cancellation_of_its_loop(sim, loop, undo):
    async def script(film, run):
        try:
            async with run.timeout("all", DAY):
                await film.do(run, "work", undo=film.refund if undo else None)
        except (trio.Cancelled, asyncio.CancelledError):
            await film.do(run, "remove")
            raise

    rental = Rental(sim, script, loop, undo=undo)
    rental.troubles["work"] = DAY
    await rental.begin()
    await rental.cancel()
    assert (await rental.end())[:2] == ["work", "remove"]


@Promise("cancel-runs-finally")
@pytest.mark.parametrize("length", [1, DAY], ids=["method has ended", "method waits"])
@once
async def test_a_branch_that_nobody_awaits_cleans_up(sim, length):
    async def script(film, run):
        async def scene():
            try:
                await run.sleep("rest", DAY)
            except asyncio.CancelledError:
                await film.do(run, "save")
                await beside("gather", lambda one: film.do(run, f"remove {one}"), "a")
                raise

        branches.append(asyncio.create_task(scene()))
        await run.sleep("wait", length)

    branches, rental = [], Rental(sim, script)
    rental.troubles["save"] = 20
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["save", "remove a", "hook cancelled"]


@Promise("cancel-runs-finally")
@pytest.mark.parametrize("form", ["trio", "group", "gather"])
@once
async def test_a_working_branch_runs_the_steps_of_its_handler(sim, form):
    async def script(film, run):
        async def scene(name):
            if name == "a":
                await film.do(run, "work a")
            try:
                await film.do(run, "work b")
            except BaseException:
                await beside(form, lambda one: film.do(run, f"remove {one}"), "b")
                raise

        await beside(form, scene, "ab")

    rental = Rental(sim, script, "trio" if form == "trio" else "asyncio")
    rental.troubles = {"work a": DAY, "work b": DAY}
    await rental.begin()
    await rental.cancel()
    assert (await rental.end())[2:] == ["remove b", "hook cancelled"]


@Promise("cancel-stops-task")
@on_both_loops
@once
async def test_only_the_first_handler_that_swallows_the_cancel_runs_steps(sim, loop):
    async def script(film, run):
        for number in range(9):
            try:
                await film.do(run, f"mail {number}")
            except BaseException:
                await film.do(run, f"text {number}")

    rental = Rental(sim, script, loop)
    rental.troubles["mail 1"] = DAY
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["mail 0", "mail 1", "text 1", "hook cancelled"]


@Promise("cancel-stops-task")
@on_both_loops
@once
async def test_the_handler_of_a_deadline_is_no_cleanup(sim, loop):
    async def script(film, run):
        try:
            async with run.timeout("approval", 5):
                await run.sleep("wait", DAY)
        except TimeoutError:
            await run.sleep("manager", 60)
            await film.do(run, "pay")

    rental = Rental(sim, script, loop)
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["hook cancelled"]


@Promise("cancel-stops-task")
@on_both_loops
@once
async def test_a_group_after_a_swallowed_cancel_begins_no_step(sim, loop):
    async def script(film, run):
        try:
            with suppress(BaseException):
                await run.sleep("rest", DAY)
            await beside(loop, lambda name: film.do(run, name), "ab")
        finally:
            await film.do(run, "remove")

    rental = Rental(sim, script, loop)
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["remove", "hook cancelled"]


@Promise("cancel-stops-task")
@once
async def test_an_older_branch_begins_no_step_beside_the_cleanup(sim):
    async def script(film, run):
        async def later():
            await is_over.wait()
            await film.do(run, "bill")

        is_over = asyncio.Event()
        branch = asyncio.create_task(later())
        try:
            await film.do(run, "work")
        finally:
            is_over.set()
            await film.do(run, "remove")
            await asyncio.wait([branch])

    rental = Rental(sim, script)
    rental.troubles = {"work": DAY, "remove": 5}
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["work", "remove", "hook cancelled"]


@on_both_loops
@once
async def test_only_a_deadline_of_the_cleanup_expires(sim, loop):
    async def script(film, run):
        async with run.timeout("all", 15):
            try:
                await film.do(run, "work")
            finally:
                with suppress(TimeoutError):
                    async with run.timeout("saving", 30):
                        await film.do(run, "save")
                await film.do(run, "remove")

    rental = Rental(sim, script, loop)
    rental.troubles = {"work": DAY, "save": DAY}
    await rental.begin()
    await rental.cancel()
    await trio.sleep(29)
    assert rental.seen == ["work", "save"]
    assert await rental.end() == ["work", "save", "remove", "hook cancelled"]


@on_both_loops
@once
async def test_the_replay_may_read_the_state_and_pass_a_finished_deadline(sim, loop):
    async def script(film, run):
        async with run.timeout("renting", 5):
            await film.do(run, "rent")
        async with run.turn():
            assert film.state is None
        try:
            await run.sleep("rest", DAY)
        finally:
            await film.do(run, "remove")

    rental = Rental(sim, script, loop)
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["rent", "remove", "hook cancelled"]


@Promise("cancel-runs-finally")
@on_both_loops
@once
async def test_the_undos_follow_the_cleanup(sim, loop):
    async def script(film, run):
        await film.do(run, "pay", undo=film.refund)
        try:
            await film.do(run, "work", undo=film.refund)
        finally:
            await film.do(run, "remove")

    rental = Rental(sim, script, loop, undo=True)
    rental.troubles["work"] = 20
    await rental.begin()
    await rental.cancel()
    undos = ["refund work", "refund pay"]
    assert await rental.end() == ["pay", "work", "remove", *undos, "hook cancelled"]


@on_both_loops
@with_and_without_undos
@once
async def test_a_child_cleans_up_and_a_cleanup_may_have_a_child(
    sim, loop, undo, caplog
):
    async def script(film, run):
        if film.key == "b":
            await render(film, run)
        elif film.key == "c":
            await film.do(run, "report")
        else:
            try:
                await film.child(run, "b")
            except StepFailed:
                await film.do(run, "replace")
            finally:
                await film.child(run, "c")

    rental = Rental(sim, script, loop, undo=undo)
    await rental.begin()
    await rental.cancel()
    seen = await rental.end(hooks=3)
    assert sorted(seen) == sorted([*RENDERED, "report", "hook done", "hook cancelled"])
    assert not events(caplog, "child_result_dropped")


@on_both_loops
@with_and_without_undos
@pytest.mark.parametrize("trouble", ["failing", "hanging", "stuck"])
@once
async def test_an_operator_ends_a_cleanup_in_trouble(sim, loop, undo, trouble, caplog):
    async def script(film, run):
        try:
            await run.sleep("rest", DAY)
        finally:
            await film.do(run, "save")
            raise KeyError

    rental = Rental(sim, script, loop, undo=undo)
    rental.troubles["save"] = {"failing": OSError(), "hanging": DAY, "stuck": 0}[
        trouble
    ]
    await rental.begin()
    await rental.cancel()
    await trio.sleep(70 if trouble == "hanging" else 5)
    await rental.cancel()
    await trio.sleep(5)
    assert rental.seen == ["save"]
    assert await rental.cancel_as_operator()
    assert await rental.end() == ["save", "hook cancelled"]
    assert len(events(caplog, "undo_skipped")) == 1


@pytest.mark.parametrize("finished", [1, 2, 4])
@once
async def test_a_branch_left_behind_goes_on_with_its_cleanup_at_a_cancel(sim, finished):
    async def branch(film, run):
        await film.do(run, "rent")
        try:
            await film.do(run, "work")
        finally:
            for number in range(finished):
                await film.do(run, f"save {number}")
            await film.do(run, "remove")
            await film.do(run, "report")

    async def script(film, run):
        branches.append(asyncio.create_task(branch(film, run)))
        await film.do(run, "order")

    rental, branches = Rental(sim, script), []
    rental.troubles = {"rent": 2, "order": 1, "remove": 20}
    await rental.begin()
    await rental.cancel()
    assert (await rental.end())[-3:] == ["remove", "report", "hook cancelled"]


@pytest.mark.parametrize("form", ["trio", "group", "each"])
@once
async def test_an_operator_ends_the_cleanups_of_several_branches(sim, form, caplog):
    async def script(film, run):
        async def branch(item):
            try:
                await run.sleep(f"rest {item}", DAY)
            finally:
                await film.do(run, f"save {item}")

        if form == "each":
            await run.each("reels", ["a", "b"], branch)
        else:
            await beside(form, branch, "ab")

    rental = Rental(sim, script, "trio" if form == "trio" else "asyncio")
    rental.troubles = {"save a": DAY, "save b": DAY}
    await rental.begin()
    await rental.cancel()
    await trio.sleep(70)
    assert await rental.cancel_as_operator()
    assert sorted(await rental.end()) == ["hook cancelled", "save a", "save b"]
    assert events(caplog, "undo_skipped")
    assert not events(caplog, "actor_crashed")


@once
async def test_a_cleanup_in_an_item_that_cannot_run_is_logged(sim, caplog):
    class Studio(DurableEntity[None], kind="studio"):
        @saga(public=True)
        async def render(self, run) -> None:
            async def reel(number):
                await run.step("rent", int)
                try:
                    raise NameError
                finally:
                    await run.step("remove", int)

            await run.each("reels", range(2), reel)

        @call
        async def cancel(self) -> None:
            await self.render.cancel()

    studio = await sim.entity(Studio)
    await studio.post(Studio.render)
    await trio.sleep(10)
    assert events(caplog, "task_stuck")
    await studio.call(Studio.cancel)
    await trio.sleep(10)
    assert len(events(caplog, "undo_skipped")) == 1


@once
async def test_a_repeated_cancel_spares_a_healthy_cleanup(sim):
    rental = Rental(sim, render)
    await rental.begin()
    await rental.cancel()
    await trio.sleep(5)
    assert not await rental.cancel_as_operator()
    assert await rental.end() == RENDERED


@on_both_loops
@once
async def test_a_failed_step_of_the_cleanup_leaves_the_outer_block_its_steps(sim, loop):
    async def script(film, run):
        try:
            await render(film, run)
        finally:
            await film.do(run, "outer")

    rental = Rental(sim, script, loop)
    rental.troubles["save"] = Rejected()
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["rent", "work", "save", "outer", "hook cancelled"]


@on_both_loops
@with_and_without_undos
@pytest.mark.parametrize("deploy", ["bug", "sure bug", "hang"])
@once
async def test_a_saga_that_cannot_replay_still_ends(sim, loop, undo, deploy):
    async def broken(film, run):
        if deploy == "hang":
            await (trio if loop == "trio" else asyncio).Event().wait()
        if deploy == "bug":
            raise KeyError
        try:
            raise NameError
        finally:
            await film.do(run, "remove")

    rental = Rental(sim, render, loop, undo=undo)
    await rental.begin()
    rental.script = broken
    await rental.cancel()
    assert await rental.end() == ["rent", "work", "hook cancelled"]


@Promise("cancel-runs-finally")
@on_both_loops
@with_and_without_undos
@once
async def test_a_replay_that_misses_a_step_is_not_parked_before_its_cancel(
    sim, loop, undo
):
    async def script(film, run):
        if not is_deployed:
            await run.sleep("removed", 1)
        await render(film, run)

    rental, is_deployed = Rental(sim, script, loop, undo=undo, idle=1), False
    await rental.begin()
    is_deployed = True
    await rental.cancel()
    assert await rental.end() == RENDERED


@pytest.mark.parametrize("deploy", ["none", "rename", "stuck"])
@once
async def test_a_cleanup_that_cannot_run_is_logged(sim, deploy, caplog):
    first, done = ["rent"], []

    class Studio(DurableEntity[None], kind="studio"):
        idle = 4

        @saga(public=True)
        async def render(self, run) -> None:
            await run.step(first[0], self.act, "rent")
            try:
                await run.sleep("work", 100)
                await run.sleep("rest", DAY)
            finally:
                await run.step("remove", self.act, "remove")

        async def act(self, what: str) -> None:
            done.append((what, self.message_id))

        @call
        async def cancel(self) -> None:
            await self.render.cancel()

    studio = await sim.entity(Studio)
    await studio.post(Studio.render)
    await trio.sleep(50)
    first[0] = "rent" if deploy == "none" else "hire"
    await trio.sleep(60 if deploy == "stuck" else 0)
    await studio.call(Studio.cancel)
    await trio.sleep(30)
    is_logged = any(getattr(r, "event", "") == "undo_skipped" for r in caplog.records)
    expected = (["rent", "remove"], False) if deploy == "none" else (["rent"], True)
    assert ([what for what, _ in done], is_logged) == expected


@on_both_loops
@with_and_without_undos
@once
async def test_a_working_saga_without_such_a_block_is_not_replayed(sim, loop, undo):
    async def script(film, run):
        starts.append(run.attempt)
        try:
            await film.do(run, "work")
        finally:
            starts.append("left")

    starts, rental = [], Rental(sim, script, loop, undo=undo)
    rental.troubles["work"] = DAY
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["work", "hook cancelled"]
    assert starts == [1, "left"]


@once
async def test_a_shielded_wait_may_precede_the_steps_on_trio(sim):
    async def script(film, run):
        try:
            await film.do(run, "work")
        finally:
            with trio.CancelScope(shield=True):
                await pause("trio", 0)
            await film.do(run, "remove")

    rental = Rental(sim, script, "trio")
    rental.troubles["work"] = DAY
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["work", "remove", "hook cancelled"]


@once
async def test_a_restart_waits_for_the_cleanup(sim):
    rental = Rental(sim, render)
    await rental.begin()
    await rental.ref.call(rental.cls.start_again)
    await trio.sleep(200)
    assert rental.seen == [*RENDERED, "rent", "work"]


@once
async def test_a_saga_that_has_not_begun_cleans_nothing_up(sim):
    async def script(film, run):
        try:
            await film.do(run, "work")
        finally:
            await film.do(run, "remove")

    rental = Rental(sim, script)
    await rental.replace_host()
    await rental.ref.call(rental.cls.start_and_cancel)
    assert await rental.end() == ["hook cancelled"]


@on_both_loops
@pytest.mark.parametrize("is_cleaning_up", [False, True])
@once
async def test_a_deletion_runs_no_further_step(sim, loop, is_cleaning_up):
    rental = Rental(sim, render, loop)
    rental.troubles = {"work": DAY, "save": DAY}
    await rental.begin()
    if is_cleaning_up:
        await rental.cancel()
        await trio.sleep(5)
    await rental.ref.call(rental.cls.remove)
    assert await rental.end(hooks=0) == RENDERED[: 2 + is_cleaning_up]
