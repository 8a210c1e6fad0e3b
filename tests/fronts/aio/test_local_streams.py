"""Within one node, only a reader outside an actor needs messages that the codec can copy."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from clusterkit import aio, call, stream
from clusterkit.errors import EncodeError

ROWS = [1], object(), [3]


class Export(aio.GenServer):
    @stream
    async def rows(self) -> AsyncIterator[object]:
        for row in ROWS:
            yield row


class Reader(aio.GenServer):
    @call
    async def finds_shared(self) -> list[bool]:
        async with self.node.ref(Export, "export").stream(Export.rows) as rows:
            got = await rows.collect()
        assert got == [*ROWS]
        return [row is sent for row, sent in zip(got, ROWS, strict=True)]


def on_a_node(test):
    async def main():
        options = {"actors": {"export": Export, "reader": Reader}, "run_in": "loop"}
        async with aio.create_cluster("a", port=0, cookie="test", **options) as node:
            await test(node)

    asyncio.run(main())


def test_an_actor_shares_only_what_is_no_data():
    async def check(node):
        shared = await node.ref(Reader, "reader").call(Reader.finds_shared)
        assert shared == [False, True, False]

    on_a_node(check)


def test_a_program_can_skip_a_message_that_cannot_be_copied():
    async def check(node):
        async with node.ref(Export, "export").stream(Export.rows) as rows:
            assert await anext(rows) == [1]
            with pytest.raises(EncodeError):
                await anext(rows)
            assert await anext(rows) == [3]

    on_a_node(check)
