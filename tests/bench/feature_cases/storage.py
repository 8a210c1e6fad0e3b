"""Durable entities, with their logs, posts, reminders and indexes; locks and tables."""

import itertools
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import pydantic

from clusterkit import Log, Rejected, Reminder, TaskRun, call, saga

from .harness import ACTORS, FLAT, PATIENCE, Goal, case, count_of, done, rows, visit

ROWS = {"unit": "rows of 100 B"}
WRITE = {**ROWS, "floor": "sqlite.write"}
LOAD = {**ROWS, "floor": "json.loads", "on": ACTORS}
COMMIT = {"floor": "sqlite.commit"}
LIKE_A_WRITE = (Goal("floor", 5, 1.3),)
LIKE_JSON = (Goal("floor", None, 4),)


@dataclass
class Line:
    sku: str
    count: int
    price: float
    note: str


@dataclass
class Order:
    changes: int = 0
    lines: list[Line] = field(default_factory=list)


class LineModel(pydantic.BaseModel):
    sku: str
    count: int
    price: float
    note: str


class OrderModel(pydantic.BaseModel):
    changes: int = 0
    lines: list[LineModel] = []


@dataclass
class Ticket:
    status: str = "open"
    number: int = 0


def order_class(bench, form="dataclass", **options):
    state, make, line = {
        "dataclass": (Order, Order, Line),
        "pydantic": (OrderModel, OrderModel, LineModel),
        "dict": (dict[str, Any], dict, dict),
    }[form]

    class Orders(bench.base.DurableEntity[state], kind="order", **options):
        history = Log(Line)

        @call
        def fill(self, count: int) -> None:
            self.state = make(changes=0, lines=[line(**row) for row in rows(count)])

        @call
        def change(self) -> None:
            if form == "dict":
                self.state["changes"] += 1
            else:
                self.state.changes += 1

        @call
        def look(self) -> int:
            return self.state.changes

        @call(read_only=True)
        def read(self) -> int:
            return self.state.changes

        @call
        def refuse(self) -> None:
            raise Rejected("no")

        @call(read_only=True)
        def leave(self) -> None:
            self.exit()

        @call
        def append(self, count: int) -> None:
            for row in rows(count):
                self.history.append(Line(**row))

    return Orders


def order_case(name, handler, text, *sizes, form="dataclass", **fields):
    """Declare a case that calls one handler of an entity with so many rows."""

    async def run(bench, size):
        async def operation():
            with suppress(Rejected):
                await done(ref.call(getattr(cls, handler)))

        ref = await bench.entity(cls := order_class(bench, form))
        await done(ref.call(cls.fill, size))
        await bench.time(operation)

    run.__doc__ = text
    case(f"durable.{name}", *sizes or (10, 1000), **fields)(run)


CHANGE = "change", "A call that changes one number in the state."
write_case = partial(order_case, **WRITE, goals=LIKE_A_WRITE)
write_case("dataclass", *CHANGE)
write_case("pydantic", *CHANGE, form="pydantic", on=ACTORS)
write_case("dict", *CHANGE, form="dict", on=ACTORS)
for kind in "dataclass", "pydantic", "dict":
    write_case(f"1mb.{kind}", *CHANGE, 10_000, form=kind, on=("loop",))
order_case("read_only", "read", "A read-only call that returns one number.", **ROWS)
order_case("unchanged", "look", "The same call without `read_only`.", **LOAD)
order_case("rejected", "refuse", "A call whose handler raises `Rejected`.", **LOAD)
order_case("load", "leave", "A call that loads the entity.", **LOAD, goals=LIKE_JSON)


@case("log.append", 1, 100, **WRITE)
async def log_append(bench, size):
    """A call that appends to a `Log`."""
    ref = await bench.entity(cls := order_class(bench))
    await bench.time(ref.call, cls.append, size)


@case("log.read", 10, 1000, unit="entries", floor="sqlite.row")
async def log_read(bench, size):
    """One entry of a page."""
    ref = await bench.entity(cls := order_class(bench))
    await done(ref.call(cls.append, size))
    await bench.time(lambda: ref.read(cls.history, limit=size), per=size)


def desk_class(bench):
    index = [("status", "number")]

    class Desk(bench.base.DurableEntity[Ticket], kind="desk", index=index):
        @call
        def receive(self) -> None:
            self.state.number += 1
            bench.tick()

        @call
        async def send(self, count: int, keys: int) -> None:
            for number in range(count):
                await self.node.entity(Desk, number % keys).post(Desk.receive)

        @call
        async def set_reminders(self, count: int, seconds: float) -> None:
            for number in range(count):
                await self.remind(f"reminder{number}", after=seconds)

        async def handle_reminder(self, reminder: Reminder) -> None:
            self.state.number += 1
            bench.tick()

    return Desk


@case("post.program", 10, 100, unit="posts", **COMMIT)
async def post_from_program(bench, size):
    """A post from the program to one entity, until it is handled."""
    ref = await bench.entity(cls := desk_class(bench))

    async def post():
        for _ in range(size):
            await done(ref.post(cls.receive))

    await bench.time(bench.ticks, size, post, per=size, rounds=2)


@case("post.handler", 10, 500, unit="posts", **COMMIT, on=ACTORS)
async def post_from_handler(bench, size):
    """A post from a handler to one of ten entities, until it is handled."""
    ref = await bench.entity(cls := desk_class(bench))
    await bench.time(bench.ticks, size, ref.call, cls.send, size, 10, per=size)


@case("reminder.set", 10, 500, unit="reminders", **COMMIT, on=ACTORS)
async def reminder_set(bench, size):
    """A call that replaces one of the entity's reminders."""
    ref = await bench.entity(cls := desk_class(bench))
    await ref.call(cls.set_reminders, size, 600)
    await bench.time(ref.call, cls.set_reminders, 1, 600)


@case("reminder.fire", 10, 300, unit="reminders", **COMMIT, on=ACTORS)
async def reminder_fire(bench, size):
    """Setting one of an entity's reminders, and handling it."""
    ref = await bench.entity(cls := desk_class(bench))
    remind = ref.call, cls.set_reminders, size, 0.01
    await bench.time(bench.ticks, size, *remind, per=size, rounds=2)


@case("reminder.entities", 5, 200, unit="entities", **COMMIT, on=ACTORS)
async def reminders_of_many(bench, size):
    """The same if each reminder has an entity of its own."""
    node = await bench.start(cls := desk_class(bench))

    async def remind(key):
        await node.entity(cls, key).within(PATIENCE).call(cls.set_reminders, 1, 0.01)

    await bench.time(bench.ticks, size, bench.together, size, remind, per=size)


async def stored_desks(bench, size):
    """Store so many entities; return the arguments of `find` for them."""
    ref = await bench.entity(cls := desk_class(bench))
    await done(ref.call(cls.send, size, size))
    query = cls, {"status": "open"}
    while await count_of(bench.node.find_all(*query)) < size:
        await bench.sleep(0.2)
    return query


@case("find.page", 5, 500, unit="items", floor="sqlite.row")
async def find_page(bench, size):
    """One item of a page of `find`."""
    query = await stored_desks(bench, size)
    find = partial(bench.node.find, *query, order="-number", limit=size)
    await bench.time(find, per=size)


@case("find.all", 5, 500, unit="items", floor="sqlite.row")
async def find_all(bench, size):
    """One item of `find_all`."""
    query = await stored_desks(bench, size)
    await bench.time(lambda: count_of(bench.node.find_all(*query)), per=size)


@case("find.states", 10, 1000, **LOAD, goals=LIKE_JSON)
async def find_states(bench, size):
    """One of four states in a page of `find`."""
    node = await bench.start(cls := order_class(bench, index=["changes"]))
    for key in range(4):
        await node.entity(cls, key).call(cls.fill, size)
    await bench.time(node.find, cls, {"changes": 0}, per=4)


@case("lock.free", 1, 100, unit="other locks", **COMMIT, goals=FLAT)
async def free_lock(bench, size):
    """Taking a free lock, and releasing it."""
    node = await bench.start(has_store=True)
    for number in range(size):
        await bench.keep(node.lock(f"held{number}"))
    await bench.time(visit, node.lock, "report")


@dataclass
class FlatItem:
    sku: str
    count: int


@dataclass(slots=True)
class SlottedItem:
    sku: str
    count: int


@dataclass
class TaggedItem:
    sku: str
    tags: list[str]


@dataclass
class NestedItem:
    sku: str
    part: FlatItem


class ModelItem(pydantic.BaseModel):
    sku: str
    count: int


STEP_ARGUMENTS = {
    "flat": lambda skus: [FlatItem(sku, 1) for sku in skus],
    "slots": lambda skus: [SlottedItem(sku, 1) for sku in skus],
    "lists": lambda skus: [TaggedItem(sku, ["new", "red"]) for sku in skus],
    "nested": lambda skus: [NestedItem(sku, FlatItem(sku, 1)) for sku in skus],
    "models": lambda skus: [ModelItem(sku=sku, count=1) for sku in skus],
    "dict": lambda skus: {sku: FlatItem(sku, 1) for sku in skus},
}
STEPS = 20


async def step_with_records(make, bench, size):
    records = make([f"sku-{number:06}" for number in range(size)])

    class Batch(bench.base.DurableEntity[None], kind="batch"):
        @saga(public=True)
        async def work(self, run: TaskRun) -> None:
            for number in range(STEPS):
                await run.step(f"count {number}", self.count, records)

        async def count(self, given) -> int:
            return len(given)

    async def work():
        await batch.post(Batch.work)
        await batch.result(Batch.work)

    batch = await bench.entity(Batch)
    await bench.time(work, per=STEPS)


for shape, make in STEP_ARGUMENTS.items():
    timed = partial(step_with_records, make)
    timed.__doc__ = "A step of a saga, which copies and checks its records."
    case(f"step.{shape}", 1, 2000, unit="records", on=("trio",))(timed)


@case("lock.queue", 5, 100, unit="tasks", **COMMIT, on=ACTORS, goals=FLAT)
async def lock_queue(bench, size):
    """One turn at a lock that all tasks of a node want at once."""
    lock = partial((await bench.start(has_store=True)).lock, "report", timeout=PATIENCE)
    await bench.time(bench.together, size, lambda _: visit(lock), per=size, rounds=2)


@case("semaphore", 2, 200, unit="places", **COMMIT, goals=FLAT)
async def semaphore(bench, size):
    """Taking a place of an idle semaphore, and releasing it."""
    node = await bench.start(has_store=True)
    await bench.time(lambda: visit(node.semaphore, "gpu", size=size))


async def table_with(bench, items):
    table = (await bench.start(has_store=True)).store.table("prices")
    for key, value in items.items():
        await done(table.set(key, value))
    return table


@case("table.get", 1, 100, **ROWS, floor="json.loads")
async def table_get(bench, size):
    """Reading a value."""
    await bench.time((await table_with(bench, {"tea": rows(size)})).get, "tea")


@case("table.set", 1, 100, **WRITE)
async def table_set(bench, size):
    """Replacing a value."""
    table, value, changes = await table_with(bench, {}), rows(size), itertools.count()
    await bench.time(lambda: table.set("tea", [next(changes), value]))


@case("table.field", 10, 1000, **WRITE, on=ACTORS)
async def table_field(bench, size):
    """Replacing one field of a hash."""
    fields, changes = {row["sku"]: row for row in rows(size)}, itertools.count()
    table = await table_with(bench, {"tea": fields})
    await bench.time(lambda: table.set_field("tea", "sku-000000", next(changes)))


@case(
    "table.items", 5, 300, unit="keys", floor="sqlite.row", goals=[Goal("trio", 2, 1)]
)
async def table_items(bench, size):
    """One item of an iteration over a table."""
    table = await table_with(bench, {row["sku"]: row for row in rows(size)})
    await bench.time(lambda: count_of(table.items()), per=size)
