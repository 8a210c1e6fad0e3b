"""On asyncio and on threads, a first test meets the error of a value that cannot be kept."""

from __future__ import annotations

import asyncio

import pytest

from clusterkit import aio, blocking
from tests.entities.test_failed_dumps import REAL, box, fails, first_test


@pytest.fixture(params=[True, False], ids=["store", "memory"])
def store(request, tmp_path):
    return str(tmp_path / "app.db") if request.param else None


def test_a_first_test_on_asyncio_meets_the_error(store):
    async def main():
        entities = {"cart": box(aio.Entity)}
        async with aio.create_cluster(
            "a", entities=entities, store=store, **REAL
        ) as node:
            await first_test(node)

    asyncio.run(main())


def test_a_first_test_on_threads_meets_the_error(store):
    entities = {"cart": box(aio.Entity)}
    with blocking.create_cluster("a", entities=entities, store=store, **REAL) as node:
        node.call("cart/k", "add", 1)
        node.cast("cart/k", "spoil_silently")
        with fails():
            node.call("cart/k", "size")
        assert node.call("cart/k", "mend") == [1]
