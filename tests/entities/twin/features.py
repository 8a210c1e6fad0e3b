"""The features that a program can have. Each is a mixin of its entity or its worker.

| a feature that | has | and the program |
|---|---|---|
| users ask for | `effects` | runs its method `on_<step>` for each step of a request |
| begins in `init` | a method `begin_<name>` | awaits that method there |
| only changes the class | neither | takes its methods and attributes |

`effects` is the model: plain Python that says what a request must bring about, and when.
"""

import inspect
from collections.abc import Callable
from dataclasses import dataclass

import clusterkit
from clusterkit import (
    JobRun,
    Limit,
    Log,
    Rejected,
    Reminder,
    TaskRun,
    Undo,
    call,
    cast,
    feed,
    saga,
    task,
)
from tests.entities.twin.book import Book

PLAIN = "dump", "stateful"
TYPED = "stateful", "durable"
DURABLE = ("durable",)
ENTITIES = *PLAIN, "durable"
BASES = *ENTITIES, "worker"

PERIOD = 3
"""The seconds between two runs of any periodic work."""

STEP = 2
"""The seconds between the steps of a request."""

EXPIRY = 10
"""The delay of a timer or reminder that the next step cancels."""

LINKS = {1: 2, 3: 3, 7: 7, 11: 8}
"""The seconds that a request may name, and the length of its chain of timers."""

LINK = 1.25
"""The seconds between two timers of a chain."""

CUT_BY_A_CRASH = frozenset({"task", "hook", "concurrent", "news", "tick", "loop"})
"""The features whose work a crash ends on a single host, too."""

CUT_BY_EXIT = CUT_BY_A_CRASH.union(
    {"timer", "equal", "chain", "debounce", "resume", "durable_task"}
)


@dataclass(frozen=True)
class Feature:
    name: str
    mixin: type
    bases: tuple[str, ...]
    effects: Callable[[str, int], list[tuple[str, float]]] | None = None
    """From a request's name and seconds to the names and delays of its effects."""
    then: str | None = None
    """The second step of a request. The first has the feature's name."""
    needs_store: bool = False
    needs_always: bool = False
    is_periodic: bool = False
    clashes: frozenset[str] = frozenset()


FEATURES = {}


def feature(name, bases, effects=None, **options):
    def add(mixin):
        FEATURES[name] = Feature(name, mixin, bases, effects, **options)
        return mixin

    return add


def after(delay):
    return lambda name, _seconds: [(name, delay)]


def as_named(name, seconds):
    return [(name, seconds)]


def never(_name, _seconds):
    return []


def links(name, seconds):
    return [(f"{name}.{n}", LINK * n) for n in range(1, LINKS[seconds] + 1)]


async def done(result):
    """Await what is a coroutine on asyncio only."""
    return await result if inspect.iscoroutine(result) else result


# Calls and casts


@feature("add", BASES, after(0))
class Add:
    async def on_add(self, name, _seconds):
        await self.note(name)


@feature("slow", BASES, after(0.5))
class Slow:
    async def on_slow(self, name, _seconds):
        await self.sleep(0.5)
        await self.note(name)


class Hearing:
    @cast
    async def hear(self, name: str) -> None:
        await self.note(name)


@feature("cast", PLAIN, after(0))
class Cast(Hearing):
    pass


@feature("concurrent", PLAIN, after(0.5))
class Concurrent:
    @call(concurrent=True, time_limit=30)
    async def beside(self, name: str) -> None:
        await self.sleep(0.5)
        await self.note(name)


@feature("untyped", PLAIN, lambda name, _: [(name, 0), (name, 0)])
class Untyped:
    async def handle_call(self, event, args, kwargs):
        await self.note(*args)

    async def handle_cast(self, event, args, kwargs):
        await self.note(*args)


@feature("reject", BASES, never)
class Reject:
    async def on_reject(self, name, _seconds):
        raise Rejected(name)


@feature("crash", (*TYPED, "worker"), never, clashes=CUT_BY_A_CRASH | {"terminate"})
class Crash:
    intensity = (20, 5.0)

    async def on_crash(self, name, _seconds):
        self.mark(name)  # the crash undoes this
        raise RuntimeError(name)


@feature("exit", ENTITIES, after(0), needs_store=True, clashes=CUT_BY_EXIT)
class Exit:
    async def on_exit(self, name, _seconds):
        await self.note(name)
        self.exit()


@feature("save", PLAIN, after(0), needs_store=True)
class Save:
    async def on_save(self, name, _seconds):
        await self.note(name)
        await self.save()


@feature("lock", BASES, after(0.2), needs_store=True)
class Lock:
    async def on_lock(self, name, _seconds):
        async with self.node.lock("door"):
            with self.outside.alone_in("the lock"):
                await self.sleep(0.2)
        await self.note(name)


@feature("compute", BASES, after(0))
class Compute:
    async def on_compute(self, name, _seconds):
        await self.note(await self.front.in_process(str, name))


@feature("post", DURABLE, after(0))
class Post:
    async def on_post(self, name, _seconds):
        await self.note(name)


@feature("repeat", DURABLE, after(0), then="repeat")
class Repeat:
    """Both steps have the same idempotency key."""

    async def on_repeat(self, name, _seconds):
        await self.committed()
        await self.note(name)


@feature("delete", DURABLE, never, then="discard")
class Delete:
    async def on_delete(self, name, _seconds):
        await self.draft(name).call(self.classes.draft.write, self.key)

    async def on_discard(self, name, _seconds):
        await self.draft(name).call(self.classes.draft.discard)

    def draft(self, name):
        return self.node.entity(self.classes.draft, name)


# Timers


class Timed:
    """A message is the name of an effect. In a chain, `/` and the last number follow it."""

    async def handle_info(self, message: str) -> None:
        name, _, last = message.partition("/")
        if name == "warm":
            return
        if last and not name.endswith(last):
            self.send_after(LINK, f"{name[:-1]}{int(name[-1]) + 1}/{last}")
        if name == "loop":
            self.send_after(PERIOD, name)
        self.book.due.pop(name, None)
        await self.note(name)


@feature("timer", ENTITIES, as_named)
class Timer(Timed):
    async def on_timer(self, name, seconds):
        self.send_after(seconds, name)


@feature("equal", ENTITIES, lambda *_: [("equal", 8)])
class EqualTimers(Timed):
    async def on_equal(self, _name, _seconds):
        self.send_after(8, "equal")


@feature("chain", ENTITIES, links)
class Chain(Timed):
    async def on_chain(self, name, seconds):
        self.send_after(LINK, f"{name}.1/{LINKS[seconds]}")


@feature("cancel", ENTITIES, never, then="disarm")
class CancelledTimer(Timed):
    async def on_cancel(self, name, _seconds):
        self.send_after(EXPIRY, name)

    async def on_disarm(self, name, _seconds):
        self.cancel_timer(name)


@feature("debounce", ENTITIES, after(STEP + EXPIRY), then="debounce")
class Debounce(Timed):
    async def on_debounce(self, name, _seconds):
        self.cancel_timer(name)
        self.send_after(EXPIRY, name)


@feature("resume", ENTITIES, as_named)
class ResumedTimer(Timed):
    """The state has the due time, and `init` sets the timer again."""

    async def on_resume(self, name, seconds):
        self.own_book().due[name] = clusterkit.now().timestamp() + seconds
        self.send_after(seconds, name)

    async def begin_resume(self):
        for name, due in self.book.due.items():
            self.send_after(max(0, due - clusterkit.now().timestamp()), name)


@feature("warm", BASES)
class TimerOfInit(Timed):
    async def begin_warm(self):
        self.send_after(2, "warm")


@feature("loop", ENTITIES, is_periodic=True)
class Loop(Timed):
    async def begin_loop(self):
        if self.is_leading:
            self.send_after(PERIOD, "loop")


@feature("tick", ENTITIES, is_periodic=True)
class Tick:
    async def begin_tick(self):
        if self.is_leading:
            self.run_every(PERIOD, self.tick)

    async def tick(self):
        await self.note("tick")


# Reminders and scheduled jobs


class Reminded:
    async def handle_reminder(self, reminder: Reminder) -> None:
        is_repeat = reminder.name != "beat" and reminder.name in self.book.counts
        if not is_repeat or self.case.base == "durable":  # see `REPEATED_REMINDER`
            await self.note(reminder.name)


@feature("remind", ENTITIES, as_named, needs_store=True)
class Remind(Reminded):
    async def on_remind(self, name, seconds):
        await self.remind(name, after=seconds)


@feature("snooze", ENTITIES, never, then="forget", needs_store=True)
class CancelledReminder(Reminded):
    async def on_snooze(self, name, _seconds):
        await self.remind(name, after=EXPIRY)

    async def on_forget(self, name, _seconds):
        if name in [one.name for one in await self.list_reminders()]:
            await self.cancel_reminder(name)


@feature("beat", ENTITIES, needs_store=True, is_periodic=True)
class Beat(Reminded):
    async def begin_beat(self):
        if self.is_leading:
            await self.remind("beat", every=PERIOD)


@feature("job", ENTITIES, needs_store=True, needs_always=True, is_periodic=True)
class Job:
    async def begin_job(self):
        if self.is_leading:
            method = self.call_itself if self.case.base == "durable" else self.job
            await done(self.node.once("job", method, every=PERIOD))

    async def call_itself(self, _run):
        await self.ref.call(type(self).do, "add", "job", 0)


class MarkedJob:
    """A durable entity cannot have this handler."""

    @cast
    async def job(self, _run: JobRun) -> None:
        await self.note("job")


@feature("cron", BASES, needs_store=True, is_periodic=True)
class Cron:
    """A named actor on each host has a job that calls the entity."""


# Tasks and sagas


class Working:
    async def work_for(self, run, name):
        await self.sleep(3)
        async with run.turn():
            await self.note(name)


@feature("task", (*PLAIN, "worker"), after(3))
class Task(Working):
    async def on_task(self, name, _seconds):
        await self.work[name].start(name)

    @task(grace=10)
    async def work(self, run: TaskRun, name: str) -> None:
        await self.work_for(run, name)


@feature("durable_task", DURABLE, after(3))
class DurableTask(Working):
    async def on_durable_task(self, name, _seconds):
        await self.work[name].start(name)

    @task(durable=True, grace=10, attempts=1)
    async def work(self, run: TaskRun, name: str) -> None:
        await self.work_for(run, name)


@feature("hook", BASES, after(1))
class Hook:
    async def on_hook(self, name, _seconds):
        await self.fetch[name].start()

    @task(grace=10)
    async def fetch(self, run: TaskRun) -> None:
        await self.sleep(1)

    @fetch.ended
    async def fetched(self, run: TaskRun) -> None:
        await self.note(run.key if run.outcome == "done" else f"{run.outcome} task")


class Stepping:
    async def act(self, name: str) -> None:
        self.outside.effect(self.key, name, self.node.name, self.message_id)
        await self.sleep(0.3)


@feature("saga", DURABLE, as_named)
class Saga(Stepping):
    async def on_saga(self, name, seconds):
        await self.flow[name].start(name, seconds)

    @saga
    async def flow(self, run: TaskRun, name: str, seconds: int) -> None:
        await run.sleep("wait", seconds)
        await run.step("act", self.act, name)
        await run.update("record", self.record, name)


@feature("limit", DURABLE, after(0.2))
class Limited(Stepping):
    async def on_limit(self, name, _seconds):
        await self.limited[name].start(name)

    @saga
    async def limited(self, run: TaskRun, name: str) -> None:
        await run.step("act", self.act_alone, name, limit=Limit("one", concurrency=1))
        await run.update("record", self.record, name)

    async def act_alone(self, name: str) -> None:
        with self.outside.alone_in("the limit"):
            await self.sleep(0.2)
        await self.act(name)


@feature("undo", DURABLE, as_named)
class Undone(Stepping):
    async def on_undo(self, name, seconds):
        await self.doomed[name].start(name, seconds)

    @saga(undo=True)
    async def doomed(self, run: TaskRun, name: str, seconds: int) -> None:
        await run.step("reserve", self.reserve, name, undo=self.release)
        await run.sleep("wait", seconds)
        raise Rejected(name)

    async def reserve(self, name: str) -> None:
        pass

    async def release(self, _undo: Undo[None], name: str) -> None:
        await self.act(name)

    @doomed.ended
    async def undone(self, run: TaskRun) -> None:
        await self.record(run.key)


@feature("until", DURABLE, after(STEP), then="approve")
class Until:
    async def on_until(self, name, _seconds):
        await self.waiting[name].start(name)

    async def on_approve(self, name, _seconds):
        self.own_book().approved.append(name)

    @saga
    async def waiting(self, run: TaskRun, name: str) -> None:
        await run.until("approval", lambda: name in self.book.approved)
        await run.update("note", self.note, name)


@feature("deadline", DURABLE, as_named)
class Deadline:
    async def on_deadline(self, name, seconds):
        await self.expiring[name].start(name, seconds)

    @saga
    async def expiring(self, run: TaskRun, name: str, seconds: int) -> None:
        try:
            async with run.timeout("deadline", seconds):
                await run.until("nothing", lambda: False)
        except TimeoutError:
            await run.update("note", self.note, name)


@feature("cleanup", DURABLE, after(STEP), then="abort")
class Cleanup:
    async def on_cleanup(self, name, _seconds):
        await self.endless[name].start(name)

    async def on_abort(self, name, _seconds):
        await self.endless[name].cancel()

    @saga
    async def endless(self, run: TaskRun, name: str) -> None:
        try:
            await run.sleep("wait", 3600)
        finally:
            await run.update("note", self.note, name)


@feature("child", DURABLE, as_named)
class Parent:
    async def on_child(self, name, seconds):
        await self.parent[name].start(name, seconds)

    @saga
    async def parent(self, run: TaskRun, name: str, seconds: int) -> None:
        clerk = self.classes.clerk
        ref = self.node.entity(clerk, name)
        answer = await run.child("ask", ref, clerk.answer, name, seconds)
        await run.update("note", self.note, answer)


@feature("queue", DURABLE, after(0))
class Queue(Stepping):
    """A user posts the saga, and awaits its result."""

    @saga(public=True, queue=True)
    async def queued(self, run: TaskRun, name: str) -> str:
        await run.step("act", self.act, name)
        await run.update("record", self.record, name)
        return name


# Channels, services and feeds


@feature("news", PLAIN, after(0), needs_always=True)
class News(Hearing):
    async def begin_news(self):
        if self.is_leading:
            await done(self.node.channels.subscribe("news.*", self.hear))


@feature("offer", ENTITIES)
class Offer:
    async def begin_offer(self):
        if self.is_leading:
            name = f"offer-{self.case.keys.index(self.key)}"
            await done(self.node.services.advertise(name, self.key))


@feature("watch", ENTITIES)
class Watched:
    @feed
    def live(self) -> Book:
        return self.book

    def mark(self, name):
        super().mark(name)
        self.live.publish(self.book)


# The class and its state


@feature("lookup", BASES)
class Lookup:
    async def begin_lookup(self):
        ledger = self.classes.ledger
        await self.node.entity(ledger, "settings").call(ledger.read)


@feature("terminate", PLAIN)
class Terminate:
    """The state counts the ends of its instances, however many those are."""

    async def terminate(self, reason):
        if not self.outside.is_closed:
            self.mark("terminate")
            self.outside.effect(self.key, "terminate", self.node.name)


@feature("log", DURABLE)
class Logged:
    history = Log(str)

    def mark(self, name):
        super().mark(name)
        self.history.append(name)


@feature("initial", TYPED)
class Initial:
    def initial(self) -> Book:
        return Book(title=self.key)


@feature("mailbox", BASES)
class SmallMailbox:
    mailbox = 16
    mailbox_policy = "wait"


KEYWORDS = {
    "version": (TYPED, 2),
    "keep_casts": (PLAIN, True),
    "index": (DURABLE, ["total"]),
    "must_exist": (DURABLE, True),
    "set_aside": (DURABLE, False),
}
"""The features that are keywords of the class, with their bases and values."""

for keyword, (allowed, _) in KEYWORDS.items():
    clashes = frozenset({"initial"} if keyword == "must_exist" else ())
    feature(keyword, allowed, clashes=clashes)(type(keyword, (), {}))
