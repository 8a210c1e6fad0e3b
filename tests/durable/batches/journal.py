"""Witnesses that note the waiting steps, the pauses and the endpoints' states at each commit."""

from __future__ import annotations

import json
import sqlite3
from functools import lru_cache
from hashlib import sha256
from typing import NamedTuple

from .endpoints import SECRET


class Wait(NamedTuple):
    """A row of `ck_wait`."""

    name: str
    key: str
    task: int
    step: str
    since: int
    holder: int
    limit_key: str
    host: str
    state: str
    expires: int

    @property
    def slot(self):
        """What tells its slot from others. One commit may take an offer back, and make it again."""
        return self.request, self.holder or self.expires

    @property
    def request(self):
        """What stays the same while a try waits, is offered a slot, and holds it."""
        return self[:5]

    @property
    def priority(self):
        """The one that the program has given; see `jobs.step_of`."""
        return self.step.count("!")


class Commit(NamedTuple):
    """The store just after a transaction."""

    at: float = 0
    is_unmigrated: bool = False
    """Whether the store still lacks the migration for pauses and priorities."""
    waits: tuple[Wait, ...] = ()
    pauses: frozenset[tuple[str, str]] = frozenset()
    states: tuple[tuple[str, dict], ...] = ()

    @classmethod
    def of(cls, at, is_unmigrated, waits, pauses, states):
        return cls(
            at,
            is_unmigrated,
            tuple(Wait(*row) for row in waits or ()),
            frozenset(map(tuple, pauses or ())),
            tuple((key, _state_in(value)) for key, value in states or ()),
        )

    def is_paused(self, wait):
        """A class with secrets has not stored its key."""
        key = SECRET if wait.key == SECRET else wait.limit_key
        return bool(self.pauses & {pause_of(wait.name), pause_of(f"{wait.name}/{key}")})


def pause_of(target):
    """Return the name and the digest with which the store has the pause of a target."""
    name, _, key = target.partition("/")
    return name, key and sha256(f"{name}\0{key}".encode()).hexdigest()[:32]


@lru_cache(1000)
def _state_in(value):
    return {"paused": {}, "sent": []} | json.loads(value)["state"]


_WAIT = ", ".join(Wait._fields)
_IS_ENDPOINT = "kind in ('endpoint', 'vault')"
_STATES = f"ck_state where {_IS_ENDPOINT} and value is not null"


class SimulatedJournal:
    """Reads the simulated store after each transaction that has written. That takes no time."""

    def __init__(self, sim, store):
        self.commits, self._store, self._rows = [Commit()], store, None
        commit, connection = store._commit, store._connection

        def commit_and_note(engine, *args):
            before = connection.total_changes
            result = commit(engine, *args)
            if connection.total_changes != before:
                self._note(sim.now)
            return result

        store._commit = commit_and_note

    def latest(self):
        return self.commits[-1]

    def _note(self, now):
        rows = (
            self._select(f"select {_WAIT} from ck_wait"),
            pauses := self._select("select name, digest from ck_limit_pause"),
            self._select(f"select key, value from {_STATES}"),
        )
        if rows != self._rows:
            self._rows = rows
            self.commits.append(Commit.of(now, pauses is None, *rows))

    def _select(self, sql):
        try:
            return self._store.execute(sql)
        except sqlite3.OperationalError as error:
            if "no such table" in str(error):
                return None
            raise


# The triggers run within `commit`. So the lock puts the entries into the order of the commits,
# but protects nothing that a host has read before, and a frozen host cannot keep it.
_NOTE = f"""
create table journal (place serial, xid bigint unique, at float,
  waits json, pauses json, states json);
create function note() returns trigger language plpgsql as $$ begin
  perform pg_advisory_xact_lock(1, 1);
  insert into journal (xid, at, waits, pauses, states)
  select txid_current(), extract(epoch from clock_timestamp()),
    (select json_agg(json_build_array({_WAIT})) from ck_wait),
    (select json_agg(json_build_array(name, digest)) from ck_limit_pause),
    (select json_agg(json_build_array(key, convert_from(value, 'utf8'))) from {_STATES})
  where not exists (select from journal where xid = txid_current());
  return null;
end $$"""

_TRIGGER = """create constraint trigger note after {} deferrable initially deferred
for each row when ({}) execute function note()"""


class PostgresJournal:
    """Lets triggers keep the journal. `execute` runs SQL in a store that has all its tables."""

    def __init__(self, execute):
        self.commits, self._place = [Commit()], 0
        self._execute = execute
        execute(_NOTE)
        execute(_TRIGGER.format("insert or update on ck_state", f"new.{_IS_ENDPOINT}"))
        for table in "ck_wait", "ck_limit_pause":
            execute(_TRIGGER.format(f"insert or update or delete on {table}", "true"))

    def latest(self):
        """Also add the new entries to `commits`."""
        new = f"select * from journal where place > {self._place} order by place"
        for place, _, at, *rows in self._execute(new):
            self.commits.append(Commit.of(at, False, *rows))
            self._place = place
        return self.commits[-1]
