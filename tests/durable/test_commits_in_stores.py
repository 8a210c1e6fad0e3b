"""On both engines, a turn is stored as a whole, and a read sees what another host has stored."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

from clusterkit import Log, Rejected, call, task
from clusterkit.errors import NotSaved, RemoteFault
from tests.promises import Promise
from tests.store.nodes import node_with, together

from .diaries import Diary, plain

PARTS = {
    "ck_state": "kind = 'diary' and key = 'k' and value is not null",
    "ck_log_entry": "true",
    "ck_post": "true",
    "ck_reminder": "kind = 'diary'",
    "ck_task": "true",
}
"""The rows that `Busy.do_all` writes."""


@asynccontextmanager
async def busy_host(url):
    """Yield a node whose posts and tasks last until the end of the block."""

    class Busy(Diary, kind="diary"):
        history = Log(str)

        @call
        async def do_all(self, end):
            self.state.notes.append(end)
            self.history.append(end)
            await self.node.entity(Busy, "other").post(Busy.wait)
            await self.remind("later", after=3600)
            await self.work.start()
            if end != "return":
                raise Rejected("no") if end == "reject" else ValueError("boom")

        @call
        async def wait(self):
            await ended.wait()

        @task(durable=True)
        async def work(self, run):
            await ended.wait()

        def handle_reminder(self, reminder):
            pass

    ended = trio.Event()
    async with node_with(url, entities=[Busy]) as node:
        yield node
        ended.set()


async def counts(node):
    columns = (f"(select count(*) from {t} where {rows})" for t, rows in PARTS.items())
    [found] = await node.store.database().read(f"select {', '.join(columns)}")
    return found


@Promise("answer-means-committed")
@Promise("failed-call-changes-nothing")
async def test_only_a_turn_that_returns_stores_its_parts(store_url):
    async with busy_host(store_url) as node:
        for end, error in ("reject", Rejected), ("crash", RemoteFault):
            with pytest.raises(error):
                await node.call("diary/k", "do_all", end)
            assert await node.call("diary/k", "read") == []
            assert await counts(node) == (0, 0, 0, 0, 0)
        await node.call("diary/k", "do_all", "return")
        assert await counts(node) == (1, 1, 1, 1, 1)


@Promise("answer-means-committed")
async def test_a_part_that_the_store_refuses_leaves_no_other_and_no_answer(store_url):
    if store_url.startswith("postgres"):
        refuse = (
            "alter table <table> add constraint picky check (kind <> 'diary') not valid"
        )
        allow = "alter table <table> drop constraint picky"
    else:
        refuse = """create trigger picky before insert on <table> when new.kind = 'diary'
        begin select raise(abort, 'picky'); end"""
        allow = "drop trigger picky"
    async with busy_host(store_url) as node:

        async def change(statement, table):
            text = statement.replace("<table>", table)
            await node.store.database().transact(lambda t: t.execute(text))

        for table in PARTS:
            await change(refuse, table)
            with pytest.raises(NotSaved):
                await plain(node, "do_all", "return")
            await change(allow, table)
            assert await counts(node) == (0, 0, 0, 0, 0), table


@Promise("read-is-current", "committed-waits")
async def test_hosts_that_do_not_reach_each_other_read_each_others_turns(store_url):
    confirmed = []

    class Read(Diary, kind="diary"):
        history = Log(str)

        @call
        def write(self, text):
            self.state.notes.append(text)
            self.history.append(text)

        @call(read_only=True)
        def peek(self):
            return self.state.notes

        @call
        async def confirm(self):
            await self.committed()
            confirmed.append(self.state.notes[-1])
            return self.state.notes

    async def look(ref, way):
        if way == "history":
            return [entry.value for entry in await ref.read(Read.history)]
        return await ref.call(getattr(Read, way))

    async with (
        node_with(store_url, "a", entities=[Read]) as a,
        node_with(store_url, "b", entities=[Read]) as b,
    ):
        # The keys share their checks. Only "k" changes, and at first it has no row.
        refs, written = [a.entity(Read, key) for key in "zykx"], []
        assert await together(*(look(ref, "read") for ref in refs)) == [[]] * 4
        for way in "read", "peek", "history", "confirm":
            written.append(way)
            await b.entity(Read, "k").call(Read.write, way)
            ways = "read", "read", way, "read"
            assert await together(*map(look, refs, ways)) == [[], [], written, []]
    assert confirmed == ["confirm"]
