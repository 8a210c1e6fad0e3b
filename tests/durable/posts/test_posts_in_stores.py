"""The order and the tries of posts, on SQLite and PostgreSQL."""

from functools import partial

from clusterkit.durable.posts import reads
from clusterkit.durable.posts.post import SET_ASIDE
from clusterkit.errors import Rejected
from tests.durable.posts.backlogs import LATER, insert, insert_tried, until_gone
from tests.durable.posts.logs import (
    Log,
    World,
    _world,  # noqa: F401 - a fixture
    items,
)
from tests.durable.tables import opened
from tests.promises import Promise
from tests.store.nodes import node_with

WAITING = f"ck_post post where due < {SET_ASIDE}"
RUNNABLE = f"""{WAITING} and not exists (
  select 1 from ck_post where key = post.key and sender = post.sender and id <= post.id
  and due < {SET_ASIDE} and error like 'KeyError%')"""


@Promise("post-once")
@Promise("posts-in-order")
async def test_posts_wait_only_behind_a_failing_one_of_their_sender(store_url):
    async def send(sender, *posts, to="to"):
        await node.entity(Log, sender).call(Log.send, to, [*posts])

    World.errors |= {"bad": KeyError(), "refused": Rejected()}
    async with node_with(store_url, entities=[Log]) as node:
        await send("one", 3, "refused", 1, 2, "bad", 6, 4)
        await until_gone(node, RUNNABLE)
        await send("one", 5)
        await send("two", "other")
        await send("one", "elsewhere", to="next")
        await until_gone(node, RUNNABLE)
        assert await items(node) == [3, 1, 2, "other"]
        del World.errors["bad"]
        await until_gone(node, WAITING)
        assert await items(node) == [3, 1, 2, "other", "bad", 6, 4, 5]
        assert await items(node, "next") == ["elsewhere"]
        left = await node.store.database().read("select due, tries from ck_post")
        assert left == [(SET_ASIDE, 1)]


@Promise("post-once")
@Promise("posts-in-order")
async def test_the_twelfth_error_sets_a_post_aside(store_url):
    def fill(transaction):
        for key, errors in ("'before'", 10), ("'at'", 11):
            insert_tried(transaction.execute, key, "bad", errors=errors)
            insert(transaction.execute, key, item="behind")

    World.errors["bad"] = KeyError()
    async with opened(store_url) as (_, database):
        await database.transact(fill)
    async with node_with(store_url, entities=[Log]) as node:
        await until_gone(node, RUNNABLE)
        query = f"select key, tries from ck_post where due = {SET_ASIDE}"
        assert await node.store.database().read(query) == [("at", 12)]
        assert (await items(node, "before"), await items(node, "at")) == (
            [],
            ["behind"],
        )


@Promise("posts-in-order")
@Promise("failing-work-backs-off")
async def test_a_read_has_the_oldest_posts_that_may_run(store_url):
    """Neither the times of posts nor the places of their rows are in order."""

    def fill(transaction):
        post = partial(insert, transaction.execute)
        post("'to'", sender="paused", due=LATER)  # 1
        post("'to'", sender="paused")
        post("'to'", sender="due", due="1")  # 3
        post("'to'", sender="due")
        post("'to'", due=str(SET_ASIDE))
        post("'next'", 2, sender="paused")  # 6 and 7
        post("'to'", 300)  # from 8 on
        transaction.execute("update ck_post set posted = 1000 - id where id % 2 = 0")

    wanted = [reads.PostPageRequest("log", key) for key in ("to", "next")]
    async with opened(store_url) as (_, database):
        await database.transact(fill)
        pages = await database.read_in_background(partial(reads.pages, wanted, 1 << 20))
    first, second = ([post.id for post in page.posts] for page in pages)
    assert len(first) > 2
    assert (first, second) == ([3, *range(8, 7 + len(first))], [6, 7])
