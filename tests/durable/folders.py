"""Durable entities with awkward states, for the differential test."""

from contextlib import suppress
from dataclasses import dataclass, field, fields
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import trio
from pydantic import BaseModel

from clusterkit import DurableEntity, Log, call, feed, now, register, task
from clusterkit.errors import Rejected

STARTERS = ["inbox"]
"""A module's constant, which handlers assign into their states."""


@register
class Patch(BaseModel):
    name: str | None = None
    tags: list[str] = []


@dataclass
class Contents:
    edits: int = 0
    owner: str = ""
    names: list[str] = field(default_factory=list)
    recent: list[str] = field(default_factory=list)
    groups: dict[str, list[str]] = field(default_factory=dict)
    tags: set[str] = field(default_factory=set)
    text: str = ""
    number: int = 0
    ratio: float = 0.0
    price: Decimal | None = None
    token: UUID | None = None
    due: datetime | None = None
    patch: Patch | None = None


@dataclass
class Stamped(Contents):
    origin: datetime = field(default_factory=now)


@dataclass
class Numbered(Contents):
    origin: UUID = field(default_factory=uuid4)


def subclass(base):
    """Return a class such as database drivers have for their values."""
    return type(f"Driver{base.__name__}", (base,), {})


def leaf(name, base, *args):
    return name, subclass(base)(*args), base(*args)


TEXTS = [
    "",
    "a\0b",
    "\ufffd0000",
    "é e\u0301 😀",
    "'\"\\%_\n",
    "\u2028",
    "x" * 3000,
    "NaN",
]
PLAIN = {
    "text": TEXTS,
    "number": [-1, 2**53 + 1, 2**63, -(2**63)],
    "ratio": [-0.0, 0.1, 1e300, 5e-324, float("inf"), float("nan")],
    "price": [Decimal("1.10"), Decimal("-0"), Decimal("1E+30"), None],
    "due": [
        datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")),
        datetime(1, 1, 2, tzinfo=UTC),
        datetime(2026, 1, 1),  # noqa: DTZ001
    ],
    "tags": [set(), {"b", "a", "é", "\0"}],
    "names": [[], ["a", "a"], TEXTS[:5]],
    "groups": [{"z": ["1"], "a": [], "\0": ["2"]}],
}
VALUES = [(name, value) for name, values in PLAIN.items() for value in values]
PATCHES = [Patch(), Patch(name="ann"), Patch(name=None), Patch(tags=["a"])]
LEAVES = [
    leaf("text", str, "leaf"),
    leaf("number", int, 7),
    leaf("price", Decimal, "2.50"),
    leaf("token", UUID, "12345678123456781234567812345678"),
    leaf("due", datetime, 2026, 7, 1, 10, 0, 0, 0, UTC),
    ("number", -(10**40), -(10**40)),  # no message can carry these two
    ("text", "\ud800", "\ud800"),
]
"""Each has a field, what a handler assigns to it, and what the next turn finds there."""


def edit(state, how, *args):
    """Change a state. The entities and their model share this."""
    state.edits += 1
    match how, *args:
        case "set", name, value:
            setattr(state, name, value)
        case "append", name:
            state.names.append(name)
        case ("copy",):
            state.recent = state.names[:]
        case "append to groups", name:
            for key in state.groups:
                state.groups[key].append(name)
        case "tag", name:
            state.tags ^= {name}
        case "rename", name:
            state.patch = state.patch or Patch()
            state.patch.name = name
        case "tag the patch", name:  # in place, so the field stays unset
            state.patch = state.patch or Patch()
            state.patch.tags.append(name)
        case _:
            raise AssertionError(how)


def describe(state):
    """Return the contents as plain text. A subclass's value counts as its base's."""
    found = {}
    for name in (one.name for one in fields(Contents)):
        value = getattr(state, name)
        value = next((plain for _, given, plain in LEAVES if value is given), value)
        shown = sorted(value) if isinstance(value, set) else value
        found[name] = f"{type(value).__name__} {shown!a}"
    found["set in patch"] = state.patch and sorted(state.patch.model_fields_set)
    return found


def describe_page(entries):
    """Return a page as plain text, and then spoil its values, which must be copies."""
    page = [(entry.number, describe(entry.value)) for entry in entries]
    for entry in entries:
        entry.value.names.append("spoilt")
    return page


def origin_of(state):
    return str(state.origin) if hasattr(state, "origin") else None


class Handlers:
    """What all kinds do. `released` has the names of the tasks that may go on."""

    history = Log(Contents)

    def __init__(self, released):
        self.released = released

    def change(self, *change):
        edit(self.state, *change)
        self.changes.publish(self.changes())

    @feed
    def changes(self):
        return describe(self.state)["edits"], self.state.names

    @call
    def read(self):
        return describe(self.state), origin_of(self.state)

    @call
    def names(self):
        return self.state.names

    @call
    def clock_moves(self):
        first = now()  # a real clock may show one microsecond several times
        return any(now() > first for _ in range(10_000))

    @call
    def write(self, change):
        self.change(*change)
        return self.state.edits

    @call
    def huge(self):
        self.change("append", "undone")
        return 10**40

    @call
    def assign_leaf(self, index):
        self.change("set", *LEAVES[index][:2])

    @call
    def types(self):
        return [
            type(getattr(self.state, one.name)).__name__ for one in fields(Contents)
        ]

    @call
    def take(self, names):
        names.append("taken")
        self.change("set", "names", names)

    @call
    async def fail(self, change, how):
        """Leave one effect of each sort, and have them undone."""
        self.change(*change)
        await self.ref.post(type(self).write, change)
        await self.remind("undone", after=timedelta(days=1))
        await self.work["undone"].start(change)
        self.history.trim(before=self.record())
        match how:
            case "reject":
                raise Rejected(how)
            case "delete and reject":
                self.delete()
                raise Rejected(how)
            case "crash":
                raise ValueError(how)
            case "misfit":
                self.state.number = "seven"
            case "share and change a constant":
                self.state.names = STARTERS
                STARTERS[0] += "!"
            case "share and change a constant deep down":
                self.state.groups["starters"] = STARTERS
                STARTERS[0] += "!"
            case "share a field and crash":
                self.state.recent = self.state.names
                raise ValueError(how)

    @call
    def refuse(self):
        raise Rejected("never")

    @call
    async def send(self, kind, key, change):
        receiver = self.node.entity(KINDS[kind], key)
        if change is None:
            await receiver.post(KINDS[kind].refuse)
        else:
            await receiver.post(KINDS[kind].write, change)
            spoil(change)

    @call
    async def plan(self, name, seconds):
        await self.remind(name, after=seconds)

    @call
    async def unplan(self, name):
        await self.cancel_reminder(name)

    async def handle_reminder(self, reminder):
        self.change("append", reminder.name)

    @call
    async def begin(self, name, change):
        await self.work[name].start(change)
        spoil(change)

    @task(durable=True)
    async def work(self, run, change):
        while run.key not in self.released:
            await trio.sleep(0.005)
        async with run.turn():
            self.change(*change)
        return run.key

    @work.ended
    def worked(self, run):
        self.change("append", f"{run.result} {run.outcome}")

    @call
    async def order(self, name, change):
        await self.saga[name].start(change)

    @task(durable=True)
    async def saga(self, run, change):
        """Carry the contents through stored results, until a tag lets it record them."""

        async def echo(contents) -> Contents:
            return contents

        def refuse():
            self.change("append", "undone")
            raise Rejected

        await run.update("change", self.change, *change)
        contents = await run.step("echo", echo, await run.update("copy", self.contents))
        with suppress(Rejected):
            await run.update("refuse", refuse)
        await run.sleep("nap", 0.001)
        await run.until("signed", lambda: run.key in self.state.tags)
        await run.update("record", self.history.append, contents)

    def contents(self) -> Contents:
        """Return the contents. They share their lists with the state, which goes on."""
        return Contents(
            **{f.name: getattr(self.state, f.name) for f in fields(Contents)}
        )

    @call
    def record(self):
        return self.history.append(self.contents())

    @call
    async def record_and_write(self, change, bounds):
        self.record()
        self.change(*change)
        return await self.page(bounds)

    @call(read_only=True)
    async def page(self, bounds):
        describe_page(await self.history.read(**bounds))
        return self.history.last_number, describe_page(
            await self.history.read(**bounds)
        )

    @call
    def trim(self, before):
        self.history.trim(before=before)

    @call
    async def erase_and_record(self):
        self.record()
        self.delete()
        self.record()
        return await self.page({"limit": 5})

    @call
    def erase(self):
        self.delete()

    @call
    async def erase_and_post(self, change):
        await self.ref.post(type(self).write, change)
        self.delete()


def spoil(value):
    """Change an argument or a result in place, at each depth, after it was passed on."""
    if isinstance(value, Patch):
        value.name = "spoilt"
    elif isinstance(value, list | tuple | dict):
        for item in value.values() if isinstance(value, dict) else value:
            spoil(item)
    if isinstance(value, list):
        value.append("spoilt")
    elif isinstance(value, set):
        value.add("spoilt")


class Plain(Handlers, DurableEntity[Contents], kind="plain", index=["text"]):
    pass


class WithTime(Handlers, DurableEntity[Stamped], kind="time", index=["text"]):
    pass


class WithId(Handlers, DurableEntity[Numbered], kind="id", index=["text"]):
    pass


class WithInit(Handlers, DurableEntity[Contents], kind="init", index=["text"]):
    async def init(self):
        self.state.owner = self.key


KINDS = {"plain": Plain, "time": WithTime, "id": WithId, "init": WithInit}
