"""`Committer`: commits or checks the waiting turns of all entities of a host, in batches.

A check confirms turns that have changed nothing: it only compares the entity's revision
with the store's. Commits and checks run in separate trio tasks, so a read does not wait for
the writes of other keys. A batch collects each entity's waiting turns at the moment when
the batch begins. So a check always reads the revision after the turns that it confirms have
ended.

Turns that pause or resume a limit need the limit's lock in the store, which a frozen host
may hold for half of `store_timeout`. So a third task commits those turns, and other
entities do not have to wait for that lock.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from itertools import islice
from math import inf
from typing import TYPE_CHECKING

import trio

from clusterkit.durable.tables import KEEP, Commit
from clusterkit.errors import StoreDown, StoreError, StoreReadOnly
from clusterkit.store.state.batch import BATCH, BATCH_BYTES, BatchSize
from clusterkit.trio_internals import park, unpark

if TYPE_CHECKING:
    from clusterkit.durable.output_gate import CommitGroup, OutputGate
    from clusterkit.durable.tables import Tables


class _GateQueue:
    """The output gates that wait for a commit, or for a check, in order of arrival."""

    def __init__(self) -> None:
        # The value is how much of a batch's capacity the gate uses.
        self.gates: dict[OutputGate, int] = {}
        self.places = 0
        self.taken = 0  # the number of gates in the batch in flight
        self._task: trio.lowlevel.Task | None = None

    def add(self, gate: OutputGate, places: int = 1) -> None:
        self.places += places - self.gates.get(gate, 0)
        self.gates[gate] = places
        if self._task is not None:
            unpark(self._task, self)

    def remove(self, gate: OutputGate) -> None:
        self.places -= self.gates.pop(gate, 0)

    async def next_gates(self, most: int) -> list[OutputGate]:
        """Wait for gates, and return the first `most` of them, without dequeuing them."""
        self.taken = 0
        while not self.gates:
            self._task = trio.lowlevel.current_task()
            await park(self._task, self)
        self.taken = min(len(self.gates), most)
        return list(islice(self.gates, most))


class Committer:
    """Confirms or fails the turns that wait at the output gates of one host.

    Attributes:
        counts: The commits that have taken effect, by kind.
        seconds: The total time that the store took for those commits, by kind.
        began: When the commit that is under way began; `inf` without one.
        failed_at: When an outage made the last commit fail; `-inf` after a success.
        size: Decides how large a batch of commits may be.
    """

    def __init__(self, tables: Tables) -> None:
        self.counts: Counter[str] = Counter()
        self.seconds: dict[str, float] = defaultdict(float)
        self.began, self.failed_at = inf, -inf
        self.size = BatchSize(tables.database)
        self._tables = tables
        self._commits, self._checks = _GateQueue(), _GateQueue()
        self._pausing = _GateQueue()
        # Gates that will be queued once their present commit or check ends.
        self._expected = _GateQueue()

    def __repr__(self) -> str:
        return f"<Committer {len(self._commits.gates)} + {len(self._checks.gates)}>"

    @property
    def backlog(self) -> int:
        """About how many entities wait for a commit or a check."""
        return sum(len(q.gates) + q.taken for q in (self._commits, self._checks))

    @property
    def places(self) -> int:
        """The capacity that is left in the next batch of commits.

        An entity uses one unit. If its turns add rows, such as posts, it instead uses one or
        two units for each such turn.
        """
        return self.size.most_waiting - self._commits.places - self._expected.places

    def enlist(self, gate: OutputGate, waiting: CommitGroup) -> None:
        """Queue a gate that has waiting turns, and no commit or check under way."""
        if waiting.pauses:
            for queue in (self._commits, self._checks, self._expected):
                queue.remove(gate)
            self._pausing.add(gate, len(waiting.pauses))
        elif waiting.needs_commit:
            if gate in self._checks.gates:
                self._checks.remove(gate)
            if waiting.own_rows:
                self._expected.remove(gate)
            self._commits.add(gate, waiting.own_rows or 1)
        else:
            self._checks.add(gate)

    def expect(self, gate: OutputGate, waiting: CommitGroup) -> None:
        """Reserve batch capacity for turns that wait behind their entity's commit or check."""
        if waiting.needs_commit and not (gate.sent and gate.sent.pauses):
            self._expected.add(gate, waiting.own_rows)

    def withdraw(self, gate: OutputGate) -> None:
        """Forget a gate that has failed."""
        for queue in (self._commits, self._pausing, self._checks, self._expected):
            queue.remove(gate)

    async def run_commits(self) -> None:
        """Commit batches of waiting turns, until cancelled."""
        while True:
            gates = await self._commits.next_gates(self.size.most)
            self.began = trio.current_time()
            batch, size = self._take_commits(self._commits, gates)
            seconds = await self._commit(batch, self.began)
            self.size.note(size, seconds, has_failed=self.failed_at > -inf)
            self.began = inf
            del gates, batch  # otherwise the last batch's entities would stay in memory

    async def run_pauses(self) -> None:
        """Commit the turns that pause or resume a limit, until cancelled."""
        while True:
            await self._pausing.next_gates(1)
            async with self._tables.database.contended:
                # While this task waited for `contended`, gates may have been added or have
                # failed.
                batch, _ = self._take_commits(self._pausing, [*self._pausing.gates])
                if batch:
                    await self._commit(batch, trio.current_time())
            del batch

    async def run_checks(self) -> None:
        """Run batches of version checks, until cancelled."""
        while True:
            await self._check(await self._checks.next_gates(BATCH))

    def _take_commits(
        self, queue: _GateQueue, gates: list[OutputGate]
    ) -> tuple[dict[OutputGate, Commit], int | None]:
        """Return the next batch, and the capacity it uses (None if it hit the byte limit)."""
        batch, places, room = {}, 0, self.size.of(BATCH_BYTES)
        queued, most = queue.gates, self.size.most
        for gate in gates:
            places += queued.pop(gate)
            group = gate.seal()
            # For a deleted key, write the deletion again instead of `KEEP`. Otherwise its
            # row would lose the mark that makes it the tombstone of a deletion.
            value = group.value if group.changes_value or gate.is_deleted else KEEP
            commit = Commit(*_row_of(gate), value, group.rows(), group.pauses)
            batch[gate] = commit
            if (room := room - commit.size) <= 0 or places >= most:
                break
        queue.places -= places
        return batch, places if room > 0 else None

    async def _commit(self, batch: dict[OutputGate, Commit], began: float) -> float:
        """Commit a batch and give each gate its result; return the seconds that this took."""
        results: list[int | StoreError]
        try:
            results = await self._tables.commit(list(batch.values()))
            self.failed_at = -inf
        except StoreError as error:
            if isinstance(error, (StoreDown, StoreReadOnly)):
                self.failed_at = trio.current_time()
            elif len(batch) > 1:
                # Commit each entity separately, so that only the faulty one fails.
                for gate, commit in batch.items():
                    await self._commit({gate: commit}, began)
                return trio.current_time() - began
            results = [error.with_traceback(None)] * len(batch)
        seconds = trio.current_time() - began
        for (gate, commit), result in zip(batch.items(), results, strict=True):
            if type(result) is int:
                self.counts[commit.kind] += 1
                self.seconds[commit.kind] += seconds
                if type(commit.value) is bytes:
                    versions = gate.activation.durables.versions
                    versions.note_stored(commit.kind, commit.key, commit.value)
            gate.settle(result)
        return seconds

    async def _check(self, gates: list[OutputGate]) -> None:
        for gate in gates:
            self._checks.remove(gate)
            gate.seal()
        try:
            found = await self._tables.check([_row_of(gate) for gate in gates])
        except StoreError as error:
            for gate in gates:
                gate.fail(error.with_traceback(None))
            return
        for gate, is_current in zip(gates, found, strict=True):
            if is_current:
                gate.confirm(gate.version)
            else:
                gate.fail_as_stale()


def _row_of(gate: OutputGate) -> tuple[str, str, int]:
    activation = gate.activation
    return activation.kind.name, activation.key, gate.version
