"""An operator ends the tasks and starts that no release will take, and their relatives learn it."""

import pytest
import trio

from clusterkit import DurableEntity, Limit, StepFailed, call, saga
from clusterkit.composition.commands.tasks import TasksCommand
from clusterkit.durable.posts.delivery import PostDelivery
from clusterkit.errors import ConfigError
from tests.durable.inspection.repairs import TOOL, posts
from tests.durable.tasks.families import Family, deploy, nap
from tests.durable.tasks.sagas import DAY, STORE, Facts, once
from tests.operation.cli.listings import eventually
from tests.store.nodes import node_with

DAILY = Limit("daily", rate=(1, DAY))


class Bare(DurableEntity[Facts], kind="job"):
    @call
    def remove(self):
        self.delete()

    @call
    def fail(self):
        raise ValueError


class Renamed(Bare, kind="job"):
    @saga
    async def toil(self, run) -> None: ...


async def cancel(node, entity):
    values = {"action": "cancel", "of": entity, "timeout": 60}
    await TasksCommand(node, node._runtime, TOOL, values).run()


@pytest.mark.parametrize("cls", [Bare, Renamed])
@pytest.mark.parametrize("deletes", [False, True])
@once
async def test_the_end_of_an_unknown_task_reaches_its_relatives(sim, cls, deletes):
    async def job(entity, run, number):
        if number == 1:
            await family.child(entity, run, 2)
        for name in "ab":
            await run.step(name, family.effect, name, limit=DAILY)

    async def end(key):
        if deletes:
            await family.node.entity(cls, key).call(cls.remove)
        else:
            await cancel(family.node, f"job/{key}")

    family = Family(lambda *at: family.child(*at, 1), job)
    await family.start(sim)
    await family.parked()
    await deploy(family, cls)
    await end(1)
    await trio.sleep(1)
    [post] = (await posts(family.node))["posts"]
    assert (post["key"], post["handler"]) == ("2", "_child_cancel")
    assert family.store.execute("select key from ck_wait") == [("2",)]
    await end(2)
    assert (await family.end()).error.type == "Cancelled"
    assert not family.store.execute("select 1 from ck_wait")
    assert not family.store.execute("select 1 from ck_reminder")


async def test_a_cancelled_unknown_task_replaces_the_earlier_result(store_url):
    cls = Family(None, nap, "trio").job_cls
    async with node_with(store_url, entities=[cls]) as node:
        await (job := node.entity(cls, 1)).post(cls.work, 0)
        await job.result(cls.work)
        await job.post(cls.work, DAY)
        await eventually(lambda: node.store.database().read("select 1 from ck_task"))
    async with node_with(store_url, entities=[Bare]) as node:
        await cancel(node, "job/1")
    async with node_with(store_url, entities=[cls]) as node:
        with pytest.raises(StepFailed, match="Cancelled"):
            await node.entity(cls, 1).result(cls.work, latest=True)


async def failing_start(sim):
    async def script(entity, run):
        await run.until("deployed", lambda: entity.state.items)
        await family.child(entity, run, 1)

    family = Family(script)
    await family.start(sim)
    await deploy(family, Bare)
    await family.call("add", 1)
    await trio.sleep(20)
    [post] = (await posts(family.node, failed=True))["posts"]
    return family, family.node, post


@pytest.mark.parametrize("is_cancelled", [False, True])
@once
async def test_a_start_that_keeps_failing_is_dropped_by_its_id(sim, is_cancelled):
    family, node, post = await failing_start(sim)
    assert (post["sender"], post["handler"]) == ("order/k", "_child_start")
    assert "no public task 'work'" in post["error"]
    if is_cancelled:
        await cancel(node, "order/k")
    assert not (await posts(node, action="drop", all=True))["posts"]
    done = await posts(node, action="drop", id=post["id"])
    assert (done["posts"], done["retrying"]) == ([post], 0)
    run = await family.end(within=5)
    assert run.outcome == "cancelled" if is_cancelled else "dropped" in str(run.error)
    with pytest.raises(ConfigError, match="no post"):
        await posts(node, action="drop", id=post["id"])


@pytest.mark.parametrize("conflicts", [False, True])
@once
async def test_a_drop_outlasts_a_try_that_has_read_the_post(sim, conflicts):
    family, node, post = await failing_start(sim)
    run = PostDelivery.run

    async def drop_first(delivery, **options):
        patch.undo()
        await posts(node, action="drop", id=post["id"])
        if conflicts:
            family.store.execute(
                "update ck_state set version = version + 1 where kind = 'job'"
            )
        return await run(delivery, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(PostDelivery, "run", drop_first)
        assert "dropped" in str((await family.end(within=100)).error)


@once
async def test_the_outcome_of_a_child_cannot_be_dropped(sim):
    async def job(_, run, number):
        await run.sleep("work", 60)
        return number

    class Gone(DurableEntity[Facts], kind="order"): ...

    family = Family(lambda entity, run: family.child(entity, run, 1), job)
    await family.start(sim)
    await trio.sleep(1)
    await sim.stop("a")
    node = await sim.start("a", entities=[Gone, family.job_cls], store=STORE)
    await trio.sleep(70)
    await sim.skip(1000)
    [post] = (await posts(node, failed=True))["posts"]
    with pytest.raises(ConfigError, match="no outcome or cancel of a child"):
        await posts(node, action="drop", id=post["id"])


@once
async def test_a_lost_answer_does_not_make_a_refused_drop_succeed(sim):
    node = await sim.start("a", entities=[Bare], store="db")
    await node.entity(Bare, 1).post(Bare.fail)
    await trio.sleep(20)
    [post] = (await posts(node, failed=True))["posts"]
    sim.store("db").lose_answers(0.3)
    for _ in range(10):
        with pytest.raises(ConfigError, match="still retrying"):
            await posts(node, action="drop", id=post["id"])
