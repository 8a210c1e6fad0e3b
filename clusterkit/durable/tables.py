"""`Tables`: the requests by which a host loads, commits and checks durable entities.

Each request serves a batch of entities. The SQL that creates the tables is in
`store.setup.schema`, and `answers.expiry` deletes expired answers.
"""

from __future__ import annotations

import logging
from enum import Enum
from functools import cache, partial
from struct import unpack
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

import trio

from clusterkit.durable.answers.expiry import prune_regularly
from clusterkit.durable.answers.statements import CALLERS, KEYS, PAGES
from clusterkit.durable.intents import STORED_INTENTS
from clusterkit.errors import StoreDown, StoreError
from clusterkit.store.clock_guard import ClockGuard
from clusterkit.store.engine import OneStatement
from clusterkit.store.limits.pauses import PauseChange, change
from clusterkit.store.logs import view_upgrade
from clusterkit.store.logs.rows import HEADS, read_pages
from clusterkit.store.setup.preparation import add_view, may_write, prepare_addition
from clusterkit.store.setup.schema import (
    DURABLE,
    INTENTS,
    LOGS,
    OUTCOMES,
    TASKS,
    Addition,
)
from clusterkit.store.state.batch import BatchQueue
from clusterkit.store.state.compare_and_set import Save, holds, stamp_for
from clusterkit.store.state.load_query import (
    read_snapshots,
    read_subquery,
    read_versions,
)
from clusterkit.store.state.rows import MAX_KIND, check_text
from clusterkit.store.state.statements import execute_for
from clusterkit.store.tasks.line_rows import LineRequest, read_first
from clusterkit.store.tasks.loads import STEPS, TASK_RECORDS
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from random import Random

    from clusterkit.store.engine import Row, Transaction
    from clusterkit.store.logs.rows import PageRequest
    from clusterkit.store.state.load_query import KeySnapshot
    from clusterkit.store.state.statements import CommitStatement, LoadSubquery
    from clusterkit.store.store import Store

logger = logging.getLogger("clusterkit.entities")

_ENTRY_SIZE: Final = 1_000
"""The assumed bytes of a log entry, for estimating the size of a batch of reads."""

_OUTCOMES_REMEDY: Final = (
    f"run the {OUTCOMES.part} part of `cluster-cli store sql`, let this user read and "
    "write its table, and restart this host"
)

_SUBQUERIES: Final = {
    DURABLE: (CALLERS, PAGES, KEYS),
    TASKS: (TASK_RECORDS, STEPS),
    LOGS: (HEADS,),
    INTENTS: (STORED_INTENTS,),
    OUTCOMES: (),
}
"""What a load reads besides the state, for each `Addition` (a group of tables) in use."""

_ANSWERS: Final = {
    "postgresql": """
select n - 1, id, expires, data from unnest(:kinds::text[], :keys::text[], :ids::text[])
  with ordinality wanted (kind, key, name, n),
lateral (select id, expires, data from ck_answer
  where kind = wanted.kind and key = wanted.key and id = wanted.name offset 0) found""",
    "sqlite": """
select wanted.key, found.id, expires, data from json_each(:wanted) wanted
cross join ck_answer found on found.kind = json_extract(value, '$[0]')
and found.key = json_extract(value, '$[1]') and found.id = json_extract(value, '$[2]')""",
}


class _Keep(Enum):
    KEEP = "keep"


KEEP: Final = _Keep.KEEP
"""Passed instead of a value, so that the commit leaves the column `value` unchanged."""


class Commit(NamedTuple):
    """What the waiting turns of one entity write, all or nothing.

    Attributes:
        kind: The entity's kind.
        key: Its key.
        version: The revision that its load or its last commit returned.
        value: The new value, None to delete it, or `KEEP`.
        rows: The rows for each `CommitStatement`.
        pauses: Its pauses and resumes of limits. In one batch, either every commit has
            pauses or no commit has.
    """

    kind: str
    key: str
    version: int
    value: bytes | Literal[_Keep.KEEP] | None
    rows: Mapping[CommitStatement, Sequence[Row]] | None = None
    pauses: Sequence[PauseChange] = ()

    @property
    def size(self) -> int:
        """About how many bytes the commit writes."""
        size = len(self.value) if isinstance(self.value, bytes) else 0
        for statement, rows in (self.rows or {}).items():
            size += statement.size(rows)
        return size


class Loaded(NamedTuple):
    """An entity as the store had it at one moment.

    Attributes:
        version: Its revision, for `Commit` and `check`; below 0 for a key without a row.
        data: Its value; None without one.
        rows: The rows of each `LoadSubquery`.
        now: The store's time in microseconds.
        is_deleted: Whether its row is the tombstone of a deletion.
    """

    version: int
    data: bytes | None
    rows: dict[LoadSubquery, list[Row]]
    now: int
    is_deleted: bool = False


class Tables:
    """One host's access to the stored rows of its durable entities.

    With `has_tasks`, it also creates and loads durable tasks and their steps. With
    `has_logs`, it creates the tables of logs, and loads their heads. With
    `has_public_tasks`, the table of task outcomes is required instead of optional.

    With tasks or reminders, it also creates the table of intents, and loads them. Otherwise
    that table may not exist yet, and any host may create it later for a post. So the first
    load after each change in the set of hosts also looks for that table. `host_changes`
    counts those changes.

    Attributes:
        loads: The queue of loads.
        lines: The queue of reads for the first runs in the queues of sagas with
            `queue=True`.
        missing: The optional groups of tables that `prepare` has found unusable, each with
            the reason and the remedy. The host does without them until it stops.
    """

    def __init__(
        self,
        store: Store,
        *,
        has_tasks: bool = False,
        has_public_tasks: bool = False,
        has_logs: bool = False,
        has_reminders: bool = False,
        host_changes: Callable[[], int | None] = lambda: None,
    ) -> None:
        self._host_changes = host_changes
        self._probed_at: int | None = None
        self._has_warned = False
        self.has_logs = has_logs
        self.database = database = store.database()
        self._rows = store.rows()
        self._additions = [DURABLE, *[TASKS] * has_tasks, *[LOGS] * has_logs]
        self._additions += [INTENTS] * (has_tasks or has_reminders)
        self._additions += [OUTCOMES] * has_tasks
        self._required = [OUTCOMES] * has_public_tasks
        self.missing: dict[Addition, str] = {}
        self._pages = BatchQueue(database, self._page_batch)
        self.lines = BatchQueue(database, self._line_batch)
        self._addition_checks = BatchQueue(database, self._addition_batch)
        self.loads = BatchQueue(database, self._load_batch)
        self._look_ups = BatchQueue(database, self._look_up_batch)
        self._reads: dict[LoadSubquery, BatchQueue[tuple[str, str], list[Row]]] = {}
        self.clock = ClockGuard(database)
        self._is_prepared = False

    def __repr__(self) -> str:
        return f"<Tables of {self.database.location}>"

    async def prepare(self) -> None:
        """Create or check the tables, and begin to delete expired answers; only once.

        Raises:
            StoreError: The store is down, or this user cannot create or write the tables.
        """
        if not self._is_prepared:
            database, missing, has_old_view = self.database, {}, False
            for addition in self._additions:
                try:
                    has_old_view |= await database.transact(
                        partial(_prepare, addition, str(database.location))
                    )
                except StoreError as error:
                    is_optional = (
                        addition.is_optional and addition not in self._required
                    )
                    if isinstance(error, StoreDown) or not is_optional:
                        raise
                    missing[addition] = str(error)
            if not self._is_prepared:
                self.missing = missing
                if OUTCOMES in missing:
                    fields = {"reason": missing[OUTCOMES], "remedy": _OUTCOMES_REMEDY}
                    log(logger, logging.WARNING, "outcomes_not_kept", **fields)
                self._additions = [a for a in self._additions if a not in missing]
                database.spawn(prune_regularly, database, self.clock)
                if has_old_view:
                    database.spawn(view_upgrade.upgrade, database)
            self._is_prepared = True

    async def add_intents(self) -> None:
        """Create or check the table of intents for a post; warn once if it is unusable.

        Raises:
            StoreDown: The store does not answer.
        """
        if self._may_add_intents():
            work = partial(_prepare, INTENTS, str(self.database.location))
            try:
                await self.database.transact(work)
            except StoreDown:
                raise
            except StoreError as error:
                self.missing[INTENTS] = str(error)
            self._additions += [INTENTS] * self._may_add_intents()
        if INTENTS in self.missing and not self._has_warned:
            self._has_warned = True
            log(
                logger,
                logging.WARNING,
                "intents_not_kept",
                reason=self.missing[INTENTS],
            )

    def _may_add_intents(self) -> bool:
        return INTENTS not in self._additions and INTENTS not in self.missing

    def now(self) -> int:
        """Estimate the store's time in microseconds, from the last load or check."""
        return self.clock.now()

    async def load(self, kind: str, key: str) -> Loaded:
        """Return the value of an entity and the rows of the subqueries.

        Raises:
            StoreError: The store does not answer, or refuses.
        """
        names = check_text(kind, "kind", MAX_KIND), check_text(key, "key")
        return await self.loads.submit(names)

    async def read(self, subquery: LoadSubquery, kind: str, key: str) -> list[Row]:
        """Return the rows of an entity for a subquery that is not part of its load.

        Raises:
            StoreError: As for `load`.
        """
        if subquery not in self._reads:
            run = partial(self._read_batch, subquery)
            self._reads[subquery] = BatchQueue(self.database, run)
        return await self._reads[subquery].submit((kind, key))

    async def read_log(self, request: PageRequest) -> list[Row]:
        """Return the `number`, `at` and `data` of a page of committed entries.

        Raises:
            StoreError: As for `load`.
        """
        return await self._pages.submit(request, request.limit * _ENTRY_SIZE)

    async def may_write(self, addition: Addition) -> bool:
        """Return whether this host can write a group of tables, whichever host created it.

        Raises:
            StoreError: As for `load`.
        """
        is_own = addition in self._additions
        return is_own or await self._addition_checks.submit(addition)

    async def commit(self, commits: Sequence[Commit]) -> list[int | StoreError]:
        """Run commits as one transaction, each at most once.

        Returns:
            One result for each commit, normally its new version. If the row has another
            version, the result is `Stale` when the commit has not taken effect, or
            `StoreDown` when it may have taken effect before the row changed.

        Raises:
            StoreDown: The store does not answer; `outcome` says whether the commits may
                have taken effect.
            StoreError: The store refuses the batch, perhaps because of a single commit.

        Cancellation:
            The commits may still take effect.
        """
        stamps = _stamps(self.database.rng, len(commits))
        saves = [
            Save(kind, key, version, stamp, None, keeps=True, rows=rows)
            if value is KEEP
            else Save(kind, key, version, stamp_for(stamp, value), value, rows=rows)
            for (kind, key, version, value, rows, _), stamp in zip(commits, stamps, strict=True)
        ]  # fmt: skip
        if not commits[0].pauses:
            return await self._rows.save_batch(saves)
        by_stamp = {s.stamp: commit for s, commit in zip(saves, commits, strict=True)}
        return await self._rows.save_batch(saves, partial(_change_pauses, by_stamp))

    async def check(self, expected: Sequence[tuple[str, str, int]]) -> list[bool]:
        """Return for each kind, key and version whether the row still has that version.

        Raises:
            StoreError: As for `load`.
        """
        asked_at = trio.current_time()
        work = OneStatement(read_versions, [one[:2] for one in expected])
        # There is no need to wait for the standby: it already has every version that a load
        # or a commit has returned.
        found, _ = await self.database.request(work, "read", needs_standby=False)
        self.clock.see(found[0][0], asked_at)
        return [
            holds(one[2], version, now)
            for one, (now, version) in zip(expected, found, strict=True)
        ]

    async def read_keys(self, kind: str, key: str, ids: Sequence[str]) -> list[Row]:
        """Return the `id`, `expires` and `data` of those answers that the store has.

        Raises:
            StoreError: As for `load`.
        """
        wanted = [(kind, key, one) for one in ids]
        return await self._look_ups.submit(wanted) if wanted else []

    async def _load_batch(self, keys: list[tuple[str, str]]) -> list[Loaded]:
        asked_at = trio.current_time()
        subqueries = tuple(one for a in self._additions for one in _SUBQUERIES[a])
        subqueries += self._rows.mark_subqueries(keys)
        room, changes = self.loads.size.room, self._host_changes()

        def probe(transaction: Transaction) -> list[KeySnapshot]:
            more = _SUBQUERIES[INTENTS] * may_write(INTENTS, transaction)
            return read_snapshots(keys, subqueries + more, room, transaction)

        if changes != self._probed_at and self._may_add_intents():
            found, _ = await self.database.request(probe, "read")
            self._probed_at = changes
            if STORED_INTENTS in found[0].rows and self._may_add_intents():
                self._additions.append(INTENTS)
        else:
            work = OneStatement(read_snapshots, keys, subqueries, room)
            found, _ = await self.database.request(work, "read")
        self.clock.see(found[0].now, asked_at)
        return [
            Loaded(-now if version is None else version, data, rows, now, is_deleted)
            for now, version, data, rows, is_deleted in found
        ]

    async def _read_batch(
        self, subquery: LoadSubquery, keys: list[tuple[str, str]]
    ) -> list[list[Row]]:
        work = OneStatement(read_subquery, keys, subquery)
        return (await self.database.request(work, "read"))[0]

    async def _page_batch(self, requests: list[PageRequest]) -> list[list[Row]]:
        work = OneStatement(read_pages, requests)
        return (await self.database.request(work, "read"))[0]

    async def _line_batch(self, requests: list[LineRequest]) -> list[list[Row]]:
        work = partial(read_first, requests)
        return (await self.database.request(work, "read"))[0]

    async def _addition_batch(self, additions: list[Addition]) -> list[bool]:
        def check(transaction: Transaction) -> list[bool]:
            return list(map(cache(lambda one: may_write(one, transaction)), additions))

        return (await self.database.request(check, "read"))[0]

    async def _look_up_batch(
        self, requests: list[list[tuple[str, str, str]]]
    ) -> list[list[Row]]:
        owners = [n for n, wanted in enumerate(requests) for _ in wanted]
        ids = [one for wanted in requests for one in wanted]
        work = OneStatement(execute_for, _ANSWERS, "kinds keys ids", ids)
        rows, _ = await self.database.request(work, "read")
        answers: list[list[Row]] = [[] for _ in requests]
        for row in rows:
            answers[owners[row[0]]].append(row[1:])
        return answers


def _prepare(addition: Addition, store: str, transaction: Transaction) -> bool:
    """Create or check an addition and its view; return whether that view is outdated."""
    prepare_addition(addition, transaction, store)
    if addition in {DURABLE, LOGS}:
        add_view(transaction, with_logs=addition is LOGS)
    return addition is LOGS and view_upgrade.is_outdated(transaction)


def _change_pauses(
    commits: dict[int, Commit], stamps: list[int], transaction: Transaction
) -> None:
    change([one for stamp in stamps for one in commits[stamp].pauses], transaction)


def _stamps(rng: Random, n: int) -> list[int]:
    """Return `n` random ids for saves, drawn together since each draw is a system call."""
    return [bits >> 2 for bits in unpack(f"<{n}Q", rng.randbytes(8 * n))]
