"""The database's indexes give the positions that Python computes, on both engines."""

from dataclasses import asdict, dataclass
from datetime import UTC, datetime, timedelta
from enum import Enum
from functools import partial
from random import Random
from zoneinfo import ZoneInfo

from clusterkit import DurableEntity
from clusterkit.actors.durable import indexes_of
from clusterkit.actors.stateful import state_codec
from clusterkit.store.search.index_build import build
from clusterkit.store.search.indexes import StoredIndex
from clusterkit.store.search.pages import read_index, read_keys, read_kinds
from clusterkit.store.setup.preparation import add_view
from tests.store.nodes import node_with


class Colour(Enum):
    RED = "red"
    BLUE = "blue"


@dataclass
class Thing:
    text: str | None = ""
    número: int | None = 0  # noqa: PLC2401
    ck_flag: bool = False
    colour: Colour = Colour.RED
    moment: datetime | None = None


FIELDS = [("text", "número"), ("colour", "ck_flag", "moment"), "número"]


class Things(DurableEntity[Thing | None], kind="ck_thing", index=FIELDS):
    pass


BY_TEXT, BY_COLOUR, BY_NUMBER = indexes_of(Things)
TEXTS = [None, "", "a", "a\x01", "a b", "A", "'%s", '"\\', "é", "€" * 200, "😀", "null"]
NUMBERS = [None, -(2**70), -(2**63), -10, -9, -1, 0, 9, 10, 2**63 - 1, 2**63]
NOON = datetime(2026, 7, 1, 12, tzinfo=UTC)
MOMENTS = [
    None,
    NOON,
    NOON.astimezone(ZoneInfo("Asia/Tokyo")),
    NOON + timedelta(0, 0, 1),
]


def row_of(state):
    return state_codec(Things).write(state, {})


async def put(database, rows, kind="ck_thing"):
    def insert(transaction):
        for key, value in rows.items():
            transaction.execute(
                "insert into ck_state values (:kind, :key, 7, 0, :value)",
                kind=kind,
                key=key,
                value=value,
            )

    await database.transact(insert)


async def ask(database, query, *args, **options):
    return (await database.request(partial(query, *args, **options), "read"))[0]


async def built(database, index):
    stored = StoredIndex("ck_thing", index)
    await build(stored, database)
    return stored


async def all_keys(database, query, *args, **options):
    keys, after = [], None
    while True:
        page = await ask(database, query, *args, after=after, **options)
        keys += [row.key for row in page.rows]
        if (after := page.next) is None:
            return keys


def rank(value):
    return value is not None, value.value if isinstance(value, Enum) else value


async def test_pages_have_the_order_of_the_values(store_url):
    rng = Random(1)
    choices = TEXTS, NUMBERS, [False, True], list(Colour), MOMENTS
    things = {f"k{n}é": Thing(*map(rng.choice, choices)) for n in range(50)}
    async with node_with(store_url) as node:
        database = node.store.database()
        await put(database, {key: row_of(thing) for key, thing in things.items()})
        await put(database, {"none": row_of(None), "deleted": None})
        await put(database, {"other": row_of(Thing())}, "other")
        for index in indexes_of(Things):
            stored = await built(database, index)
            values = {k: [asdict(t)[n] for n in index.names] for k, t in things.items()}
            page = await ask(database, read_index, stored, [], limit=100)
            assert page.positions == sorted(
                index.prefix(values[key]) + key.encode() for key in things
            )
            ordered = sorted(things, key=lambda key: (*map(rank, values[key]), key))
            for n in range(len(index.fields) + 1):
                wanted = values[rng.choice(ordered)][:n]
                codes = [f.code(v) for f, v in zip(index.fields, wanted, strict=False)]
                expected = [key for key in ordered if values[key][:n] == wanted]
                keys = partial(all_keys, database, read_index, stored, codes, limit=17)
                assert await keys() == expected
                assert await keys(descending=True) == expected[::-1]


BROKEN = [
    b"",
    b"{",
    b'{"version":1,"state":',
    b'{"version":1,"state":{"text":"\xff"}',
    b'{"version":1,"state":{"text":1.5}}',
    b'{"version":1,"state":{"text":["a"]}}',
    b'{"version":1,"state":{}}',
    b'{"version":1,"state":"text"}',
    b'{"a":' + b"[" * 100_000,
    b"\x81\xa4text\xa1a\x00",
]


async def test_a_row_without_the_field_is_saved_and_named(store_url):
    async with node_with(store_url) as node:
        database = node.store.database()
        stored = await built(database, BY_TEXT)
        await database.transact(add_view)
        for value in BROKEN:
            await put(database, {"bad": value})
            page = await ask(database, read_index, stored, [b"ta\0"], limit=5)
            assert page.lacking == "bad", value
            assert await database.read("select key, version, state from ck_entity")
            await database.transact(lambda t: t.execute("delete from ck_state"))
        await put(database, {"old": b'{"version":1,"state":{"text":"a"}}'})
        for text, lacking in ("a", "old"), ("b", None):
            codes = [BY_TEXT.fields[0].code(text)]
            page = await ask(database, read_index, stored, codes, limit=5)
            assert page.lacking == lacking


@dataclass
class Texts:
    a: str
    b: str
    c: str
    d: str


async def test_the_widest_entry_fits_into_an_index_of_postgresql(postgres_url):
    class Wide(DurableEntity[Texts | None], index=[("a", "b", "c", "d")]):
        pass

    rng = Random(2)
    texts = [
        "".join(chr(rng.randrange(0x10000, 0x10FFFF)) for _ in range(256))
        for _ in range(5)
    ]
    async with node_with(postgres_url) as node:
        database = node.store.database()
        stored = await built(database, *indexes_of(Wide))
        await put(database, {texts[4]: state_codec(Wide).write(Texts(*texts[:4]), {})})
        assert await all_keys(database, read_index, stored, [], limit=1) == [texts[4]]


async def test_pages_of_keys_and_their_size(store_url):
    keys = [
        "a",
        "a%",
        "a_b",
        "ab",
        "a\U0010ffff",
        "a\U0010ffffz",
        "b",
        "\ud7ffx",
        "\ue000",
    ]
    async with node_with(store_url) as node:
        database = node.store.database()
        await put(database, {key: key.encode() * 50 for key in keys} | {"aa": None})
        await put(database, {"gone": None}, "empty")
        await put(database, {"x": b"1"}, "z")
        await put(database, {"x": b"1"}, "_table:t")
        assert await ask(database, read_kinds) == ["ck_thing", "z"]
        for prefix in "", "a", "a%", "a_", "a\U0010ffff", "\ud7ff", "\U0010ffff":
            found = await all_keys(
                database, read_keys, "ck_thing", prefix=prefix, limit=2
            )
            assert found == [key for key in keys if key.startswith(prefix)]
        page = await ask(database, read_keys, "ck_thing", limit=1)
        assert page == ([("a", 7, 50, b"")], "a")
