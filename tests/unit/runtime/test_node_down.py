"""The text of `NodeDown`: a node that was never reached, and one that went down."""

from __future__ import annotations

import pytest

from clusterkit.errors import NodeDown
from tests.unit.nodes import alone, pair, virtual


@virtual
async def test_a_node_that_was_never_reached_is_not_reachable():
    async with alone() as a:
        with pytest.raises(NodeDown) as caught:
            await a.call("x@ghost@a:7999", "y")
    assert caught.value.outcome == "not sent"
    assert str(caught.value) == (
        "ghost is not reachable (a:7999 refused the connection); not sent"
    )


@virtual
async def test_a_node_that_was_connected_went_down():
    async with pair() as (a, _):
        a.network.crash("b")
        with pytest.raises(NodeDown, match=r"^b went down \(unknown\)$"):
            await a.call("x@b", "y", timeout=60.0)
