"""Reads of posts beside open transactions: they stay cheap, and skip no late commit."""

# ruff: noqa: F811 - the fixture `store`

from functools import partial
from random import Random

import pytest

from clusterkit.durable.posts import reads
from clusterkit.durable.posts.read_ahead import ReadAhead
from clusterkit.durable.posts.sql_cursor import SqlCursor
from tests.durable.posts.backlogs import LATER, insert
from tests.durable.posts.logs import (
    STORE,
    World,
    _world,  # noqa: F401 - a fixture
    drained,
    items,
    once,
    start,
    tries_of,
)
from tests.promises import Promise
from tests.store.open_transactions import store  # noqa: F401
from tests.waiting import until


def deliver_page(transaction, ahead):
    """Read as an inbox does, and delete the posts; return their ids and whether to go on."""
    [page] = reads.pages([ahead.request("log", "to")], 1 << 20, transaction)
    page = ahead.accept(page)
    ids = [post.id for post in page.posts]
    transaction.execute_by_index(
        """delete from ck_post where ctid = any (array(select (select ctid from ck_post
        where kind = 'log' and key = 'to' and due = 0 and id = n) from unnest(cast(:ids as bigint[])) n))""",
        ids=ids,
    )
    return ids, page.is_full


@Promise("posts-in-order")
@pytest.mark.parametrize("seed", range(4))
def test_the_posts_of_a_late_commit_keep_their_order(store, seed):
    rng, host, late = Random(seed), store.session(), store.begin()
    for _ in range(6):
        insert(host.execute, "'to'", rng.randrange(200, 400))
        insert(late.execute, "'to'", 2, sender="sql")
    ahead, delivered, has_more = ReadAhead(), [], True
    for _ in range(2 + seed):
        delivered += deliver_page(host, ahead)[0]
    late.execute("commit")
    insert(host.execute, "'to'", sender="sql")
    own = [n for (n,) in host.execute("select id from ck_post where sender = 'sql'")]
    while has_more:
        ids, has_more = deliver_page(host, ahead)
        delivered += ids
    assert [n for n in delivered if n in own] == sorted(own)
    assert sorted(delivered) == [*range(1, max(own) + 1)]


def test_a_backlog_is_passed_a_few_times_beside_an_open_transaction(store):
    insert(store.begin().execute, "'to'")
    host, ahead = store.session(), ReadAhead()
    insert(host.execute, "'to'", 6000)
    with store.index_entries(host) as counts:
        while deliver_page(host, ahead)[1]:
            pass
    assert 6000 < counts[0] < 6 * 6000


@Promise("posts-in-order")
@once
async def test_a_post_that_fails_deep_in_a_backlog_holds_back_its_sender(sim):
    [a] = await start(sim)
    World.errors["bad"] = KeyError()
    post = partial(insert, sim.store(STORE).execute, "'to'")
    for item in ("first", "second", "bad", "third", "fourth"):
        post(150)
        post(sender="t", item=item)
    await until(lambda: tries_of("bad"), 5)
    World.errors.clear()
    await drained(sim, 30)
    found = await items(a)
    assert [*filter(None, found)] == ["first", "second", "bad", "third", "fourth"]
    assert len(found) == 755


def read_new(transaction, cursor):
    names, cursor = cursor.read(transaction)
    while cursor.has_more:
        more, cursor = cursor.read(transaction)
        names += more
    return names, cursor


@Promise("post-once")
def test_the_cursor_returns_for_a_late_post_among_blocked_ones(store):
    host, late = store.session(), store.begin()
    post = partial(insert, host.execute, "'k' || n", 2100, sender="sql")
    post(due=LATER)
    post()
    insert(late.execute, "'late'", sender="sql")
    post()
    names, cursor = read_new(host, SqlCursor())
    assert names == []
    # It also returns when any other transaction of the server ends.
    [(xid,)] = late.execute("select txid_current()")
    cursor = cursor._replace(floors=((xid, dict(cursor.floors)[xid]),))
    with store.index_entries(host) as counts:
        names, cursor = read_new(host, cursor)
    assert (names, counts[0] < 10) == ([], True)
    late.execute("commit")
    assert read_new(host, cursor)[0] == ["log/late"]


@Promise("post-once")
def test_the_cursor_returns_for_a_transaction_that_no_snapshot_lists(store):
    host, older, newer = store.session(), store.begin(), store.begin()
    insert(newer.execute, "'late'", sender="sql")
    insert(older.execute, "'early'", sender="sql")
    older.execute("commit")
    names, cursor = read_new(host, SqlCursor())
    assert names == ["log/early"]
    newer.execute("commit")
    assert "log/late" in read_new(host, cursor)[0]
