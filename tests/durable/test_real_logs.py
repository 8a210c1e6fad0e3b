"""A host of a release without logs deletes entities that have one.

It must neither leave their entries nor bring them back, and it must not harm other logs.
"""

import signal
import sqlite3
import sys
from contextlib import closing
from functools import partial

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit import DurableEntity, Log, call
from tests.durable.hosts import Hosts, environment, until_hosted_by

pytestmark = pytest.mark.timeout(600)

OLD = """
from clusterkit import DurableEntity, call

class Chat(DurableEntity[int], kind="chat"):
    @call
    def say(self, line):
        self.state += 1

    @call
    async def plan(self):
        pass

    @call
    def forget(self):
        self.delete()

class Planner(Chat, kind="chat"):
    async def handle_reminder(self, reminder):
        pass

    @call
    async def plan(self):
        await self.remind("later", after=86400)
        await self.list_reminders()
        await self.cancel_reminder("later")
"""

NEW = f"""
from clusterkit.store.logs import cleaner as log_cleaner
from {__name__} import Chat

log_cleaner.INTERVAL = 1.0
"""

KEYS = [f"k{number}" for number in range(4)]
LINES = ["one", "two", "three"]


class Chat(DurableEntity[int], kind="chat"):
    history = Log(str)

    @call
    def say(self, line):
        self.state += 1
        return self.history.append(line)

    @call(read_only=True)
    async def lines(self):
        return [entry.value for entry in await self.history.read()]


@pytest.fixture(params=["sqlite", "postgres"])
def store(request, sqlite_url):
    """A URL, and a function that runs SQL there."""
    if request.param == "sqlite":

        def execute(sql):
            with closing(sqlite3.connect(sqlite_url, timeout=30)) as file, file:
                return file.execute(sql).fetchall()

        return sqlite_url, execute
    server = request.getfixturevalue("postgres")
    server.execute(f"create database {(name := server.fresh_name())}")
    return server.url(name), partial(server.execute, database=name)


class Chats:
    """The chats, and the lines that each must have."""

    def __init__(self, hosts, client, execute):
        self.hosts, self.client, self.execute = hosts, client, execute
        self.lines = {key: [] for key in KEYS}

    async def are_hosted_by(self, *names):
        await until_hosted_by(self.client, "chat", KEYS, names)

    async def say(self, line):
        for key, lines in self.lines.items():
            lines.append(line)
            assert await self.client.call(f"chat/{key}", "say", line) == len(lines)

    async def use_old_host(self):
        """Let it delete keys in each way, and change another."""
        deleted, erased, changed = KEYS[:3]
        await self.client.call(f"chat/{deleted}", "forget")
        await self.client.call(f"chat/{changed}", "say", "only counted")
        await self.client.call(f"chat/{changed}", "plan")
        port = self.hosts.addresses["old"].rpartition(":")[2]
        words = ["-p", port, "entity", "delete", f"chat/{erased}", "--yes"]
        await trio.run_process(
            [sys.executable, "-m", "clusterkit", *words],
            env=environment(),
            capture_stdout=True,
        )
        for key in deleted, erased:
            self.lines[key] = []

    async def keys_of(self, table):
        return sorted(await run_sync(self.execute, f"select key from {table}"))

    def key_of_each_line(self):
        return sorted((key,) for key, lines in self.lines.items() for _ in lines)

    async def check_view(self):
        assert await self.keys_of("ck_entity_log") == self.key_of_each_line()

    async def check_reads(self):
        for key, lines in self.lines.items():
            page = await self.client.entity(Chat, key).read(Chat.history)
            assert [(e.number, e.value) for e in page] == list(enumerate(lines, 1)), key

    async def check_turns(self):
        for key, lines in self.lines.items():
            assert await self.client.entity(Chat, key).call(Chat.lines) == lines, key

    async def until_hidden_rows_are_gone(self):
        with trio.fail_after(300):
            while await self.keys_of("ck_log_entry") != self.key_of_each_line():
                await trio.sleep(0.1)


async def test_its_deletions_hold_in_a_store_that_it_has_used(
    tmp_path, store, release_without_logs
):
    url, execute = store
    (tmp_path / "old.py").write_text(OLD)
    (tmp_path / "new.py").write_text(NEW)
    with Hosts(tmp_path, url) as hosts:
        start_old = partial(hosts.start, "old", package=release_without_logs)
        await hosts.start("bridge")  # it keeps the client connected
        await hosts.start("new", "new:Chat")
        async with hosts.client() as client:
            chats = Chats(hosts, client, execute)
            await chats.are_hosted_by("new")
            for line in LINES:
                await chats.say(line)

            await hosts.end("new", signal.SIGKILL)
            del hosts.addresses["new"]  # or the next host would try to meet it
            await start_old("old:Planner")
            await chats.are_hosted_by("old")
            await chats.use_old_host()
            await chats.check_view()
            await hosts.end("old")
            del hosts.addresses["old"]
            # As a day later, when the old host has pruned its tombstones.
            await run_sync(execute, "delete from ck_state where value is null")

            await hosts.start("new", "new:Chat")
            await chats.are_hosted_by("new")
            await chats.check_reads()
            await chats.until_hidden_rows_are_gone()
            await chats.check_turns()
            await chats.say("after the rollback")
            await chats.check_reads()
