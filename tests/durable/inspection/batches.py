"""A cluster with tasks in each state, and the command `tasks` on it."""

import trio

from clusterkit import DurableEntity, Rejected, call, saga
from clusterkit.cli.output.printer import Output
from clusterkit.cli.tasks.dispatch import carry_out_tasks
from clusterkit.composition.commands.tasks import TasksCommand
from clusterkit.testing import simulated

from .repairs import TOOL, hosts

once = simulated(seeds=[0])
BROKEN, ENDS = set(), []


async def parse(how: str, number: int) -> None:
    if how == "hang":
        await trio.sleep_forever()
    if how == "reject":
        raise Rejected(f"card {number} is blocked")
    if how in BROKEN:
        raise LookupError(f"{how} {number} not found")


class Batch(DurableEntity[None], kind="payments"):
    @call
    async def begin(self, how: str, count: int) -> None:
        for number in range(count):
            await self.work[f"{how}{number}"].start(how, number)

    @saga(public=True, grace=0.1)
    async def fan(self, run) -> None:
        async with trio.open_nursery() as nursery:
            for n in range(2):
                child = self.node.entity(Batch, f"child{n}")
                nursery.start_soon(run.child, f"part {n}", child, Batch.work, "user", n)

    @saga(public=True, undo=False, grace=0.1)
    async def work(self, run, how: str, number: int) -> None:
        if self.key in BROKEN:
            raise NameError
        await run.step(f"parse {number}", parse, how, number)
        await run.sleep("rest", 86_400)

    @work.ended
    async def ended(self, run) -> None:
        ENDS.append((self.key, run.outcome))
        if self.key == "undo":
            await self.work[f"undo {run.key}"].start("fine", 0)


async def cluster(sim, names="a", **options):
    BROKEN.update(("order", "user"))
    ENDS.clear()
    return (await hosts(sim, names, [Batch], **options))[0]


async def begin(node, key, how, count):
    await node.entity(Batch, key).call(Batch.begin, how, count)
    await trio.sleep(2)


async def send(node, values):
    return await TasksCommand(node, node._runtime, TOOL, values | {"timeout": 5}).run()


async def tasks(node, action, *, before_change=None, **values):
    hooks = [before_change] if before_change else []

    async def ask(sent):
        if "tasks" in sent and hooks:
            await hooks.pop()()
        return await send(node, sent)

    data = await carry_out_tasks(ask, {"action": action, **values}, Output())
    await trio.sleep(1)
    return data


async def groups(node, **values):
    return (await tasks(node, "groups", **values))["groups"]


def counts(found):
    return [(group["state"], group["count"]) for group in found]
