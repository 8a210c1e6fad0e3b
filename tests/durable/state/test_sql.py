"""Both databases read a row as JSON, whatever the state holds."""

import math
import sqlite3
from contextlib import closing
from dataclasses import dataclass
from typing import Any

import pytest

from tests.durable.state.rows import saved


@dataclass
class Awkward:
    text: str
    ratio: float
    huge: int
    deep: Any
    last: str


@pytest.fixture
def row():
    deep = {"\0\udc00": 5e-324}
    for _ in range(62):
        deep = [deep]
    return saved(
        Awkward, Awkward("a\0b\ud800\\u0000ü", math.nan, 10**3999, deep, "end")
    )


NAMES = ("text", "ratio", "last")
SHOWN = ["a\ufffd0000b\ufffdd800\\u0000ü", "NaN", "end"]


def test_sqlite_reads_a_row(row):
    query = "select json_extract(cast(? as text), '$.state.' || ?)"
    with closing(sqlite3.connect(":memory:")) as database:
        assert [database.execute(query, (row, n)).fetchone()[0] for n in NAMES] == SHOWN


def test_postgres_reads_a_row(row, postgres):
    query = "select convert_from(%s, 'UTF8')::jsonb -> 'state' ->> %s::text"
    with postgres.connect() as database:
        shown = [
            database.execute(query, (row, n)).fetchone()[0] for n in (*NAMES, "huge")
        ]
    assert shown == [*SHOWN, str(10**3999)]
