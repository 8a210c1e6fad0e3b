"""On both engines the pages of a query hold what a filter and a sort in Python give."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from enum import Enum, IntFlag
from functools import partial
from random import Random
from typing import Literal, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

from pydantic import BaseModel

from clusterkit import DurableEntity
from clusterkit.actors.stateful import state_codec
from tests.durable.inspection.orders import NOON, pages_of
from tests.store.nodes import node_with


class Size(Enum):
    LARGE = 10
    SMALL = 9


class Rights(IntFlag):
    READ = 1
    WRITE = 2


@dataclass
class Thing:
    text: str | None
    long: str
    number: int | None
    big: int
    flag: bool
    size: Size | None
    rights: Rights
    word: Literal["b", "a"]
    id: UUID
    moment: datetime | None
    day: date
    clock: time


TWICE = datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
VALUES = {
    "text": [None, "", "a", "a\0", "a\0b", "A", "' or 1=1 --", "%s", "null", "1", "é"],
    "long": [
        "x" * 399,
        "x" * 400,
        "x" * 400 + "a",
        "x" * 400 + "b",
        "\ud800",
        "\ufffd",
    ],
    "number": [None, -(2**63), -10, -9, 0, 9, 10, 2**63 - 1],
    "big": [-(2**70), -(2**64), 1, 2**64, 2**70],
    "flag": [False, True],
    "size": [None, *Size],
    "rights": [Rights(0), Rights.READ, Rights(3)],
    "word": ["a", "b"],
    "id": [UUID(int=10), UUID(int=9), UUID(int=2**127)],
    "moment": [
        *(
            None,
            NOON,
            NOON.astimezone(ZoneInfo("Asia/Tokyo")),
            NOON + timedelta(0, 0, 1),
        ),
        *(TWICE, TWICE.replace(fold=1), TWICE.astimezone(UTC)),
    ],
    "day": [date(999, 1, 1), date(2026, 1, 31), date(2026, 2, 1)],
    "clock": [time(9), time(9, 0, 0, 1), time(10)],
}
UNORDERED = {"long", "big"}  # beyond the limits of an index only equality holds
INDEXES = [
    ("text", "number", "moment"),
    ("flag", "size", "word", "text"),
    ("moment", "day", "clock"),
    ("rights", "id"),
    ("long", "big", "number"),
]


class Things(DurableEntity[Thing | None], kind="thing", index=INDEXES):
    pass


def rank(value):
    if isinstance(value, datetime):
        return True, value.astimezone(UTC)
    return value is not None, value.value if isinstance(value, Enum) else value


async def put(node, cls, kind, states):
    def insert(transaction):
        for key, state in states.items():
            value = state_codec(cls).write(state, {})
            sql = "insert into ck_state values (:kind, :key, 1, 0, :value)"
            transaction.execute(sql, kind=kind, key=key, value=value)

    await node.store.database().transact(insert)


async def test_pages_agree_with_a_model(store_url):
    rng, hits = Random(1), 0
    things = {
        f"{rng.choice('aAé_😀')}{n}": Thing(*map(rng.choice, VALUES.values()))
        for n in range(60)
    }
    async with node_with(store_url, entities=[Things]) as node:
        await put(node, Things, "thing", things | {"none": None})
        for index, n in [(i, n) for i in INDEXES for n in range(len(i) + 1)] * 2:
            like = rng.choice([*things.values()])
            where = {name: getattr(like, name) for name in rng.sample(index[:n], n)}
            is_descending = n < len(index) and rng.random() < 0.5
            order = "-" * is_descending + index[n] if n < len(index) else None
            limit = rng.choice([2, 7, 100] if n else [25])
            pages = await pages_of(node.find, Things, where, order=order, limit=limit)
            found = [item for page in pages for item in page]
            keys = [item.key for item in found]

            def ranks(names, key):
                return [rank(getattr(things[key], name)) for name in names]

            wanted = [*map(rank, where.values())]
            model = sorted(key for key in things if ranks(where, key) == wanted)
            if UNORDERED & {*index[n:]}:
                keys.sort()
            else:
                model.sort(key=partial(ranks, index[n:]))
                model = model[::-1] if is_descending else model
            assert keys == model, (where, order)
            assert all(repr(item.state) == repr(things[item.key]) for item in found)
            assert all(0 < len(page) <= limit for page in pages[:-1])
            hits += len(keys) > 1
        keys = await pages_of(node.keys, Things, limit=25)
        assert [key for page in keys for key in page] == sorted([*things, "none"])
    assert hits > 20


class Paid(BaseModel, use_enum_values=True):
    type: Literal["paid"] = "paid"
    size: Size


class Sent(TypedDict):
    type: Literal["sent"]
    size: int


class Parcel(DurableEntity[Paid | Sent | None], kind="parcel", index=["type"]):
    pass


class Letter(DurableEntity[Paid | None], kind="letter", index=["size"]):
    pass


async def test_models_typed_dicts_and_unions_of_them(sqlite_url):
    states = {"a": Paid(size=Size.SMALL), "b": Sent(type="sent", size=1)}
    async with node_with(sqlite_url, entities=[Parcel, Letter]) as node:
        await put(node, Parcel, "parcel", states)
        await put(node, Letter, "letter", {"a": states["a"]})
        for cls, where, key in (
            (Parcel, {"type": "paid"}, "a"),
            (Parcel, {"type": "sent"}, "b"),
            (Letter, {"size": Size.SMALL}, "a"),
            (Letter, {"size": 9}, "a"),
        ):
            [found] = (await node.find(cls, where)).items
            assert (found.key, found.state) == (key, states[key])
