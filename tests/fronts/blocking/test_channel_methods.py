"""A blocking node runs an actor's marked method from the mailbox, and others in a thread."""

from queue import Queue
from threading import get_ident

import pytest

from clusterkit import GenServer, aio, blocking, call, cast
from tests.waiting import TIMEOUT


@pytest.mark.parametrize("base", [GenServer, aio.GenServer])
def test_each_kind_of_method_runs_in_its_place(base):
    class Stock(base):
        count = 0

        def init(self):
            stocks.append(self)

        @cast
        def plain(self, message):
            self.ref.cast_nowait(Stock.report, message.value)

        @cast
        async def awaiting(self, message):
            await self.ref.cast(Stock.report, message.value)

        @staticmethod
        def in_thread(message):
            seen.put(node.call("stock", "echo", message.value))

        def unmarked(self, message):
            pass

        @cast
        def report(self, value):
            seen.put(value)

        @call
        def echo(self, value):
            return value

    stocks, seen = [], Queue()
    with blocking.create_cluster(
        "a", port=0, cookie="c", actors={"stock": Stock}
    ) as node:
        with pytest.raises(TypeError, match="mark it @cast"):
            node.channels.join("x", stocks[0].unmarked)
        for name in "plain", "awaiting", "in_thread":
            node.channels.join(name, getattr(stocks[0], name))
            node.channels.send(name, name)
            assert seen.get(timeout=TIMEOUT) == name


@pytest.mark.parametrize("base", [GenServer, aio.GenServer])
def test_a_job_runs_a_marked_method_in_the_thread_of_its_actor(base, tmp_path):
    class Ledger(base):
        def init(self):
            ledgers.append(self)
            self.thread, self.runs = get_ident(), []

        @call
        def plain(self, run):
            self.runs.append(get_ident() == self.thread)

        @call
        async def awaiting(self, run):
            self.runs.append(get_ident() == self.thread)

        def unmarked(self, run):
            self.runs.append(get_ident() == self.thread)

    ledgers, options = [], {"actors": {"ledger": Ledger}, "store": tmp_path / "app.db"}
    with blocking.create_cluster("a", port=0, cookie="c", **options) as node:
        for name in "plain", "awaiting", "unmarked":
            node.once(name, getattr(ledgers[0], name)).wait()
    assert ledgers[0].runs == [True, True, False]
