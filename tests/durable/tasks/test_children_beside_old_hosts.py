"""Children on PostgreSQL, between a host under uvloop and one of a release without them."""

import signal

import pytest

from tests.durable.hosts import Hosts, until_hosted_by
from tests.waiting import until

from . import players

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

JOBS = """
import asyncio, pathlib
from clusterkit import TaskRun, aio, call, task

IS_NEW = hasattr(TaskRun, "child")

async def gate() -> None:
    while not pathlib.Path("open").exists():
        await asyncio.sleep(0.05)

class Job(aio.DurableEntity[list[int]], kind="job"):
    @task(durable=True, **({"public": True} if IS_NEW else {}))
    async def work(self, run, *keys) -> int:
        if not keys:
            await run.step("gate", gate)
        return 1 + sum(await asyncio.gather(
            *(run.child(key, self.node.entity(Job, key), Job.work) for key in keys)
        ))

    if IS_NEW:
        @task(durable=True)
        async def batch(self, run, keys):
            return await run.child("all", self.ref, Job.work, *keys)

    @work.ended
    def ended(self, run):
        self.state.append(run.result)

    @call
    async def begin(self, keys):
        await self.batch.start(keys)

    @call
    def results(self):
        return self.state
"""


async def test_children_wait_on_an_old_host(tmp_path, postgres, release_without_sagas):
    postgres.execute(f"create database {(database := postgres.fresh_name())}")
    (tmp_path / "jobs.py").write_text(JOBS)
    keys = [str(number) for number in range(30)]

    def has(rows):
        return postgres.execute(f"select 1 from {rows}", database=database)

    with Hosts(tmp_path, postgres.url(database)) as hosts:
        await hosts.start("old", "jobs:Job", package=release_without_sagas)
        await hosts.start("new", "jobs:Job", module=players.__name__)
        async with hosts.client() as client:
            await until_hosted_by(client, "job", keys, ["old", "new"])
            root = next(k for k in keys if client.owner(k, kind="job").id == "new")
            await client.call(f"job/{root}", "begin", keys)
            await until(lambda: has("ck_post where tries > 0"), 120)
            await until(lambda: has("ck_task where name = 'work/child'"), 120)
            await hosts.end("new", signal.SIGKILL)
            (tmp_path / "open").touch()
            await until_hosted_by(client, "job", keys, ["old"])
            for key in keys:
                assert await client.call(f"job/{key}", "results") == []
            await hosts.start("new", "jobs:Job", module=players.__name__)
            await hosts.end("old")
            await until(lambda: not has("ck_task") and not has("ck_post"), 300)
            for key in keys:
                expected = [1, 31] if key == root else [1]
                assert await client.call(f"job/{key}", "results") == expected
