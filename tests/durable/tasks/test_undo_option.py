"""A child that runs beside other work needs `undo=True` or `undo=False`."""

import asyncio  # noqa: TID251
from functools import partial

import pytest
import trio

from clusterkit import Rejected
from tests.durable.tasks.families import Family, deploy
from tests.durable.tasks.sagas import Saga, events, on_both_loops, once
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import until

REFUSED = 9


class Payroll(Family):
    """Each child books a debit and a credit, except for `REFUSED`. It has no option `undo`."""

    def __init__(self, script, loop="asyncio", *, undo=None):
        super().__init__(partial(script, self), self.transfer, loop, undo=undo)

    async def transfer(self, _, run, number):
        if number == REFUSED:
            await run.sleep("check", 5)
            raise Rejected
        await run.step("debit", self.effect, f"debit {number}")
        await run.sleep("clear", 20)
        await run.step("credit", self.effect, f"credit {number}")
        return number

    def release(self, undo):
        self.job_cls = Family(None, self.transfer, self.loop, undo=undo).job_cls
        return self.job_cls


async def beside(family, branch, method):
    if family.loop == "trio":
        async with trio.open_nursery() as nursery:
            nursery.start_soon(branch)
            await method()
    else:
        async with asyncio.TaskGroup() as group:
            group.create_task(branch())
            await method()


async def in_group(family, entity, run):
    await family.gather(entity, run, [1])


async def beside_a_new_branch(family, entity, run):
    child = partial(family.child, entity, run, 1)
    await beside(family, partial(run.sleep, "other", 5), child)


async def beside_a_busy_branch(family, entity, run):
    async def later():
        await run.sleep("first", 1)
        await family.child(entity, run, 1)

    await beside(family, partial(run.sleep, "other", 5), later)


async def with_a_refusal(family, entity, run):
    await family.gather(entity, run, [1, REFUSED])


def assert_asks_for_the_option(caplog):
    error = events(caplog, "task_stuck")[0].fields["error"]
    assert "give the saga work undo=True" in error
    assert "undo=False" in error


@Promise("concurrent-child-needs-choice")
@on_both_loops
@pytest.mark.parametrize(
    "script", [in_group, beside_a_new_branch, beside_a_busy_branch]
)
@once
async def test_the_parent_waits_for_the_option(sim, loop, script, caplog):
    await (family := Payroll(script, loop)).start(sim)
    await trio.sleep(3)
    assert not family.calls
    assert_asks_for_the_option(caplog)
    await deploy(family, family.release(undo=False))
    assert (await family.end(700)).outcome == "done"
    assert family.calls == ["debit 1", "credit 1"]


@on_both_loops
@once
async def test_work_that_begins_later_interrupts_no_child(sim, loop, caplog):
    async def refuse() -> None:
        raise Rejected

    async def script(family, entity, run):
        async def late():
            await signal.wait()
            await run.step("refuse", refuse)

        await beside(family, late, partial(family.child, entity, run, 1))

    signal = (trio if loop == "trio" else asyncio).Event()
    await (family := Payroll(script, loop)).start(sim)
    await until(lambda: family.calls)
    signal.set()
    await trio.sleep(30)
    assert family.calls == ["debit 1", "credit 1"]
    assert_asks_for_the_option(caplog)


@Promise("concurrent-child-needs-choice")
@on_both_loops
@once
async def test_a_batch_that_has_begun_interrupts_no_child(sim, loop, caplog):
    await (family := Payroll(with_a_refusal, loop, undo=False)).start(sim)
    await trio.sleep(1)
    await deploy(family, family.release(undo=None))
    await trio.sleep(30)
    assert_asks_for_the_option(caplog)
    assert family.calls == ["debit 1", "credit 1"]
    await deploy(family, family.release(undo=False))
    assert (await family.end(700)).outcome == "failed"
    assert family.calls == ["debit 1", "credit 1"]


@on_both_loops
@once
async def test_with_undo_false_a_refusal_interrupts_the_other_child(sim, loop):
    await (family := Payroll(with_a_refusal, loop, undo=False)).start(sim)
    assert (await family.end()).outcome == "failed"
    assert family.calls == ["debit 1"]


@on_both_loops
@once
async def test_a_child_that_runs_alone_needs_no_option(sim, loop, caplog):
    async def script(family, entity, run):
        await family.together(*(partial(run.sleep, name, 1) for name in "ab"))
        await family.child(entity, run, 1)
        async with run.timeout("outer", 900), run.timeout("inner", 800):
            await family.child(entity, run, 2)
        await family.child(entity, run, 3)

    await (family := Payroll(script, loop)).start(sim)
    await trio.sleep(30)
    await family.kill()
    assert (await family.end(200)).outcome == "done"
    assert not events(caplog, "task_stuck")


@once
async def test_the_cancelled_loser_of_a_race_is_no_other_work(sim, caplog):
    async def script(family, entity, run):
        waits = [asyncio.create_task(run.sleep(f"{n}", n)) for n in (1, 99)]
        await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        waits[1].cancel()
        await family.child(entity, run, 1)

    await (family := Payroll(script)).start(sim)
    await trio.sleep(5)
    await family.kill()
    assert (await family.end(100)).outcome == "done"
    assert not events(caplog, "task_stuck")


@on_both_loops
@pytest.mark.parametrize("is_saga", [True, False], ids=["final", "in a task"])
@once
async def test_final_children_and_those_of_a_task_need_no_option(sim, loop, is_saga):
    options, final = ({"undo": True}, {"final": True}) if is_saga else ({}, {})

    async def script(family, entity, run):
        def child(n):
            ref = entity.node.entity(family.job_cls, n)
            return run.child(f"{n}", ref, family.job_cls.work, n, **final)

        await family.together(partial(child, 1), partial(child, 2))

    family = Payroll(script, loop)
    parent = Saga(family.script, loop, is_saga=is_saga, **options)
    family.cls, family.ends = parent.cls, parent.ends
    await family.start(sim)
    assert (await family.end()).outcome == "done"


@Promise("concurrent-child-needs-choice")
async def test_a_stuck_batch_goes_on_after_the_deploy(store_url, caplog):
    async def double(_, run, number):
        return await run.step("s", family.effect, f"{number}") and 2 * number

    def script(entity, run):
        return family.gather(entity, run, [1, 2])

    family = Family(script, double, "trio", undo=None)
    async with node_with(
        store_url, entities=[family.cls, family.job_cls]
    ) as family.node:
        await family.call("begin")
        await until(lambda: events(caplog, "task_stuck"))
    assert not family.calls
    family.job_cls = Family(None, double, "trio", undo=False).job_cls
    async with node_with(
        store_url, entities=[family.cls, family.job_cls]
    ) as family.node:
        await family.call("show")
        await until(lambda: family.ends)
    assert sorted(family.calls) == ["1", "2"]
