"""Entities that deliver jobs one after the other, and whose turns pause and resume limits.

An endpoint notes in its state what it has paused, so the judge can compare the two.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import clusterkit
from clusterkit import RetryAfter, aio, call, saga
from tests.durable.bank import Broken, Refused
from tests.durable.checkouts import IDLE
from tests.fronts.kinds import either

from .jobs import Job, limits_of, step_of

OPERATOR = "operator"
SECRET = "secret"
"""The key of the one endpoint whose class has secrets, and its tenant."""

YEAR = 365 * 86_400


class Change(NamedTuple):
    """The plan of one turn, or of what an operator does at one time."""

    number: int
    owner: str
    """`OPERATOR`, or the key of an endpoint. Nobody else changes the same targets."""
    switches: tuple[tuple[str, bool], ...] = ()
    """Each has a *target*, such as `pool` or `pool/a`, and whether to pause it."""
    way: str = "call"
    """Or `post`, or `update` for the turn of a task. An operator uses a `client` or a `host`."""
    ending: str = "commits"
    """Or `rejects`, or `crashes`: then its first run crashes, and a later one rejects."""
    retries: bool = False
    seconds: float = 0
    """For how long the turn goes on afterwards."""


@dataclass
class Record:
    paused: dict[str, bool] = field(default_factory=dict)
    sent: list[int] = field(default_factory=list)


def limit_of(target):
    name, _, key = target.partition("/")
    return clusterkit.Limit(name)[key] if key else clusterkit.Limit(name)


async def switch(node, target, pauses):
    await (node.pause_limit if pauses else node.resume_limit)(limit_of(target))


def endpoint_classes(log, *, version=1, on_asyncio=False):
    """Return the usual class, and the one with secrets."""
    base = aio.DurableEntity if on_asyncio else clusterkit.DurableEntity
    limits = limits_of(version)

    class Endpoint(base[Record], kind="endpoint"):
        idle = IDLE

        @call
        async def change(self, plan: str) -> None:
            change = Change(*json.loads(plan))
            is_first = all(run.number != change.number for run in log.runs())
            with log.run(change, "retry" if change.retries else "turn", self.node.name):
                for target, pauses in change.switches:
                    self.state.paused[target] = pauses
                    await switch(self.node, target, pauses)
                if change.retries:
                    await self.deliver.retry()
                await either.sleep(change.seconds)
                if change.ending != "commits":
                    raise Broken if change.ending == "crashes" and is_first else Refused

        @saga(public=True, queue=True)
        async def update(self, run, plan: str) -> None:
            await run.update("change", self.change, plan)

        @saga(public=True, queue=True)
        async def deliver(self, run, plan: str) -> None:
            job = Job.of(json.loads(plan))
            [service] = job.services
            step = step_of(run, job, limits[service])
            await step(partial(self.serve, run, job, service))
            await run.update("sent", self.note_sent, job.number)

        async def serve(self, run, job, service) -> None:
            host = self.node.name
            with log.run(job, service, host, message_id=self.message_id) as noted:
                await either.sleep(job.seconds)
                if run.try_number <= job.failures:
                    noted.how = "sleeps"
                    raise RetryAfter(YEAR)

        def note_sent(self, number):
            self.state.sent.append(number)

    class Vault(Endpoint, kind="vault"):
        __clusterkit_secret__ = True

    return Endpoint, Vault
