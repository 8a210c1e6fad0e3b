"""Builds the classes of a drawn program from its features, on trio or asyncio.

Each effect changes the entity's state and the outside world. It may also be passed on to a
second entity, the ledger.
"""

import asyncio  # noqa: TID251 - entities of both fronts
import types
from types import SimpleNamespace

import trio

import clusterkit
from clusterkit import JobRun, Reminder, TaskRun, aio, call, cast, exists, saga
from tests.entities.twin.book import Book
from tests.entities.twin.features import (
    EXPIRY,
    FEATURES,
    KEYWORDS,
    PERIOD,
    MarkedJob,
    done,
)


class Thing:
    """What the entity or worker has in each program."""

    async def init(self):
        if self.case.init:
            await self.sleep(self.case.init)
        for name in self.case.features:
            if begin := getattr(self, f"begin_{name}", None):
                await begin()

    @property
    def is_leading(self):
        """Whether `init` begins lasting work: in the singleton, or else in each key."""
        return not self.case.always or self.key == self.case.keys[0]

    @property
    def account(self):
        """The key under which its effects count. All workers share one."""
        return self.case.keys[0] if self.case.base == "worker" else self.key

    def own_book(self):
        """Return the book in order to change it."""
        return self.book

    def mark(self, name):
        self.own_book().enter(name)

    async def record(self, name: str) -> None:
        self.mark(name)
        if via := self.case.via:
            ledger = self.classes.ledger
            ref = self.node.entity(ledger, self.account)
            await getattr(ref, via)(ledger.enter, name)

    async def note(self, name: str) -> None:
        if not self.outside.is_closed:
            self.outside.effect(self.account, name, self.node.name)
            await self.record(name)

    @call
    async def do(self, step: str, name: str, seconds: int) -> str:
        await getattr(self, f"on_{step}")(name, seconds)
        return name


class Untyped:
    def __init__(self):
        self.book = Book()

    @call
    def read(self) -> Book:
        return self.book


class Dumped(Untyped):
    def dump(self) -> Book:
        return self.book

    def load(self, value: Book) -> None:
        self.book = value


class Typed:
    @property
    def book(self):
        return self.state

    @call(read_only=True)
    def read(self) -> Book:
        return self.book


class MustExist(Typed):
    @property
    def book(self):
        return self.state if exists(self) else Book()

    def own_book(self):
        self.state = self.book
        return self.state


def keywords_of(case):
    keywords = {name: KEYWORDS[name][1] for name in case.features if name in KEYWORDS}
    if case.base == "worker":
        keywords["per_host"] = 2
    if case.always:
        keywords["always"] = [case.keys[0]]
    return {"kind": "thing", **keywords}


def bases_of(case, front):
    mixins = [FEATURES[name].mixin for name in {*case.features, "add"}]
    mixins.sort(key=lambda mixin: mixin.__name__)
    if "job" in case.features and case.base != "durable":
        mixins.append(MarkedJob)
    state, base = {
        "dump": (Dumped, front.Entity),
        "stateful": (Typed, front.StatefulEntity[Book]),
        "durable": (Typed, front.DurableEntity[Book]),
        "worker": (Untyped, front.Worker),
    }[case.base]
    return *mixins, MustExist if "must_exist" in case.features else state, Thing, base


def ledger_of(case, front):
    base = front.DurableEntity if case.via == "post" else front.StatefulEntity

    class Ledger(base[Book], kind="ledger"):
        @(cast if case.via == "cast" else call)
        def enter(self, name: str) -> None:
            self.state.enter(name)

        @call(read_only=True)
        def read(self) -> Book:
            return self.state

    return Ledger


def clerk_of(front):
    class Clerk(front.DurableEntity[None], kind="clerk"):
        @saga(public=True)
        async def answer(self, run: TaskRun, name: str, seconds: int) -> str:
            await run.sleep("think", seconds)
            return name

    return Clerk


def draft_of(front, outside):
    class Draft(front.DurableEntity[str], kind="draft"):
        """Its key is the name of an effect, which comes unless the draft is deleted."""

        @call
        async def write(self, owner: str) -> None:
            self.state = owner
            await self.remind("expire", after=EXPIRY)

        @call
        def discard(self) -> None:
            self.delete()

        def handle_reminder(self, reminder: Reminder) -> None:
            outside.effect(self.state, self.key, self.node.name)

    return Draft


def cron_of(front, case, classes):
    class Cron(front.GenServer):
        async def init(self):
            await done(self.node.once("cron", self.fire, every=PERIOD))

        async def fire(self, _run: JobRun) -> None:
            ref = reference(self.node, case, classes, case.keys[0])
            await ref.call(classes.thing.do, "add", "cron", 0)

    return Cron


def reference(node, case, classes, key):
    is_pool = case.base == "worker"
    return node.pool(classes.thing) if is_pool else node.entity(classes.thing, key)


def build(case, outside):
    """Return the program's classes, and the options of a host that runs them."""
    front, loop = (aio, asyncio) if case.front == "asyncio" else (clusterkit, trio)
    classes, has = SimpleNamespace(), set(case.features)
    shared = {"case": case, "outside": outside, "classes": classes, "front": front}
    body = {name: property(lambda _, one=one: one) for name, one in shared.items()}
    body |= {"sleep": staticmethod(loop.sleep), "__module__": __name__}
    if case.base != "worker":
        body["idle"] = case.idle
    classes.thing = types.new_class(
        "Drawn", bases_of(case, front), keywords_of(case), lambda it: it.update(body)
    )
    if case.via or "lookup" in has:
        classes.ledger = ledger_of(case, front)
    if "child" in has:
        classes.clerk = clerk_of(front)
    if "delete" in has:
        classes.draft = draft_of(front, outside)
    actors = {"cron": cron_of(front, case, classes)} if "cron" in has else {}
    return classes, {"entities": list(vars(classes).values()), "actors": actors}
