"""A step whose kind has no host takes no slot, and keeps its place."""

from random import Random

import pytest

from clusterkit.store.limits import rule
from clusterkit.store.limits.rows import Numbers
from clusterkit.store.limits.transaction import resumable
from tests.promises import Promise
from tests.store.limits.queues import done, queue_of, request, steps

KINDS = ("job", "mail", "report")


def park(queue, asks):
    """Queue steps without a try in memory."""
    return queue.send(*(ask._replace(action="park") for ask in asks))


@Promise("limit-is-fair")
@pytest.mark.parametrize("seed", range(12))
def test_only_hosted_kinds_get_slots_in_their_order_and_none_idles(seed, monkeypatch):
    rng = Random(seed)
    monkeypatch.setattr(rule, "MAX_SERVED", rng.choice((3, 200)))
    numbers = Numbers(rng.choice((1, 3)), per_key=rng.choice((0, 2)))
    keys = "abcdefg"[: rng.choice((1, 2, 7))]
    with queue_of(numbers) as queue:
        for _ in range(40):
            if rng.random() < 0.3:
                queue.kinds = set(rng.sample(KINDS, rng.randint(0, 3)))
            count = rng.choice((0, 1, 8))
            new = [queue.new(rng.choice(keys), rng.choice(KINDS)) for _ in range(count)]
            ends = [request("withdraw", w, owner=0) for w in queue.rows() if w.expires]
            parks = (ask._replace(action="park") for ask in new)
            served = queue.send(*ends, *parks, after=0.1)
            rows = [w for w in queue.rows() if w.waiter.kind in queue.kinds]
            assert {wait.waiter.kind for wait in served} <= queue.kinds
            for wait in (wait for wait in rows if not wait.expires):
                rivals = [w.ticket for w in served if w.limit_key == wait.limit_key]
                assert all(ticket < wait.ticket for ticket in rivals)
                assert len(served) == numbers.concurrency or len(rivals) == 2
        queue.kinds = set(KINDS)
        while rows := queue.rows():
            ends = [request("withdraw", w, owner=0) for w in rows if w.expires]
            assert queue.send(*ends) or not queue.rows()
        assert queue.is_empty()
        assert not queue.recounts


@pytest.mark.parametrize("keys", [1, 1000])
def test_a_long_queue_is_set_aside_in_few_transactions_and_then_rests(keys):
    with queue_of(Numbers(per_host=1)) as queue:
        [held] = queue.send(queue.new())
        park(queue, [queue.new(str(n % keys), "report") for n in range(1000)])
        assert steps(queue.send(done(held), last := queue.new("0"))) == [1002]
        assert len(queue.batches) <= 7
        assert queue.send(done(last)) == []
        assert (queue.limit.due, queue.limit.expires) == (0, 0)
        assert resumable({"job"}, queue.transaction) == []
        assert resumable({"report"}, queue.transaction) == ["api"]
