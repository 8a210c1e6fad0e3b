"""Workshops whose work is slow, fails or kills its host, and customers who order it.

Each run of a handler or a step goes into a `Log` outside of the store, as a bill would. Its
turn adds the run's id to the journal. So the audit knows which runs counted, and which
were wasted. It runs in the simulator and on real processes.
"""

from __future__ import annotations

import json
import random
import time
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field

from clusterkit import DurableEntity, aio, call, task
from clusterkit.errors import ClusterError, Rejected, TaskGaveUp
from tests.fronts.kinds import either

from .audit import DONE, REJECTED, Request
from .bank import UNFINISHED as UNFINISHED_MESSAGES, Broken, Refused, outcome_of
from .workshop_audit import Run, Work

UNFINISHED = f"{UNFINISHED_MESSAGES} + (select count(*) from ck_task)"

MIX = {"call": 6, "post": 3, "relay": 2, "erased": 1, "reminder": 2, "task": 5}
"""How work reaches a workshop, with weights; see `Work.way`."""

ENDINGS = {
    "call": ("writes", "writes", "writes", "reads", "rejects", "group", "crashes"),
    "post": ("writes", "writes", "writes", "reads", "rejects"),
    "relay": ("writes", "writes", "undone"),
    "reminder": ("writes", "writes", "reads"),
}

FAILURES = {"": [0], "fails": [1, 3, 5], "crashes": [1, 2], "kills": [7]}
"""How often a work can meet its fate."""


class Log:
    """The runs of all hosts, and what they reach outside of their workshop.

    Attributes:
        client: The client of the program, through which some turns on trio post.
        kill: Kills a host soon, and returns whether it could.
    """

    def __init__(self, now):
        self.now, self._runs = now, {}
        self.client = self.kill = None

    def runs(self):
        return list(self._runs.values())

    def save(self, run):
        self._runs[run.id] = run

    @contextmanager
    def run(self, work, part, host, **fields):
        name = f"{work.number}/{part}/{random.getrandbits(32):08x}"
        self.save(run := Run(name, work.number, part, host, self.now(), **fields))
        try:
            yield run
            run.how = "finished"
        finally:
            run.ended = self.now()
            self.save(run)


class FileLog(Log):
    """A log that the processes of one machine share."""

    def __init__(self, path):
        super().__init__(time.monotonic)
        self._path = path

    def runs(self):
        *lines, _ = self._path.read_text().split("\n")  # the last may be half written
        return list({r["id"]: Run(**r) for r in map(json.loads, lines)}.values())

    def save(self, run):
        with self._path.open("a") as file:
            file.write(f"{json.dumps(asdict(run))}\n")


@dataclass
class Book:
    journal: list[str] = field(default_factory=list)
    plans: dict[str, str] = field(default_factory=dict)
    """By number, the `Work` of reminders and tasks."""


def workshop_class(log, *, on_asyncio=False, grace=0, attempts=5):
    """Return the class of the workshops. Work travels as JSON, called its plan."""
    base = aio.DurableEntity if on_asyncio else DurableEntity

    class Workshop(base[Book], kind="workshop"):
        idle = 20.0

        @call
        def journal(self):
            return self.state.journal

        @call
        async def handle(self, plan):
            await self.turn(Work.of(plan), "handler")
            return len(self.state.journal)

        async def handle_reminder(self, reminder):
            await self.handle(self.state.plans[reminder.name])

        @call
        async def order(self, plan):
            """Begin work that goes on after this turn."""
            work = Work.of(plan)
            name = str(work.number)
            with log.run(work, "order", self.node.name):
                self.state.plans[name] = plan
                if work.way == "task":
                    await self.job[name].start(plan)
                elif work.way == "reminder":
                    await self.remind(name, after=1)
                else:
                    has_client = log.client and not on_asyncio and work.number % 2
                    node = log.client if has_client else self.node
                    await node.entity(Workshop, work.key).post(Workshop.handle, plan)
            if work.ending == "undone":
                raise Refused

        async def turn(self, work, part, **fields):
            if work.confirms:
                asked = log.now()
                await self.committed()
                fields |= {"asked": asked, "seen": len(self.state.journal)}
            fields["message_id"] = self.message_id
            with log.run(work, part, self.node.name, **fields) as run:
                await self.toil(work, run)
            if work.ending != "reads":
                self.state.journal.append(run.id)
            if work.ending == "group":
                raise ExceptionGroup("as from a TaskGroup", [Refused()])
            if work.ending in {"rejects", "crashes"}:
                raise Refused if work.ending == "rejects" else Broken

        def meets_fate(self, work):
            met = sum(
                r.number == work.number and r.how == work.fate for r in log.runs()
            )
            return met < work.failures

        async def toil(self, work, run):
            if work.fate in {"fails", "kills"} and run.part != "hook":
                await either.sleep(0.1)
                if work.fate == "fails" and self.meets_fate(work):
                    run.how = "fails"
                    raise Broken
                if self.meets_fate(work) and log.kill(run.host):
                    run.how = "kills"
                    await either.sleep_forever()
            if seconds := work.hook_seconds if run.part == "hook" else work.seconds:
                await either.sleep(seconds)

        @task(durable=True, grace=grace, attempts=attempts)
        async def job(self, run, plan):
            work = Work.of(plan)
            with log.run(work, "begin", self.node.name) as beginning:
                pass
            async with run.turn():
                done = sum(
                    line.startswith(f"{work.number}/step")
                    for line in self.state.journal
                )
                if work.notes_begin:
                    self.state.journal.append(beginning.id)
            for number in range(done, work.steps):
                with log.run(work, f"step {number}", self.node.name) as step:
                    await self.toil(work, step)
                async with run.turn():
                    self.state.journal.append(step.id)
                    if work.fate == "crashes" and self.meets_fate(work):
                        step.how = "crashes"
                        log.save(step)
                        raise Broken

        @job.ended
        async def job_ended(self, run):
            plan = self.state.plans[run.key]
            if isinstance(run.error, Broken):
                await self.job[run.key].start(plan)
            else:
                is_given_up = isinstance(run.error, TaskGaveUp)
                told = "gave up" if is_given_up else repr(run.error or "")
                await self.turn(Work.of(plan), "hook", error=told.strip("'"))

    return Workshop


class Customers:
    """Draw work, order it, and note what they were told.

    Args:
        workshop: The class.
        now: Returns the time of the log.
        keys: The number of workshops.
        mix: As `MIX`.
        lengths: The seconds that a handler or a step can take.
        fates: One of these befalls each post, reminder and task. Only one work kills.
    """

    def __init__(self, workshop, now, keys, mix, lengths, fates=("",)):
        self.workshop, self._now = workshop, now
        self.keys = [f"w{n}" for n in range(keys)]
        self._mix, self._lengths, self._fates = mix, lengths, fates
        self.works, self.requests, self.answers = [], {}, []

    def draw(self, rng):
        [way] = rng.choices(list(self._mix), list(self._mix.values()))
        ending = rng.choice(ENDINGS.get(way, ["writes"]))
        fate = rng.choice(self._fates) if way != "call" and ending == "writes" else ""
        is_second = fate == "kills" and any(work.fate == fate for work in self.works)
        if is_second or (fate == "crashes" and way != "task"):
            fate = ""
        return self.add(
            way=way,
            key=rng.choice(self.keys),
            seconds=rng.choice(self._lengths),
            ending=ending,
            confirms=rng.random() < 0.5,
            fate=fate,
            failures=rng.choice(FAILURES[fate]),
            steps=rng.choice([1, 1, 2, 4]) * (way == "task"),
            hook_seconds=rng.choice([0, 0, rng.choice(self._lengths)]),
            notes_begin=rng.random() < 0.5,
            sender=rng.choice(self.keys),
        )

    def add(self, **fields):
        self.works.append(work := Work(len(self.works), **fields))
        return work

    async def order(self, node, caller, work):
        """Send the request that begins a work; return the `Request`."""
        workshop, ref = self.workshop, node.entity(self.workshop, work.first_key)
        send = ref.post if work.way == "post" else ref.call
        handler = workshop.handle if work.way in {"call", "post"} else workshop.order
        request = self.requests[work.number] = Request(caller, self._now())
        try:
            lines = await send(handler, work.plan)
        except Rejected:
            request.outcome = REJECTED
        except ClusterError as error:
            request.outcome, request.error = outcome_of(error), repr(error)
        else:
            request.outcome = DONE
            self.answers.append((work.key, self._now(), lines or 0))
        request.ended = self._now()
        return request

    async def journals(self, node):
        """Return the ids of all runs that have counted."""
        lines = []
        for key in self.keys:
            ref = node.entity(self.workshop, key)
            for _ in range(20):  # a workshop whose work never ends is busy
                with suppress(ClusterError):
                    lines += await ref.call(self.workshop.journal)
                    break
        return lines
