"""A synchronous standby for the simulated store, as PostgreSQL has it at its worst.

While the standby is away, each wait for it is cut short: the commit shows, its node sees a
failure, and a new epoch begins. A promotion takes those commits back.
"""

import sqlite3
from contextlib import closing, contextmanager

import trio

from clusterkit.store.engine import READS, Unavailable
from clusterkit.testing.store import MemoryEngine


class Standby:
    def __init__(self, store, patch):
        self.epoch, self.promoted = object(), None
        self.connection, self.store_run = store._connection, store._run
        self.store_commit = store._commit
        patch.setattr(store, "_run", self.run)
        patch.setattr(store, "_commit", self.commit)
        epoch = property(lambda _: self.epoch)
        patch.setattr(MemoryEngine, "epoch", epoch, raising=False)

    @contextmanager
    def promoted_afterwards(self):
        """Keep the standby away during the block."""
        with closing(sqlite3.connect(":memory:")) as copy:
            self.connection.backup(copy)
            self.promoted = trio.Event()
            yield
            copy.backup(self.connection)
        self.promoted.set()
        self.epoch, self.promoted = object(), None

    async def run(self, engine, work, mode, attempt):
        if (
            self.promoted is not None
            and mode == "transaction"
            and attempt.follows_doubt
        ):
            await self.promoted.wait()  # as if it had to connect first
        return await self.store_run(engine, work, mode, attempt)

    def commit(self, engine, work, mode, attempt):
        before = self.connection.total_changes
        result = self.store_commit(engine, work, mode, attempt)
        if self.promoted is not None and mode not in READS:
            if self.connection.total_changes != before:
                self.epoch = object()
            raise Unavailable("the wait for the standby was cut short")
        return result
