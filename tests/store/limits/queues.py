"""Runs the transaction of limits without a node, at times that a test chooses."""

import sqlite3
from contextlib import closing, contextmanager
from itertools import count
from math import inf

from clusterkit.store.dialect import Dialect
from clusterkit.store.engine import Transaction
from clusterkit.store.limits.rows import LiveHosts, SlotRequest, Times, Waiter, WaitRow
from clusterkit.store.limits.transaction import serve
from clusterkit.store.setup.preparation import prepare, prepare_addition
from clusterkit.store.setup.schema import LIMITS

SECOND = 1_000_000
INSTANT = 1 / SECOND
NODES = ("a", "b", "c")


def in_memory():
    connection = sqlite3.connect(":memory:", isolation_level=None)
    for name in ("wall_clock", "lease_clock"):
        connection.create_function(name, 0, lambda: 1)
    return connection


def transaction_of(connection):
    def execute(text, parameters):
        return connection.execute(text, parameters).fetchall()

    return Transaction(Dialect("sqlite", "ck_"), execute)


class Queue:
    """One limit. The owner of a try is the number of its step."""

    def __init__(self, transaction, numbers, name="api"):
        prepare(transaction, "test")
        prepare_addition(LIMITS, transaction, "test")
        self.transaction, self.numbers, self.name = transaction, numbers, name
        self.now, self.steady_for, self.recounts = 10**12, inf, 0
        self._steps, self.kinds = count(1), {"job"}

    def new(self, key="", kind="job"):
        n = next(self._steps)
        waiter = Waiter(kind, str(n), 1, "send", self.name)
        return SlotRequest("ask", waiter, n, key, 1, self.numbers, is_first=True)

    def send(self, *requests, node="a", after=0, behind=0):
        """Run transactions until none is due; return what they have handed out."""
        self.now += round(after * SECOND)
        times, served = Times(self.now, self.now, self.steady_for, behind), []
        live = LiveHosts(NODES, self.kinds)
        self.batches = []  # how many slots each of them has handed out
        for _ in range(100):
            batch = {self.name: requests}
            ledgers, _ = serve(self.transaction, batch, node, live, lambda *_: times)
            ledger, requests = ledgers[self.name], ()
            served += ledger.served
            self.batches.append(len(ledger.served))
            self.limit, self.upcoming = ledger.limit, ledger.upcoming
            self.recounts += ledger.is_miscounted
            if ledger.limit.due != self.now:
                return served
        raise AssertionError("the limit stays due")

    def rows(self):
        query = "select * from ck_wait where name = :name order by ticket"
        rows = self.transaction.execute(query, name=self.name)
        return [WaitRow(Waiter(*row[:5]), *row[5:]) for row in rows]

    def is_empty(self):
        tables = ("limit", "limit_line", "wait")
        return not any(
            self.transaction.execute(f"select 1 from ck_{t}") for t in tables
        )


@contextmanager
def queue_of(numbers):
    """Yield a queue in a database of its own, whose clocks show the queue's time."""
    with closing(in_memory()) as connection:
        queue = Queue(transaction_of(connection), numbers)
        for name in ("wall_clock", "lease_clock"):
            connection.create_function(name, 0, lambda: queue.now)
        yield queue


def steps(waits):
    return [int(wait.waiter.key) for wait in waits]


def request(action, wait, **fields):
    """Return a request for the try of a row, or of another request."""
    return SlotRequest(action, wait.waiter, wait.owner, wait.limit_key, 1)._replace(
        **fields
    )


def done(wait):
    return request("leave", wait, has_started=True)
