"""An erasure removes what calls were answered, but not that they were."""

from __future__ import annotations

import pytest

from clusterkit import create_cluster
from clusterkit.errors import RemoteFault
from clusterkit.values.undecodable import UNDECODABLE
from tests.durable.tries import Tries, till_with
from tests.promises import Promise


@pytest.fixture(params=["sqlite", "postgres"])
def store(request, tmp_path):
    if request.param == "sqlite":
        return str(tmp_path / "app.db")
    return request.getfixturevalue("postgres_url")


@Promise("durable-call-once")
async def test_no_open_call_runs_again_after_an_erasure(store):
    cls = till_with(runs := [])
    options = {"port": 0, "cookie": "x", "entities": [cls], "store": store}
    async with create_cluster("a", **options) as node:
        await node.entity(cls, "a").call(cls.read)
        now = node._runtime.durable.wall_clock
        tries, keyed = (Tries(node, lambda: int(now() * 1e6), n) for n in (1, 2))
        calls = [
            (tries, 1, 2000, None),  # a page
            (tries, 2, 20, None),  # the caller's row
            (tries, 3, 20, "private-1"),  # a key, and by its repeat the caller's row
            (keyed, 1, 20, "private-2"),  # a caller that has only keys
            (keyed, 2, 2000, "private-3"),
        ]
        for caller, number, size, key in calls:
            await caller.send(number, "receipt", size, key=key)
        await tries.send(3, "receipt", 20, key="private-1", repeat=True)
        await tries.reload()

        assert await node.store.delete("till", "a")
        assert not await node.store.delete("till", "a")
        rows = await node.store.database().read("select id, data from ck_answer")
        assert not any("private" in id_ or b" " * 10 in data for id_, data in rows)

        for caller, number, size, key in calls:
            error = await caller.send(number, "receipt", size, key=key, repeat=True)
            assert (type(error), error.type) == (RemoteFault, UNDECODABLE)
        assert len(runs) == len(calls)
        # Later calls run, also with the same key, and move the floor past the pages.
        for n, caller in enumerate((tries, keyed), 1):
            assert await caller.send(9, "add", floor=9, key=f"private-{n}") == n
        assert await tries.send(10, "add", floor=10) == 3
