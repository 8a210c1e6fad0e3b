"""The calls that wait for a client's thread share frames."""

import asyncio

import pytest

from clusterkit import aio
from clusterkit.runtime.fastpath.send import MAX_GATHERED
from clusterkit.wire.messages import CALL
from clusterkit.wire.session import Session

from .running import COOKIE, HERE, Gate, Store, on_asyncio, until


@pytest.mark.parametrize(
    "frames", [[1], [2], [MAX_GATHERED], [MAX_GATHERED, MAX_GATHERED, 1]], ids=str
)
@on_asyncio
async def test_waiting_calls_go_in_order_and_in_few_frames(monkeypatch, frames):
    sent, take, count = [], Session._next_entries, sum(frames)

    def note_calls(session):
        entries = take(session)
        sent.append(sum(entry[1] == CALL for entry in entries))
        return entries

    async with (
        aio.create_cluster("a", **HERE, actors={"store": Store}) as a,
        aio.create_client("web", nodes=[a.address], cookie=COOKIE) as client,
    ):
        store, bridge = client.ref(Store, "store"), client._bridge
        assert await store.call(Store.read) == {}
        with Gate() as gate:
            bridge.thread._token.run_sync_soon(gate.hold)
            await until(gate.reached.is_set)
            monkeypatch.setattr(Session, "_next_entries", note_calls)
            calls = asyncio.gather(*(store.call(Store.put, n, n) for n in range(count)))
            await until(lambda: bridge.thread.backlog == count)
        assert await calls == list(range(1, count + 1))
        assert [calls for calls in sent if calls] == frames
