"""Casts on credit, whenever the node's thread takes them and whatever happens between.

The two threads are two tasks in virtual time, so a seed repeats its race.
"""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress
from math import inf
from random import Random

import pytest
import trio

from clusterkit import Entity, GenServer, call, cast
from clusterkit.bridge.bridge import BaseBridge
from clusterkit.bridge.credit import MAX_AHEAD
from clusterkit.bridge.thread import NodeThread
from clusterkit.errors import (
    ClusterError,
    EncodeError,
    MailboxFull,
    NoSuchActor,
    OutboxFull,
)
from tests.unit.nodes import abandon, alone, cut_off, pair, virtual


class Late(NodeThread):
    """Takes its requests only at `take`."""

    def _wake(self):
        pass

    def take(self):
        self._take_all()


class Front(BaseBridge):
    """Lets a trio task stand for a caller in another thread."""

    async def execute(self, request, timeout=inf, undo=None):
        over = trio.Event()
        request.on_done = over.set
        self.thread.submit(request)
        await over.wait()
        return request.outcome()

    async def send(self, target, *args):
        """Cast a note; return whether it went on credit."""
        carried = self.cast(target, "note", args, {})
        if carried is not None:
            await carried
        return carried is None


@asynccontextmanager
async def front_of(node, delay=lambda: 0.01):
    thread = Late(None, None)

    async def take():
        while True:
            await trio.sleep(delay())
            thread.take()

    async with trio.open_nursery() as thread._nursery:
        thread._adopt(node)
        thread.nursery.start_soon(take)
        yield Front(thread)
        thread.nursery.cancel_scope.cancel()


def noting(base, notes, pause=lambda: inf, **options):
    class Notes(base):
        @cast
        async def note(self, value):
            notes.append(value)
            await trio.sleep(pause())

        @call
        def count(self):
            return len(notes)

    for name, value in options.items():
        setattr(Notes, name, value)
    return Notes


def counted(*nodes):
    runtimes = [node._runtime for node in nodes]
    return sum(
        r.drop_counts.dropped.total() + r.inbound.undelivered.total() for r in runtimes
    )


async def refuse_the_rest(a, front):
    await a.shutdown(timeout=5)
    front.thread._stop_taking()


async def disturb(fault, a, owner, front):
    if fault == "stop":
        await owner.stop("notes")
    elif fault == "partition":
        await cut_off(a)
    elif fault == "given up":
        a.kernel.peers["b"].give_up("protocol")
    elif fault == "shutdown":
        await a.shutdown(timeout=5)
    elif fault == "end":
        await refuse_the_rest(a, front)
    elif fault == "cut":
        abandon(a)


CASES = [
    *[("notes", f) for f in ("none", "rival", "stop", "shutdown", "end", "cut")],
    *[("notes@b", f) for f in ("none", "stop", "partition", "given up", "end", "cut")],
    *[("kind/key", f) for f in ("none", "rival", "shutdown", "end")],
]


@pytest.mark.parametrize("numbers", [[0], [1, 2, 3]])
@pytest.mark.parametrize(("target", "fault"), CASES)
def test_an_awaited_cast_is_handled_in_order_or_counted(
    sim_seed, target, fault, numbers
):
    on_credit = []
    for number in numbers:
        play(Random(f"{sim_seed} {number} {target} {fault}"), target, fault, on_credit)
    assert any(on_credit)


@virtual
async def play(rng, target, fault, on_credit):
    notes, sent, longest = [], [], []
    mark, policy = rng.choice([8, 20, 60]), rng.choice(["wait", "raise", "drop_oldest"])
    options = {"mailbox": mark, "mailbox_policy": policy}
    is_remote, is_keyed = "@" in target, "/" in target

    def pause():
        longest.append(len(process().mailbox.queue) if process() else 0)
        return rng.choice([0, 0, 0.001, 0.01])

    def process():
        return owner._runtime.registry.get(target.partition("@")[0])

    async def program(name):
        for n in range(40):
            value = [name, n]
            with suppress(ClusterError):
                on_credit.append(await front.send(target, value))
                sent.append([name, n])
                value.clear()
                if fault == "none" and policy != "drop_oldest" and rng.random() < 0.1:
                    mine = [each for each in sent if each[0] == name]
                    await front.call(target, "count", (), {}, None)
                    assert [each for each in notes if each[0] == name] == mine
            if rng.random() < 0.3:
                await trio.sleep(rng.random() / 50)

    async def rival():
        for n in range(3 * mark):
            with suppress(MailboxFull):
                await a.cast(target, "note", ["rival", n])
                sent.append(["rival", n])

    async with nodes(target, notes, pause, options) as (a, owner):
        async with front_of(a, lambda: rng.choice([0.0001, 0.003, 0.05])) as front:
            if is_keyed:
                await front.call(target, "count", (), {}, None)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(program, "x")
                nursery.start_soon(program, "y")
                await trio.sleep(0.0001 + rng.random() / 10)
                await (rival() if fault == "rival" else disturb(fault, a, owner, front))
            await trio.sleep(3)
        assert front.credit._sent_bytes == front.credit.taken_bytes
    lost = counted(*{a, owner})

    for name in ("x", "y", "rival"):
        handled = [each for each in notes if each[0] == name]
        assert handled == [each for each in sent if each[0] == name and each in notes]
    missing = len(sent) - len(notes)
    if is_remote or fault in ("shutdown", "end"):  # a cast may also be counted in doubt
        assert missing <= lost
    else:
        assert missing == lost
    if fault in ("none", "rival") and policy != "drop_oldest":
        assert missing == 0
    if not is_remote:
        assert max(longest, default=0) <= mark + (mark // 2 if fault == "rival" else 0)


@asynccontextmanager
async def nodes(target, notes, pause, options):
    """Yield the sender's node and the actor's."""
    if "/" in target:
        async with alone(
            entities={"kind": noting(Entity, notes, pause, **options)}
        ) as a:
            yield a, a
        return
    actors = {"notes": noting(GenServer, notes, pause, **options)}
    if "@" in target:
        async with pair(actors=actors) as both:
            yield both
    else:
        async with alone(actors=actors) as a:
            yield a, a


@pytest.mark.parametrize("policy", ["wait", "raise"])
@pytest.mark.parametrize("mark", [1, 5, 300])
@virtual
async def test_the_first_cast_beyond_the_mark_raises(mark, policy):
    actors = {"notes": noting(GenServer, [], mailbox=mark, mailbox_policy=policy)}
    async with alone(actors=actors) as a, front_of(a) as front:
        await front.send("notes", "is handled for ever")
        await trio.sleep(1)
        for n in range(mark):
            await front.send("notes", n)
        with pytest.raises(MailboxFull):
            await front.send("notes", mark)
        assert len(a._runtime.local("notes").mailbox.queue) == mark


@pytest.mark.parametrize("limit", [{"outbox_messages": 20}, {"outbox_bytes": 5000}])
@virtual
async def test_casts_on_their_way_count_against_the_outbox(limit):
    actors = {"notes": noting(GenServer, [], lambda: 0)}
    async with pair(actors=actors, config=limit) as (a, _), front_of(a) as front:
        ahead = 0
        while await front.send("notes@b", [b"x" * (1000 if ahead < 3 else 200)]):
            ahead += 1
        assert 3 < ahead < (20 if "outbox_messages" in limit else 13)


@virtual
async def test_a_full_outbox_raises_from_the_await():
    config = {"outbox_messages": 20, "outbox_policy": "raise"}
    async with pair(config=config) as (a, _), front_of(a) as front:
        await cut_off(a)
        for n in range(20 - len(a.kernel.peers["b"].outbox)):
            await front.send("notes@b", n)
        with pytest.raises(OutboxFull):
            await front.send("notes@b", 0)


@virtual
async def test_mistakes_raise_from_the_await_among_casts_on_credit():
    actors = {"notes": noting(GenServer, [], lambda: 0)}
    async with pair(actors=actors) as (a, b), front_of(a) as front:
        assert await front.send(f"notes@{b.address}", 1)
        with pytest.raises(NoSuchActor):
            await front.send("notes", 1)
        for value in (2**70, "\ud800", [object()]):
            with pytest.raises(EncodeError):
                await front.send("notes@b", value)
        with pytest.raises(ClusterError, match="has the address"):
            await front.send("notes@b@elsewhere:1", 1)
        assert counted(a, b) == 1  # the cast to no actor, as on trio


@pytest.mark.parametrize("keeps_up", [True, False])
@virtual
async def test_a_loop_of_casts_waits_at_times(keeps_up):
    actors = {"notes": noting(GenServer, [], mailbox=10_000)}
    async with alone(actors=actors) as a, front_of(a) as front:
        ahead = 0
        while ahead <= MAX_AHEAD and await front.send("notes", 1):
            ahead += 1
            if keeps_up:
                front.thread.take()
        assert MAX_AHEAD // 2 < ahead < MAX_AHEAD


@pytest.mark.parametrize("is_taken", [True, False])
@pytest.mark.parametrize("target", ["notes", "notes@b", "kind/key"])
@pytest.mark.parametrize("is_cut", [True, False])
@virtual
async def test_casts_that_the_node_does_not_live_to_take_are_counted(
    target, is_taken, is_cut, caplog
):
    caplog.set_level("DEBUG", "clusterkit.casts")
    notes = []
    async with nodes(target, notes, lambda: 0, {}) as (a, _):
        async with front_of(a) as front:
            await front.call(target, "count", (), {}, None)
        assert all([await front.send(target, n) for n in range(3)])
        if is_cut:
            abandon(a)
    if is_taken:
        front.thread.take()
    front.thread._stop_taking()
    assert (notes, counted(a)) == ([], 3)
    assert "undelivered peer=" in caplog.text
    fates = [r.fields for r in caplog.records if r.name == "clusterkit.casts"]
    assert sum(fate["n"] for fate in fates) == 3
