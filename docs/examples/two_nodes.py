"""A test with two real nodes in one process. It needs pytest-trio.

Run it with `python -m pytest two_nodes.py`.
"""

from __future__ import annotations

import pytest
from counter import Counter

from clusterkit import create_cluster


@pytest.mark.trio
async def test_a_cast_resets_the_counter() -> None:
    async with (
        create_cluster("foo", port=0, cookie="test") as foo,
        create_cluster("bar", port=0, cookie="test") as bar,
    ):
        await bar.start("counter", Counter)
        await foo.meet(bar.address)
        counter = foo.ref(Counter, "counter", at="bar")
        assert await counter.call(Counter.add, 5) == 5
        await counter.cast(Counter.reset)
        assert await counter.call(Counter.add, 1) == 1
