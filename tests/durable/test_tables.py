"""The statements of durable entities, on every engine."""

from functools import partial
from operator import methodcaller

import pytest

from clusterkit.durable.answers.statements import (
    ANSWERED,
    CALLERS,
    FORGOTTEN,
    KEYS,
    KNOWN_KEYS,
)
from clusterkit.durable.reminders import reminder_rows
from clusterkit.durable.tables import KEEP, Commit
from clusterkit.entities.reminders.rows import ReminderRow
from clusterkit.errors import Stale, StoreDown, StoreError
from clusterkit.store.engine import Unavailable
from clusterkit.store.state.compare_and_set import KEPT_US
from clusterkit.store.state.statements import CommitStatement
from clusterkit.store.sweep import sweep
from tests.durable.tables import LATER, LOGGED, commit, opened
from tests.promises import Promise
from tests.store.nodes import node_with, together


@pytest.fixture(params=["sqlite", "postgres", "pgbouncer"])
def url(request):
    return request.getfixturevalue(f"{request.param}_url")


@Promise("answer-means-committed")
async def test_only_the_commits_that_pass_the_check_write_their_parts(url):
    async with opened(url) as (tables, database):
        keys = ["stale", "ключ '\"%s:x", "new", "new", "gone"]
        versions = [await commit(tables, keys[0], b"old") - 1]
        versions += [await commit(tables, keys[1], b"old"), 0, -tables.now(), 7]
        logs = [[(bytes([n, i]),) for i in (2, 0, 1)] + [(b"",)] for n in range(5)]
        results = await tables.commit(
            [
                Commit("k", key, version, b"new", {LOGGED: log})
                for key, version, log in zip(keys, versions, logs, strict=True)
            ]
        )
        assert list(map(type, results)) == [Stale, int, int, Stale, Stale]
        assert await database.read(
            "select key, posted, data from ck_post order by id"
        ) == [(keys[n], results[n], data) for n in (1, 2) for (data,) in logs[n]]
        loaded = await together(*(tables.load("k", key) for key in keys))
        assert [one.data for one in loaded] == [b"old", b"new", b"new", b"new", None]


@Promise("answer-means-committed")
@Promise("read-is-current")
async def test_a_commit_keeps_replaces_or_deletes_the_value(store_url):
    async with opened(store_url) as (tables, _):
        steps = [
            (KEEP, None),
            (b"\0", b"\0"),
            (KEEP, b"\0"),
            (None, None),
            (KEEP, None),
        ]
        for value, kept in steps:
            version = await commit(tables, "a", value)
            assert (await tables.load("k", "a"))[:2] == (version, kept)
            assert await tables.check(
                [("k", "a", version + n) for n in (-1, 0, 1)] + [("k", "a", 0)]
            ) == [False, True, False, False]


@Promise("durable-call-once")
@Promise("idempotency-key-once")
async def test_a_load_has_the_answers_even_if_they_seem_expired(store_url):
    async with opened(store_url) as (tables, _):
        rows = [("c1", LATER, b"x"), ("c1", LATER, b"\0"), ("c2", LATER, b"")]
        rows += [("c3", 1, b""), ("k-old", 1, b""), ("kл", LATER, b"\xff")]
        await commit(tables, "a", rows={ANSWERED: rows})
        many = [(f"k{n}", LATER, b"") for n in range(KNOWN_KEYS + 1)]
        await commit(tables, "b", rows={ANSWERED: many})
        a, b = await together(tables.load("k", "a"), tables.load("k", "b"))
        assert sorted(a.rows[CALLERS]) == rows[1:4]
        assert sorted(a.rows[KEYS]) == [("k-old",), ("kл",)]
        assert (b.rows[CALLERS], len(b.rows[KEYS])) == ([], KNOWN_KEYS)
        assert await together(
            tables.read_keys("k", "a", ["k1", "kл"]), tables.read_keys("k", "b", ["k1"])
        ) == [[rows[-1]], [many[1]]]
        await commit(
            tables,
            "a",
            rows={FORGOTTEN: [("c1",), ("c3",)], ANSWERED: [("c2", LATER, b"y")]},
        )
        assert (await tables.load("k", "a")).rows[CALLERS] == [("c2", LATER, b"y")]


def lose_one_answer(database, monkeypatch, meanwhile=None):
    engine = database._engine
    run = engine.run

    async def lose(work, mode, attempt):
        monkeypatch.setattr(engine, "run", run)
        await run(work, mode, attempt)
        if meanwhile is not None:
            await meanwhile()
        raise Unavailable("lost")

    monkeypatch.setattr(engine, "run", lose)


@Promise("durable-call-once")
@Promise("log-append-once")
async def test_a_repeated_commit_writes_no_row_again(url, monkeypatch):
    async with opened(url) as (tables, database):
        versions = {"old": await commit(tables, "old"), "new": 0, "changed": 0}
        commits = [
            Commit("k", *one, b"v", {LOGGED: [(b"",)]}) for one in versions.items()
        ]
        lose_one_answer(database, monkeypatch, partial(commit, tables, "changed"))
        old, new, changed = await tables.commit(commits)
        assert await tables.check([("k", "old", old), ("k", "new", new)]) == [True] * 2
        assert (type(changed), changed.outcome) == (StoreDown, "unknown")
        assert await database.read("select count(*) from ck_post") == [(3,)]


@Promise("answer-means-committed")
async def test_a_part_that_fails_undoes_the_commit(url):
    broken = CommitStatement(
        "broken", {"n": int}, "insert into ck_lock (size) select n from given"
    )
    async with opened(url) as (tables, _):
        with pytest.raises(StoreError, match=r"(?i)not.null"):
            await commit(tables, "a", b"v", {broken: [(1,)]})
        assert (await tables.load("k", "a")).version < 0


@Promise("read-is-current")
async def test_a_swept_tombstone_does_not_pass_for_a_key_that_nobody_wrote(store_url):
    async with opened(store_url) as (tables, database):
        fresh = (await tables.load("k", "a")).version
        day_old = fresh + KEPT_US
        tombstone = await commit(tables, "a", None, {ANSWERED: [("c1", LATER, b"")]})
        assert await tables.check([("k", "a", fresh)]) == [False]
        aging = "update ck_state set version = version - :age"
        await database.transact(lambda t: t.execute(aging, age=KEPT_US + 1))
        await sweep(database)
        for version in day_old, tombstone:
            assert await tables.check([("k", "a", version)]) == [False]
            [result] = await tables.commit([Commit("k", "a", version, b"v")])
            assert type(result) is Stale
        loaded = await tables.load("k", "a")
        assert loaded.rows[CALLERS] == [("c1", LATER, b"")]
        assert await tables.check([("k", "a", loaded.version)]) == [True]
        assert await commit(tables, "a") > tombstone


@Promise("answer-means-committed")
async def test_a_commit_replaces_all_rows_of_a_reminder(store_url):
    def rows(key, name, due, cron=None):
        main = ReminderRow("k", key, name, due, 0, 0, due)
        extra = [
            ReminderRow(f"k/{x}", f"{key}\n{name}", cron, due, 0, 0, 0)
            for x in ("cron", "next")
        ]
        return [main, *extra] if cron else [main]

    async with opened(store_url) as (tables, database):
        kept = {}

        async def change(key, *, cleared=False, **changes):
            parts = reminder_rows("k", key, changes, cleared=cleared)
            await commit(tables, key, rows=parts)
            kept[key] = ({} if cleared else kept.get(key, {})) | changes
            expected = [
                r for one in kept.values() for some in one.values() for r in some
            ]
            assert set(await database.read("select * from ck_reminder")) == set(
                expected
            )

        for key in "a", "ab":
            await change(
                key, **{n: rows(key, n, 1, "daily") for n in ("x", "xy", "y", "z")}
            )
        await change("a", x=rows("a", "x", 2, "hourly"), y=rows("a", "y", 2), z=[])
        await change("a", x=rows("a", "x", 3, "hourly"))
        await change("a", cleared=True, xy=rows("a", "xy", 4, "daily"))
        await change("ab", cleared=True)


@pytest.mark.parametrize("url", ["postgres", "pgbouncer"], indirect=True)
async def test_scans_are_off_only_for_the_statement_that_asks(url):
    query = "select current_setting(:name)"
    async with node_with(url) as node:
        for method, value in ("execute_by_index", "off"), ("execute", "on"):
            work = methodcaller(method, query, name="enable_bitmapscan")
            assert (await node.store.database().request(work, "read"))[0] == [(value,)]
