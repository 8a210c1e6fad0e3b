"""The work of the roster's world, and the judge of who may disturb it."""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import NamedTuple

import trio

from clusterkit import DurableEntity, GenServer, TaskRun, call, cast, saga, task

GRACE = 600.0
"""Longer than any work. So no move to a key's new owner cancels a task or a step."""

STEPS = 4


class Violation(NamedTuple):
    """A kind of `promised.ROSTER`, and what has happened."""

    promise: str
    text: str


class KeptTasks:
    """Judges that nothing runs again, or gives up, after it has begun on a healthy host.

    A *piece* is a task without steps, or one step. The judge has three excuses:

    - A caller on the other side has used the piece's entity.
    - The entity has a post, a reminder or a parked saga, and has started on a host of the
      other side after that host has had a caller.
    - A host was taken for dead, and has returned to hosts that it has never met. The entity
      has started on one of the two sides, before they have met.

    Args:
        has_rival: Returns whether a host is on such a side now.

    Attributes:
        healthy: The hosts that have reached the store and a majority since they started.
        has_stored_work: The keys with a post, a reminder or a parked saga.
        has_paused: The hosts that have been frozen briefly. No promise covers them.
        holds_callers: Whether new hosts must hold their callers until they have met. No
            promise says so, but they do if nothing else happens.
        kind: That of its violations.
    """

    def __init__(self, tell, violations, has_rival):
        self.healthy, self.has_stored_work, self.counts = set(), set(), Counter()
        self.has_paused, self.holds_callers, self._has_rival = set(), False, has_rival
        self.kind = "kept"
        self._tell, self._violations = tell, violations
        self._began_on = {}  # by key and piece
        self._excused, self._called_hosts = set(), set()
        self._visits = defaultdict(list)

    def begin_life(self, host, *, is_healthy):
        self._began_on = {piece: h for piece, h in self._began_on.items() if h != host}
        self._called_hosts.discard(host)
        if is_healthy:
            self.healthy.add(host)

    def note_far_caller(self, host, key):
        self._called_hosts.add(host)
        self._excused.add(key)

    def note_entity(self, host, key):
        self._tell(f"  {host} loads key {key}")
        self._visits[key].append(host)
        is_called = host in self._called_hosts and key in self.has_stored_work
        if is_called or self._has_rival(host):
            self._excused.add(key)

    def note_start(self, host, key, piece):
        self._tell(f"  {host} begins {piece} of key {key}")
        self.note_loss(key, piece, f"starts again on {host}")
        self._began_on[key, piece] = host
        self.counts["pieces on healthy hosts"] += host in self.healthy

    def note_loss(self, key, piece, what):
        if (host := self._began_on.get((key, piece))) not in self.healthy:
            return
        if self.kind == "blackout" and {*self._visits[key]} == {host}:
            return  # a commit has failed in the outage, which restarts its entity
        kind = "pause" if host in self.has_paused else self.kind
        if key in self._excused:
            if not self.holds_callers:
                self.counts["excused"] += 1
                return
            kind = "callers"
        text = f"{piece} of key {key} began on the healthy host {host}, and {what}"
        self._tell(f"WRONG: {text}")
        text += f"; {self._visits[key]} have loaded the key"
        self._violations.append(Violation(kind, text))


class Model(GenServer):
    """An actor that makes the start of its host slow."""

    def __init__(self, seconds):
        self.seconds = seconds

    async def init(self) -> None:
        await trio.sleep(self.seconds)


class Report(DurableEntity[None], kind="report"):
    """A second kind, which only some hosts run. Its sagas merely have to end."""

    @call
    async def begin(self, until: float) -> None:
        await self.write.start(until)

    @saga
    async def write(self, run: TaskRun, until: float) -> None:
        await run.step("write", trio.sleep_until, until)


def job_class(kept, *, hooks_remind):
    """Return a class whose state lists the work that has ended."""

    class Job(DurableEntity[list[str]], kind="job"):
        idle = 1.0

        async def init(self) -> None:
            kept.note_entity(self.node.name, int(self.key))

        @call
        async def begin(self, work: dict[str, float]) -> None:
            for what, seconds in work.items():
                if what == "remind":
                    await self.remind(what, after=seconds)
                elif what == "post":
                    sender = self.node.entity(Job, -int(self.key))
                    await sender.post(Job.post_later, seconds)
                else:
                    await getattr(self, what).start(trio.current_time() + seconds)

        @call
        def look(self, is_far: bool) -> list[str]:
            if is_far:
                kept.note_far_caller(self.node.name, int(self.key))
            return self.state

        @cast
        async def post_later(self, seconds: float) -> None:
            await self.remind("send", after=seconds)

        @cast
        def receive(self) -> None:
            self.state.append("post")

        async def handle_reminder(self, reminder) -> None:
            if reminder.name == "send":
                await self.node.entity(Job, -int(self.key)).post(Job.receive)
            elif reminder.name == "remind":
                self.state.append("remind")

        @task(durable=True, attempts=1, grace=GRACE)
        async def render(self, run: TaskRun, until: float) -> None:
            await self.work("render", until)

        @render.ended
        async def rendered(self, run: TaskRun) -> None:
            self.state.append("render")
            if run.error:
                what = f"ends with {run.error!r} on {self.node.name}"
                kept.note_loss(int(self.key), "render", what)
            if hooks_remind and int(self.key) in kept.has_stored_work:
                await self.remind("tidy", after=1)

        @saga(grace=GRACE)
        async def ship(self, run: TaskRun, until: float) -> None:
            for n in range(STEPS):
                await run.step(f"step {n}", self.part, n, until)

        @ship.ended
        def shipped(self, run: TaskRun) -> None:
            self.state.append(repr(run.error) if run.error else "ship")

        @saga(grace=GRACE)
        async def park(self, run: TaskRun, until: float) -> None:
            await run.sleep("wait", max(0.0, until - trio.current_time()))
            await run.step("wake", self.wake)

        @park.ended
        def woken(self, run: TaskRun) -> None:
            self.state.append(repr(run.error) if run.error else "park")

        async def part(self, n: int, until: float) -> None:
            now = trio.current_time()
            await self.work(f"step {n}", now + (until - now) / (STEPS - n))

        async def wake(self) -> None:
            await self.work("the step after the sleep", trio.current_time() + 3)

        async def work(self, piece: str, until: float) -> None:
            kept.note_start(self.node.name, int(self.key), piece)
            await trio.sleep_until(until)

    return Job
