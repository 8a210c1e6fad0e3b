"""`RemovedEntries`: forgets the due times of entries that no working host has.

Otherwise an entry that returns would take its absence for a downtime, and would make up its latest
time. The store lists the names of all entries, since other jobs must keep their times.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import ConfigError
from clusterkit.locks.jobs.repairs import change_job, show_job
from clusterkit.node.lock_and_job_methods import locks_of

if TYPE_CHECKING:
    from clusterkit import ClusterNode
    from clusterkit.composition.table_queues.host import TableHost
    from clusterkit.store.engine import Transaction

CHECK: Final = 60.0
"""Seconds between two checks."""

ABSENCE: Final = 15
"""An entry counts as removed once it has stayed due for this many further checks, in which this host
has worked and reached the store. That leaves time to restart the only host with the entry."""

_READ: Final = "select key from ck_state where kind = '_entry'"
_ADD: Final = """insert into ck_state (kind, key, version, stamp, value)
values ('_entry', :key, 1, {wall}, :value) on conflict do nothing"""


class RemovedEntries:
    """Runs on each host, given the names of its entries. Creating it starts the checks."""

    def __init__(self, node: ClusterNode, host: TableHost, names: set[str]) -> None:
        self._node, self._host, self._names = node, host, names
        # How many checks in a row have found an entry due, by its name and its latest run.
        self._checks: dict[tuple[str, str | None], int] = {}
        host.every(CHECK, self._check)

    async def _check(self) -> None:
        before, self._checks, store = self._checks, {}, self._node.store
        while not self._host.works:  # a standby may have the settings of a developer
            before = {}
            await trio.sleep(1)
        rows = await self._host.poll.read(lambda t: t.execute_by_index(_READ), 1)
        known = {name for (name,) in rows}
        for name in sorted(self._names - known):
            await self._host.transact(partial(_add, name))
        for name in sorted(known - self._names):
            with suppress(ConfigError):  # it has no progress, or has just begun a run
                job = await show_job(store, name)
                if job["state"] != "due":
                    continue
                if (checks := before.get((name, job["due"]), 0)) < ABSENCE:
                    self._checks[name, job["due"]] = checks + 1
                else:
                    await change_job(store, locks_of(self._node), "reset", name)


def _add(name: str, transaction: Transaction) -> None:
    transaction.execute(_ADD, key=name, value=b"")
