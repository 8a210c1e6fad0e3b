"""The annotations of `dump`, `load` and `merge` let a value contain the program's classes."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import dataclass, make_dataclass
from enum import Enum
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import trio

from clusterkit import Entity, call
from clusterkit.cli.entity.next_release import NextRelease
from clusterkit.errors import ConfigError, RemoteFault
from clusterkit.testing import simulated

pytestmark = pytest.mark.usefixtures("own_names")
once = simulated(seeds=[0])
OURS = Path(__file__).parents[2]


def keeper(make, **annotations):
    """Return a class whose value `make` returns; `annotations` are by the method's name."""

    class Keeper(Entity):
        value = None

        def dump(self):
            return self.value

        def load(self, value):
            self.value = value

        def merge(self, value):
            pass

        @call
        def fill(self):
            self.value = make()

        @call
        def is_kept(self):
            return self.value == make()

    for name, annotation in annotations.items():
        place = "return" if name == "dump" else "value"
        getattr(Keeper, name).__annotations__ = {place: annotation}
    return Keeper


def namesake(cls):
    other = make_dataclass(cls.__name__, ["other"])
    other.__module__ = "warehouse"
    return other


@pytest.mark.parametrize("store", ["app.db", None])
@pytest.mark.parametrize("method", ["dump", "load", "merge"])
@once
async def test_an_annotated_class_moves_with_its_key(sim, method, store):
    unit = Enum("Unit", "BOX")
    line = make_dataclass("Line", [("unit", unit)])
    cls = keeper(lambda: [line(unit.BOX)], **{method: list[line] | None})
    a = await sim.start("a", entities={"cart": cls}, store=store)
    await a.call("cart/k", "fill")
    b = await sim.start("b", entities={"cart": cls}, store=store, seeds=[a.address])
    await trio.sleep(1)
    await sim.stop("a")
    assert await b.call("cart/k", "is_kept")


@once
async def test_a_class_under_any_is_not_searched_for(sim):
    line = make_dataclass("Line", [])
    a = await sim.start("a", entities={"cart": keeper(line, dump=Any)}, store="app.db")
    with pytest.raises(RemoteFault, match="Line is not a type that can be sent"):
        await a.call("cart/k", "fill")


@pytest.mark.parametrize("method", ["dump", "load"])
@once
async def test_a_class_does_not_take_the_name_of_a_handlers_class(sim, method):
    @dataclass
    class Item:
        name: str

    def echo(self, item):
        return item

    echo.__annotations__ = {"item": Item}
    base = keeper(dict, **{method: namesake(Item)})
    entities = {"cart": type("Shop", (base,), {"echo": call(echo)})}
    if method == "dump":
        with pytest.raises(ConfigError, match="have the same name; rename one"):
            await sim.start("a", entities=entities)
    else:
        a = await sim.start("a", entities=entities)
        assert await a.call("cart/k", "echo", Item("tea")) == Item("tea")


@once
async def test_a_named_tuple_stays_plain_and_claims_no_name(sim):
    class Point(NamedTuple):
        x: int

    other = NamedTuple("Point", [("y", int)])  # noqa: UP014 - a second class of that name

    class Cart(keeper(lambda: Point(1), dump=Point)):
        def load(self, value):
            self.value = Point(*value)

    entities = {"cart": Cart, "map": keeper(lambda: other(1), dump=other)}
    a = await sim.start("a", entities=entities, store="app.db")
    await a.call("cart/k", "fill")
    await trio.sleep(5)
    assert type((await a.store.load("cart", "k"))[1]) is tuple


def test_entity_check_reads_a_class_that_only_dump_names():
    line = make_dataclass("Line", [])
    release = NextRelease("cart", keeper(line, dump=line))
    release.load("k", release._store.encode_plain(line())[0])


PROGRAM = """
import sqlite3, sys, trio
from collections import Counter, deque
from dataclasses import dataclass, field
from enum import Enum, IntEnum
from typing import Any, NamedTuple, TypedDict
import pydantic
import clusterkit
from clusterkit import Entity, call, register

CACHES = sys.argv.pop() == "True"

class Point(NamedTuple):
    x: int
class Level(IntEnum):
    LOW = 1
class Colour(Enum):
    RED = 1
@dataclass
class OnlyInDump:
    n: int = 0
@dataclass
class Tags(set):
    pass
@dataclass
class Declared:
    at: Point
    colour: Colour
    cache: Any = field(init=False, default_factory=lambda: OnlyInDump() if CACHES else None)
@register(name="Old")
@dataclass
class Registered:
    level: Level
class Model(pydantic.BaseModel):
    n: int
    _cache: Any = pydantic.PrivateAttr(default_factory=lambda: OnlyInDump() if CACHES else None)
class Shape(TypedDict):
    at: Point

VALUES = {
    "tuple": Point(1), "level": Level.LOW, "tags": Tags(), "model": Model(n=1),
    "declared": Declared(Point(2), Colour.RED), "registered": Registered(Level.LOW),
    "shape": Shape(at=Point(3)), "library": [Counter("ab"), deque([1])],
}
CONVERT = {
    "tuple": Point._make, "tags": lambda _: Tags(),
    "shape": lambda shape: Shape(at=Point(*shape["at"])),
    "library": lambda items: [Counter(items[0]), deque(items[1])],
}
Value = Point | Level | Tags | Declared | Registered | Model | Shape | OnlyInDump

class Keeper(Entity, kind="keeper"):
    value = None
    def dump(self) -> Value:
        return self.value
    def load(self, value: Value) -> None:
        self.value = CONVERT.get(self.key, lambda same: same)(value)
    @call
    async def fill(self, sample: Declared | Model | None = None) -> None:
        self.value = VALUES[self.key]
        await self.save()
    @call
    def show(self) -> str:
        return repr(self.value)

async def main(event, store):
    options = {"port": 0, "cookie": "a cookie for this test", "store": store}
    async with clusterkit.create_cluster("a", entities=[Keeper], **options) as node:
        for key in VALUES:
            print(await node.call(f"keeper/{key}", event))
        codec = node._runtime.kernel.codec
        for key in "level", "model", "declared", "registered":
            try:
                print(codec.encode([2, "actor", "event", [VALUES[key]], None]))
            except clusterkit.errors.EncodeError:
                print("refused")
    rows = "select key, value from ck_state where kind = 'keeper' order by key"
    print(sqlite3.connect(store).execute(rows).fetchall())

trio.run(main, *sys.argv[1:])
"""


@pytest.fixture
def run(tmp_path):
    def run(package, event, store, *, caches=False):
        command = [sys.executable, "-c", PROGRAM, event, store, str(caches)]
        env = os.environ | {"PYTHONPATH": str(package)}
        output = subprocess.check_output(command, cwd=tmp_path, env=env, text=True)
        return output.splitlines()

    return run


def test_annotations_change_no_message_and_the_previous_release_loads_the_rows(
    previous_release, run
):
    new, old = run(OURS, "fill", "new.db"), run(previous_release, "fill", "old.db")
    assert new[:-1] == old[:-1]
    new, old = (run(previous_release, "show", db) for db in ("new.db", "old.db"))
    assert new[:-1] == old[:-1]


def test_the_previous_release_loads_a_class_in_a_private_field(previous_release, run):
    run(OURS, "fill", "new.db", caches=True)
    run(previous_release, "fill", "old.db", caches=True)
    new, old = (
        run(previous_release, "show", db, caches=True) for db in ("new.db", "old.db")
    )
    assert new[:-1] == old[:-1]
