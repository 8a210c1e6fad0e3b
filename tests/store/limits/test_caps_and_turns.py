"""Each cap at its number, and whose turn it is; on SQLite and PostgreSQL."""

import pytest
import trio

from clusterkit.store.limits.rows import Numbers
from tests.durable.tables import WAITING
from tests.promises import Promise
from tests.store.limits.queues import INSTANT, SECOND, Queue, done, request, steps
from tests.store.nodes import node_with
from tests.store.open_transactions import store  # noqa: F401
from tests.waiting import until


async def play(url, numbers, story):
    async with node_with(url) as node:
        await node.store.database().transact(lambda t: story(Queue(t, numbers)))


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize(
    ("cap", "other"),
    [("concurrency", []), ("per_key", [6]), ("per_host", [6])],
)
async def test_a_cap_lets_in_its_number_and_one_more_for_each_end(
    store_url, cap, other
):
    def story(queue):
        nodes = "aaaaa" if cap == "per_host" else "abcab"
        served = [queue.send(queue.new("ann"), node=node) for node in nodes]
        assert [*map(steps, served)] == [[1], [2], [3], [], []]
        assert steps(queue.send(queue.new("bob"), node="b")) == other
        assert queue.send(queue.new("ann")) == []
        assert len(queue.send(done(served[0][0]))) == 1
        assert queue.send(done(served[0][0])) == []

    await play(store_url, Numbers(**{cap: 3}), story)


@Promise("limit-caps-all-hosts")
async def test_a_rate_lets_in_its_number_in_each_span(store_url):
    def story(queue):
        served = [queue.send(queue.new(node), node=node) for node in "abcabca"]
        assert [*map(steps, served)] == [[1], [2], [3], [], [], [], []]
        assert queue.send(*(done(held) for [held] in served[:3])) == []
        assert queue.send(after=60) == []
        assert len(queue.send(after=INSTANT)) == 3

    await play(store_url, Numbers(rate=3, span=60 * SECOND), story)


@Promise("limit-caps-all-hosts")
async def test_a_slot_is_taken_for_15_seconds_from_its_last_renewal(store_url):
    def story(queue):
        [held] = queue.send(queue.new())
        assert queue.send(queue.new(), node="b", after=15 - INSTANT) == []
        assert queue.send(request("renew", held)) == []
        assert queue.send(after=15 - INSTANT) == []
        queue.send(after=0.5)
        assert not any(wait.holder == held.holder for wait in queue.rows())

    await play(store_url, Numbers(1), story)


@Promise("limit-is-fair")
@pytest.mark.parametrize("per_key", [0, 1])
async def test_keys_take_turns_and_each_keeps_its_order(store_url, per_key):
    """The order of arrival is neither that of the names nor that of the rows."""

    def story(queue):
        [held], served = queue.send(queue.new("first")), []
        asks = {key: [queue.new(key) for _ in range(4)] for key in "yzxw"}
        for n, ask in enumerate([*asks["y"][::-1], *asks["z"], *asks["x"][:2]]):
            queue.send(ask, node="abc"[n % 3])
        queue.send(asks["y"][2]._replace(is_first=False))  # it keeps its place
        for n in range(11):
            [held] = queue.send(done(held), *asks["w"][: n == 3])
            served.append(f"{held.limit_key}{held.waiter.key}")
        assert " ".join(served) == "y5 z6 x10 y4 z7 x11 w14 y3 z8 y2 z9"

    await play(store_url, Numbers(1, per_key=per_key), story)


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize("slots", [1, 2], ids=["new", "in use"])
async def test_two_open_transactions_do_not_share_the_last_slot(postgres, store, slots):  # noqa: F811
    def ask_beside():
        served.extend(second.send(asks[-1], node="b"))

    first, second = (Queue(store.session(), Numbers(slots)) for _ in range(2))
    asks, served = [first.new() for _ in range(slots + 1)], []
    first.send(*asks[:-2])
    for queue in first, second:
        queue.transaction.execute("begin")
    assert steps(first.send(asks[-2])) == [slots]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.to_thread.run_sync, ask_beside)
        try:
            await until(lambda: served or postgres.execute(WAITING))
        finally:
            first.transaction.execute("commit")
    assert served == []
