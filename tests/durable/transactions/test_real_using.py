"""Real hosts, also of an earlier release, deliver what applications post in transactions."""

from __future__ import annotations

import os

import pytest
import trio
from trio.to_thread import run_sync

from tests.durable.hosts import Hosts, until_hosted_by
from tests.durable.transactions.applications import LIBRARIES
from tests.durable.transactions.databases import Basket, post_and_undo
from tests.promises import Promise
from tests.store.nodes import node_with

BULK = int(os.environ.get("CLUSTERKIT_TEST_SQL_POSTS", "300"))
"""Posts in one transaction. 12,000 exceed the limit on the posts that wait."""

APP = """
from clusterkit import DurableEntity, call

class Basket(DurableEntity[list[int]], kind="basket"):
    @call
    def add(self, item: int) -> None:
        self.state.append(item)

    @call
    def items(self) -> list[int]:
        return self.state
"""


async def post_many(library, url, **options):
    async with library.open(url, False) as app, app.begin():
        for item in range(BULK):
            await app.post(Basket, 7, Basket.add, item, **options)


async def items_of(client, key, count):
    with trio.fail_after(100):
        while len(items := await client.entity(Basket, key).call(Basket.items)) < count:
            await trio.sleep(0.05)
    return items


@Promise("sql-commits-once")
@pytest.mark.parametrize("is_old", [False, True], ids=["ours", "earlier"])
async def test_a_host_delivers_the_committed_posts_in_order(
    tmp_path, store_url, is_old, request
):
    url, _, prefix = store_url.partition("&prefix=")
    options = {"prefix": prefix or "ck_"}
    engine = "postgresql" if prefix else "sqlite"
    libraries = {name: it for name, it in LIBRARIES.items() if it.engine == engine}
    (tmp_path / "shop.py").write_text(APP)
    with Hosts(tmp_path, store_url) as hosts:
        if is_old:  # it starts after the posts
            async with node_with(store_url, entities=[Basket]) as node:
                assert await items_of(node, "7", 0) == []
        else:
            await hosts.start("ours", "shop:Basket")
            async with hosts.client() as client:
                await until_hosted_by(client, "basket", ["7"], ["ours"])
                assert await items_of(client, "7", 0) == []
        for name, library in libraries.items():
            await run_sync(library.run, post_and_undo(library, url, name, **options))
        await run_sync(library.run, post_many(library, url, **options))
        if is_old:
            package = request.getfixturevalue("previous_release")
            await hosts.start("earlier", "shop:Basket", package=package)
        async with hosts.client() as client:
            await until_hosted_by(client, "basket", ["7"], hosts.addresses)
            for name in libraries:
                assert await items_of(client, name, 4) == [1, 2, 3, 4]
            assert await items_of(client, "7", BULK) == [*range(BULK)]
