"""A durable entity with slow handlers and tasks, and a record of their runs."""

from __future__ import annotations

from dataclasses import dataclass, field

import trio

from clusterkit import DurableEntity, Rejected, call, task
from clusterkit.testing import simulated

once = simulated(seeds=[0])


@dataclass
class Seen:
    runs: list = field(default_factory=list)
    starts: list = field(default_factory=list)
    tasks: list = field(default_factory=list)


def desk_with(seen, grace=0):
    class Desk(DurableEntity[list[str]], kind="till"):
        async def init(self):
            seen.starts.append(trio.current_time())

        @call
        async def work(self, seconds: float, how: str = "reads"):
            seen.runs.append(how)
            if how != "reads":
                self.state.append(how)
            await trio.sleep(seconds)
            if how == "rejects":
                raise Rejected("declined")
            if how == "crashes":
                raise ValueError("broken")
            return how

        @call
        def note(self, text: str):
            self.state.append(text)

        @call
        def notes(self):
            return self.state

        @call
        async def charge(self, seconds: float = 0):
            await trio.sleep(seconds)
            await self.committed()
            seen.runs.append(list(self.state))

        @call
        async def begin(self, seconds: float, key: str = ""):
            await self.job[key].start(seconds)

        @task(durable=True, grace=grace)
        async def job(self, run, seconds):
            seen.tasks.append("begun")
            try:
                await trio.sleep(seconds)
            except trio.Cancelled:
                seen.tasks.append("cut")
                raise

        @job.ended
        def ended(self, run):
            seen.tasks.append(run.outcome)

    return Desk
