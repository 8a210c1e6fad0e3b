"""The sagas of `reports` run on two real hosts, and again after a rolling deploy."""

import asyncio  # noqa: TID251
from collections import defaultdict
from contextlib import AsyncExitStack, suppress
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
import uvloop

from clusterkit import Limit, aio, call, saga
from tests.durable.batches import reports
from tests.durable.batches.reports import REPORTS, Service

PATIENCE = 90


class Job(aio.DurableEntity[bool], kind="job"):
    def __init__(self, trial, is_broken):
        self.trial, self.is_broken = trial, is_broken

    @call
    def finish(self) -> None:
        self.state = True

    @saga(public=True, undo=False)
    async def work(self, run, script: str, args: list) -> Any:
        def child(n, script, *args):
            ref = self.node.entity(Job, f"{self.key}/{n}")
            return run.child(f"child {n}", ref, Job.work, script.__name__, [*args])

        root = self.key.partition("/")[0]
        context = SimpleNamespace(
            run=run,
            child=child,
            service=self.trial.services[root],
            one=Limit(root, concurrency=1),
            is_broken=self.is_broken,
            wait_for_deploy=partial(self.trial.early.discard, root),
        )
        result = await getattr(reports, script)(context, *args)
        if self.key == root:
            self.trial.results[root].append(result)
            context.wait_for_deploy()
            await run.until("deploy", lambda: self.state)
        return result


async def run_all(store):
    trial = SimpleNamespace(
        services=defaultdict(Service), results=defaultdict(list), early={*REPORTS}
    )
    nodes, stacks = {}, {}

    async def start(name, *, is_broken):
        stacks[name] = await everything.enter_async_context(AsyncExitStack())
        entities = [partial(Job, trial, is_broken)]
        node = await stacks[name].enter_async_context(
            aio.create_cluster(
                name,
                host="127.0.0.1",
                port=0,
                cookie="test",
                entities=entities,
                store=store,
                seeds=[n.address for n in nodes.values()],  # alone, it takes all sagas
            )
        )
        for other in nodes.values():
            await node.meet(other.address)
        nodes[name] = node

    async def finish(name):
        job = nodes["d"].entity(Job, name).within(PATIENCE)
        await job.call(Job.finish)
        return await job.result(Job.work)

    async with AsyncExitStack() as everything:
        for name in "ab":
            await start(name, is_broken=True)
        for name in REPORTS:
            await nodes["a"].entity(Job, name).post(Job.work, name, [])
        with suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE):
                while trial.early:
                    await asyncio.sleep(0.05)
        assert not trial.early
        trial.settled = {*trial.results}  # the deploy may cut a step of the others
        for old, new in "ac", "bd":
            await start(new, is_broken=False)
            del nodes[old]
            await stacks[old].aclose()
        ends = await asyncio.gather(*map(finish, REPORTS), return_exceptions=True)
    for name, end in zip(REPORTS, ends, strict=True):
        trial.results[name].append(end)
    return trial


@pytest.mark.timeout(300)
@pytest.mark.parametrize("run_loop", [asyncio.run, uvloop.run])
def test_each_start_gives_the_right_result(run_loop, postgres_url, caplog):
    trial = run_loop(run_all(postgres_url))
    wrong = {
        address: (name, trial.results[name], trial.services[name].calls)
        for name, (address, expected, _) in REPORTS.items()
        if any(result != expected for result in trial.results[name])
        or (name in trial.settled and {*trial.services[name].calls.values()} - {1})
    }
    assert not wrong
    assert not [r.getMessage() for r in caplog.records if r.name == "asyncio"]
