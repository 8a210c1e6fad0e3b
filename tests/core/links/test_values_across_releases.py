"""Nodes and clients exchange every kind of value with those of the previous release."""

from __future__ import annotations

import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.durable.hosts import ROOT, environment
from tests.promises import Promise

APP = """
import datetime as dt, enum, os, sys
from dataclasses import dataclass
from decimal import Decimal
from uuid import UUID

import pydantic, trio
from clusterkit import GenServer, NodeInfo, blocking, call, cast, create_cluster, register

@register
class Size(enum.Enum):
    SMALL = 1

@register
@dataclass(frozen=True)
class Line:
    the_number_of_the_article_in_the_catalogue_of_its_supplier: int
    size: Size | None = None

@register
class Gift(pydantic.BaseModel):
    to: str = "ann"
    line: Line | None = None

@register
@dataclass
class Order:
    lines: list[Line]
    gifts: dict[str, tuple[Gift, ...]]
    at: dt.date | None = None

GIFTS = {"a": (Gift(), Gift(to="bob", line=Line(1, Size.SMALL)))}
ORDER = Order([Line(1), Line(2, Size.SMALL)], GIFTS, dt.date(2026, 1, 2))
WIDE = Order([Line(1)] * 200, {})  # it has many times the bytes with keys
VALUES = [
    None, True, -1, 2**64 - 1, 1.5, "\\xfc", b"\\x0c\\x93", [1], {1: {"a": b""}}, (1, "a"),
    {1, 2}, frozenset({Line(1)}), dt.datetime(2026, 1, 2, tzinfo=dt.UTC), dt.date.max,
    dt.timedelta(1, 2, 3), UUID(int=1), Decimal("1.10"), NodeInfo("foo", "h", 1),
    Size.SMALL, Line(1), GIFTS["a"][1], ORDER, WIDE, [ORDER, {"a": ORDER}], (ORDER,),
    Order([Line("no number")], {}), Order([Line(1)] * 5000, {}), [ORDER, b"x" * 2**17],
]

class Echo(GenServer):
    def __init__(self):
        self.noted = 0

    @call
    def echo(self, number, value):
        assert value == VALUES[number]
        return value

    @cast
    def note(self, value):
        self.noted += value == WIDE

    @call
    def take_count(self):
        noted, self.noted = self.noted, 0
        return noted

    @call
    def same(self, value):
        return value

COOKIE = os.environ["CLUSTERKIT_COOKIE"]
CASTS = 100

def check(value, back):
    assert (type(back), repr(back)) == (type(value), repr(value))
    if value is ORDER:
        assert [g.model_fields_set for g in back.gifts["a"]] == [set(), {"to", "line"}]

async def host():
    async with create_cluster("host", port=0, cookie=COOKIE, actors={"echo": Echo}) as node:
        print(node.address, flush=True)
        await trio.to_thread.run_sync(sys.stdin.read)

async def as_node(address):
    async with create_cluster("guest", port=0, cookie=COOKIE) as node:
        await node.gossip.meet(address)
        echo = node.ref(Echo, "echo", at="host")
        for _ in range(CASTS):
            echo.cast_nowait(Echo.note, WIDE)
        assert await echo.call(Echo.take_count) == CASTS
        assert await echo.call(Echo.same, echo) == echo
        for number, value in enumerate(VALUES):
            check(value, await echo.call(Echo.echo, number, value))
            check(value, await echo.call(Echo.echo, number, value=value))

def as_client(address):
    with blocking.create_client("script", nodes=[address], cookie=COOKIE) as client:
        for _ in range(CASTS):
            client.cast("echo", "note", WIDE)
        assert client.call("echo", "take_count") == CASTS
        for number, value in enumerate(VALUES):
            check(value, client.call("echo", "echo", number, value))

if len(sys.argv) == 1:
    trio.run(host)
else:
    as_client(sys.argv[1])
    trio.run(as_node, sys.argv[1])
    print(len(VALUES), "values")
"""


@contextmanager
def running(package, folder, *arguments):
    """Run the application on a release; it ends with its input."""
    with subprocess.Popen(
        [sys.executable, "-c", APP, *arguments],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=environment(package),
        cwd=folder,
        text=True,
    ) as process:
        yield process


@Promise("neighbouring-releases-cooperate")
@pytest.mark.parametrize("old", ["host", "callers"])
def test_a_node_and_a_client_exchange_every_kind_of_value_with_a_host(
    previous_release, tmp_path, old
):
    with running(previous_release if old == "host" else ROOT, tmp_path) as host:
        address = host.stdout.readline().strip()
        package = previous_release if old == "callers" else ROOT
        with running(package, tmp_path, address) as callers:
            assert callers.stdout.read() == "28 values\n"
