"""The rows of the hosts on each engine, and those that the first format has stored."""

import json
from functools import partial
from pathlib import Path

import pytest

from clusterkit.store.state import host_rows
from tests.promises import Promise
from tests.store.nodes import node_with

KEPT = json.loads((Path(__file__).parent / "format1" / "hosts.json").read_text())
INSERT = """insert into ck_state (kind, key, version, stamp, value)
values ('_host', :key, :version, 0, :data)"""


@pytest.fixture
async def database(store_url):
    async with node_with(store_url) as node:
        yield node.store.database()


async def insert(database, key, version, text):
    row = {"key": key, "version": version, "data": text.encode()}
    await database.transact(lambda t: t.execute(INSERT, **row))


async def with_kept_rows(database):
    for kept in KEPT:
        await insert(database, *kept)
    return await database.transact(host_rows.read_hosts)


@Promise("old-data-opens")
async def test_the_rows_of_format_1_are_read_and_written_alike(database):
    rows = await with_kept_rows(database)
    a, b = (listed.row for listed in rows.values())
    assert a == (
        "a@a:7022",
        a.ring,
        "a/1",
        5.5,
        {"mail": ["1/send"]},
        ["mail"],
        False,
        [],
        [],
        {},
    )
    assert (b.ring, b.works, b.asks) == ("green", [], True)
    assert [wait[:4] for wait in b.waits] == [
        (b.address, a.address, ["mail"], "other_ring")
    ]
    for key, listed in rows.items():
        await database.transact(partial(host_rows.write_host, key, listed.row))
    stored = await database.read(
        "select value from ck_state where kind = '_host' order by key"
    )
    assert [bytes(data).decode() for (data,) in stored] == [text for *_, text in KEPT]


async def test_unknown_fields_and_unreadable_rows_are_ignored(database):
    fields = json.loads(KEPT[2][2])
    later = fields | {"zone": "b", "waits": [fields["waits"][0] | {"since": 7}]}
    for key, text in {"known": KEPT[2][2], "later": json.dumps(later)}.items():
        await insert(database, key, 1, text)
    unfit = (
        {"patience": None},
        {"address": "z@unix:/z"},
        {"tasks": []},
        {"works": ["z"]},
        {"saves": ["z"]},
    )
    texts = (json.dumps(fields | each) for each in unfit)
    for n, text in enumerate(["", "[]", "{}", "7", '{"waits": 1}', *texts]):
        await insert(database, str(n), 1, text)
    rows = await database.transact(host_rows.read_hosts)
    assert [*rows] == ["known", "later"]
    assert rows["known"] == rows["later"]


async def test_a_calm_host_reads_only_a_digest_that_each_change_alters(database):
    (a, (_, row)), (b, _) = (await with_kept_rows(database)).items()
    digests = [None]
    for change in (
        host_rows.lock_hosts,
        partial(host_rows.touch_host, a),
        partial(host_rows.write_host, b, row),
        partial(host_rows.delete_host, a),
        partial(host_rows.write_host, a, row),
    ):
        await database.transact(change)
        digest, rows = await database.transact(
            partial(host_rows.read_changed_hosts, digests[-1])
        )
        assert rows is not None
        assert digest not in digests
        digests.append(digest)
        read = partial(host_rows.read_changed_hosts, digest)
        assert await database.transact(read) == (digest, None)


async def test_an_answer_does_not_bring_a_deleted_row_back(database):
    key = next(iter(await with_kept_rows(database)))
    for change in host_rows.delete_host, host_rows.touch_host:
        await database.transact(partial(change, key))
    assert key not in await database.transact(host_rows.read_hosts)
