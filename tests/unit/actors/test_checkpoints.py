"""A cast that is queued at once behaves like a coroutine, in `await` and `start_soon`."""

from __future__ import annotations

import pytest
import trio

from clusterkit import create_cluster
from clusterkit.errors import ClusterError, EncodeError, NodeDown, NoSuchActor
from clusterkit.trio_internals import DONE, FAILED, TrioRun
from tests.sim.rings import Collector


@pytest.mark.shortcuts
def test_the_installed_trio_allows_every_shortcut():
    assert FAILED == {}


@pytest.mark.shortcuts
async def test_trio_still_tells_whether_a_task_is_cancelled():
    run, me = TrioRun(), trio.lowlevel.current_task()
    with trio.CancelScope() as scope:  # noqa: ASYNC100
        assert run.ready_task() is me
        scope.cancel()
        assert run.ready_task() is None
        with trio.CancelScope(shield=True):  # noqa: ASYNC100
            assert run.ready_task() is me


@pytest.fixture
async def nodes():
    options = {"port": 0, "cookie": "checkpoints", "actors": {"items": Collector}}
    async with create_cluster("a", **options) as a, create_cluster("b", **options) as b:
        await a.ping(b.address)
        yield a, b


@pytest.mark.parametrize("at", "ab")
@pytest.mark.shortcuts
async def test_casts_are_sent_in_order_however_they_are_awaited(nodes, at):
    ref = nodes[0].ref(Collector, "items", at=at)
    assert ref.cast(Collector.add, -2) is DONE
    await trio.to_thread.run_sync(trio.from_thread.run, ref.cast, Collector.add, -1)
    async with trio.open_nursery() as nursery:
        for n in range(600):
            nursery.start_soon(ref.cast, Collector.add, n)
    with trio.CancelScope() as scope:
        scope.cancel()
        await ref.cast(Collector.add, "cancelled")
    assert scope.cancelled_caught
    assert await ref.call(Collector.all) == list(range(-2, 600))


async def test_errors_come_from_the_await(nodes):
    a, _ = nodes
    there = a.ref(Collector, "items", at="b")
    for ref, error in [(there, EncodeError), (a.ref(Collector, "none"), NoSuchActor)]:
        cast = ref.cast(Collector.add, object())
        with pytest.raises(error):
            await cast
    async with create_cluster("c", port=0, cookie="checkpoints") as c:
        await c.ping(a.address)
    cast = c.ref(Collector, "items", at="a").cast(Collector.add, 1)
    with pytest.raises(NodeDown):
        await cast


@pytest.mark.trio_only("a node with a loop names another remedy")
@pytest.mark.parametrize("at", "ab")
async def test_a_task_of_another_trio_run_sends_nothing(nodes, at):
    ref = nodes[0].ref(Collector, "items", at=at)

    async def foreign(call):
        with pytest.raises(ClusterError, match="only the thread"):
            await ref.cast(Collector.add, 1)
        with pytest.raises(ClusterError, match="only the thread"):
            await call

    await trio.to_thread.run_sync(trio.run, foreign, ref.call(Collector.all))
    assert await ref.call(Collector.all) == []


@pytest.mark.shortcuts
async def test_a_cast_that_cannot_be_encoded_is_tried_at_once_only_once(
    nodes, monkeypatch
):
    a, _ = nodes
    monkeypatch.setattr(a._runtime, "cast", lambda *_: pytest.fail("a second try"))
    with pytest.raises(EncodeError):
        await a.ref(Collector, "items", at="b").cast(Collector.add, object())
