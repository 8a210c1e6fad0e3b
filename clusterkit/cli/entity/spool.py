"""`Spool`: keeps the lines of an import in a temporary SQLite file, and checks them together."""

from __future__ import annotations

import sqlite3
from typing import TYPE_CHECKING, Final

from clusterkit.cli.entity.row_lines import EntryLine, LogLine, StateLine
from clusterkit.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Iterator

ROW_BYTES: Final = 32
"""Bytes that a message needs for an entry, beside its row."""

_TABLES: Final = """
create table state (key text unique, row, line);
create table log (key text, log text, first, last, line, unique (key, log));
create table entry (key text, log text, number, at, row, line, unique (key, log, number))"""

_UNIQUE: Final = {
    StateLine: ("state", ("key",), "the key {0!r:.60}"),
    LogLine: ("log", ("key", "log"), "the log {1:.60} of {0!r:.60}"),
    EntryLine: ("entry", ("key", "log", "number"), "entry {2} of {1:.60} of {0!r:.60}"),
}
"""For each sort of line: its table, the columns that identify it, and its name for people."""

_WITHOUT_STATE: Final = (
    "select line, key from log where key not in (select key from state)"
)
_WITHOUT_LOG: Final = """
select min(entry.line), key, log, number, first, last from entry left join log using (key, log)
where first is null or number not between first and last group by key, log"""
_FIRST_MISSING: Final = """
select line, key, log, (
  select min(number) + 1 from (
    select first - 1 as number union all
    select number from entry where key = log.key and log = log.log) known
  where not exists (
    select 1 from entry where key = log.key and log = log.log and number = known.number + 1))
from log where last - first + 1 > (
  select count(*) from entry where key = log.key and log = log.log
  and number between first and last)"""

_STATES: Final = f"""
select line, key, row, coalesce((
  select sum(length(row) + {ROW_BYTES}) from entry where key = state.key), 0)
from state order by rowid"""  # noqa: S608


class Spool:
    """The lines of a file, in any order. Memory does not grow with their number."""

    def __init__(self) -> None:
        self._file = sqlite3.connect("", check_same_thread=False)
        self._file.executescript(_TABLES)

    def close(self) -> None:
        """Remove the file."""
        self._file.close()

    def add(self, line: int, found: StateLine | LogLine | EntryLine) -> None:
        """Keep a line. Raise `ConfigError` if an earlier line names the same thing."""
        table, columns, what = _UNIQUE[type(found)]
        try:
            insert = f"insert into {table} values ({'?, ' * len(found)}?)"  # noqa: S608
            self._file.execute(insert, (*found, line))
        except sqlite3.IntegrityError:
            where = " and ".join(f"{column} = ?" for column in columns)
            query = f"select line from {table} where {where}"  # noqa: S608
            (first,) = self._file.execute(query, found[: len(columns)]).fetchone()
            raise ConfigError(
                f"{what.format(*found)} is in line {first}, too; remove one of them"
            ) from None

    def mistakes(self) -> Iterator[tuple[int, str]]:
        """Yield the line and the cause wherever states, logs and entries do not match."""
        for line, key in self._file.execute(_WITHOUT_STATE):
            yield line, f"no line has the state of {key!r:.60}, and its log needs one"
        for line, key, log, number, first, last in self._file.execute(_WITHOUT_LOG):
            cause = f'is outside "first_number" {first} and "last_number" {last}'
            if first is None:
                cause = 'has no log; add a line with "first_number" and "last_number"'
            yield line, f"entry {number} of {log:.60} of {key!r:.60} {cause}"
        for line, key, log, number in self._file.execute(_FIRST_MISSING):
            cause = "a log has no gaps, so is the file incomplete?"
            yield (
                line,
                f"the log {log:.60} of {key!r:.60} lacks entry {number}; {cause}",
            )

    def count_states(self) -> int:
        """Return how many keys there are."""
        return int(self._file.execute("select count(*) from state").fetchone()[0])

    def states(self) -> Iterator[tuple[int, str, bytes, int]]:
        """Iterate over the line, the key, the row and the bytes of the entries of each key."""
        return self._file.execute(_STATES)

    def logs(self, key: str) -> list[tuple[LogLine, int]]:
        """Return the logs of a key, each with its line."""
        rows = self._file.execute("select * from log where key = ?", [key])
        return [(LogLine(*row[:-1]), row[-1]) for row in rows]

    def entries(self, log: LogLine) -> Iterator[tuple[int, int, bytes]]:
        """Iterate over the number, the time and the row of a log's entries, in order."""
        query = "select number, at, row from entry where key = ? and log = ? order by 1"
        return self._file.execute(query, log[:2])

    def line_of_entry(self, key: str, log: str, number: int) -> int:
        """Return the line that has an entry."""
        query = "select line from entry where key = ? and log = ? and number = ?"
        return int(self._file.execute(query, (key, log, number)).fetchone()[0])
