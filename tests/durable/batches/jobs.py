"""Jobs that call limited services, and batches, which are jobs with children.

    children ─► a limited step for each service ─► an update that posts to the ledger

Each call of a service goes into a `Log` outside of the store, and returns its id there.
A job returns those ids and the results of its children, so the audit knows what has counted.
"""

from __future__ import annotations

import json
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import clusterkit
from clusterkit import Limit, RetryAfter, StepFailed, aio, call, task
from clusterkit.errors import Rejected
from tests.durable.bank import Broken, Refused
from tests.durable.checkouts import IDLE, Ledger, ends_within, together
from tests.durable.tasks.random_sagas import OnAsyncio, OnTrio
from tests.fronts.kinds import either

PLAIN = "plain"

LIMITS = {
    PLAIN: {},
    "single": {"concurrency": 1},
    "pool": {"concurrency": 3},
    "keyed": {"concurrency": 3, "per_key": 1},
    "local": {"per_host": 1},
    "paced": {"rate": (3, 5)},
    "mixed": {"concurrency": 4, "per_key": 2, "per_host": 2, "rate": (8, 1)},
    "lowered": {"concurrency": 1},
}
"""The numbers of each service."""

FIRST_LIMITS = LIMITS | {"lowered": {"concurrency": 3}, "removed": {"concurrency": 1}}
"""Those of the first release. Later ones leave out the step that calls `removed`."""

TRIES = 3
LEDGER = "jobs"
SHARED = "shared"
"""The key of an entity that runs many children at once."""


class Job(NamedTuple):
    """The plan of one task."""

    number: int
    key: str
    tenant: str = "a"
    services: tuple[str, ...] = ()
    seconds: float = 0
    """Of each call."""
    timeout: float | None = None
    """Of each try. It is longer than a call, but may be shorter than the wait for a slot."""
    failures: int = 0
    """Tries of each step that fail."""
    ending: str = "returns"
    """Or `rejects`, or `never`: then only a cancellation ends the job."""
    bugs: int = 0
    """How often it gets stuck while its children run."""
    children: tuple[Job, ...] = ()
    waits: str = "gather"
    """For all children. A `race` or a `timer` gives them up after `patience` seconds."""
    patience: float = 0
    action: str = ""
    """The handler that its client calls after `patience` seconds: `cancel` or `remove`."""
    priority: int = 0

    @classmethod
    def of(cls, fields):
        job = cls(*fields)
        return job._replace(children=tuple(map(cls.of, job.children)))

    @property
    def plan(self):
        return json.dumps(self)

    def family(self):
        """Return the job and all its descendants."""
        return [self, *(job for child in self.children for job in child.family())]


async def outcome_of(result):
    """Await the result of a job; return it, or the name of its failure."""
    try:
        return json.loads(await result())
    except Refused:
        return "rejected"
    except StepFailed as error:
        return error.type
    except Rejected as error:
        return repr(error)


async def take_time(job):
    await either.sleep(job.seconds)


def limits_of(version):
    """Return the limits of a release, by name."""
    numbers = FIRST_LIMITS if version == 1 else LIMITS
    return {name: Limit(name, **numbers[name]) for name in numbers}


def step_of(run, job, limit):
    """Return `run.step` for a job's call. Its name tells the judge the priority."""
    name = limit.name + "!" * job.priority
    return partial(run.step, name, limit=limit[job.tenant], priority=job.priority)


def worker_class(
    log,
    *,
    version=1,
    on_asyncio=False,
    is_saga=True,
    grace=0,
    work=take_time,
    busy_keys=set,
):
    """Return the class that runs the jobs in one release.

    Each call awaits `work(job)`. `busy_keys()` returns the keys of the entities with a task.
    """
    base = aio.DurableEntity if on_asyncio else clusterkit.DurableEntity
    mark = partial(task, durable=True)
    mark = partial(clusterkit.saga, undo=False) if is_saga else mark
    first = (OnAsyncio if on_asyncio else OnTrio).first
    limits = limits_of(version)

    class Worker(base[None], kind="worker"):
        idle = IDLE

        @call
        async def cancel(self):
            await self.job.cancel()

        @call
        def remove(self):
            self.delete()

        @call
        async def dawdle(self, seconds):
            await either.sleep(seconds)

        @call
        def crash(self):
            raise Broken

        def note(self, job, part):
            with log.run(job, part, self.node.name):
                pass

        async def serve(self, run, job, service) -> str:
            host = self.node.name
            with log.run(job, service, host, message_id=self.message_id) as noted:
                await work(job)
                if run.try_number <= job.failures:
                    noted.how = "fails"
                    raise Broken
            return noted.id

        async def use(self, run, job, service):
            self.note(job, f"asks {service}")
            step = step_of(run, job, limits[service])
            serve = partial(self.serve, run, job, service)
            return await step(serve, tries=TRIES, timeout=job.timeout)

        async def enter(self, job):
            await self.node.entity(Ledger, LEDGER).post(Ledger.enter, str(job.number))

        async def meet_bug(self, run, job):
            await run.sleep("bug", 1)
            met = [r for r in log.runs() if (r.number, r.part) == (job.number, "bug")]
            if is_saga and len(met) < job.bugs:
                self.note(job, "bug")
                raise NameError("bug")

        async def see_children_end(self, job) -> None:
            keys = {child.key for child in job.children if child.ending == "never"}
            if keys & busy_keys():
                raise RetryAfter(5)

        async def run_children(self, run, job):
            """Return their outcomes by number; none if the job has given them up."""
            outcomes = {}

            async def one(child):
                ref, name = self.node.entity(Worker, child.key), str(child.number)
                start = partial(run.child, name, ref, Worker.job, child.plan)
                outcomes[name] = await outcome_of(start)

            branches = [partial(one, child) for child in job.children]
            branches += [partial(self.meet_bug, run, job)] * bool(job.bugs)
            everything = partial(together, branches, gathers=job.waits == "gather")
            if job.waits == "race":
                await first([everything, partial(run.sleep, "patience", job.patience)])
            elif job.waits == "timer" and is_saga:  # it may have no timer of the loop
                with suppress(TimeoutError):
                    async with run.timeout("patience", job.patience):
                        await everything()
            elif job.waits == "timer":
                await ends_within(job.patience, everything)
            else:
                await everything()
                return outcomes
            await run.step("given up", self.see_children_end, job)
            return {}

        @mark(public=True, grace=grace, attempts=100)
        async def job(self, run, plan: str) -> str:
            job = Job.of(json.loads(plan))
            children = await self.run_children(run, job)
            calls = [await self.use(run, job, s) for s in job.services if s in limits]
            if job.ending == "rejects":
                raise Refused
            if job.ending == "never":
                await run.until("never", lambda: False)
            await run.update("enter", self.enter, job)
            return json.dumps([job.number, calls, children])

    return Worker
