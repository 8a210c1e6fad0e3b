"""A member that is dead or has left delays no call or cast, to it or to others."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

from clusterkit import Config
from clusterkit.errors import MailboxFull, NodeDown, NotAllReached, OutboxFull
from clusterkit.testing.sim import simulate
from tests.sim.rings import Collector, form, form_at_once, until

FEW = Config(outbox_messages=10)
OVERLAY = Config(outbox_messages=10, full_mesh=3, idle_close=3.0)
BOTH = pytest.mark.parametrize(
    ("config", "names"), [(FEW, "abch"), (OVERLAY, "abcdefgh")], ids=["mesh", "overlay"]
)


async def with_a_dead_member(sim, config, names):
    """Start a ring in which `h` is dead, and return the other nodes."""
    nodes = await form_at_once(sim, names, config=config, actors={"items": Collector})
    await sim.crash("h")
    living = nodes[:-1]
    await until(lambda: {n.members.state("h") for n in living} == {"dead"}, 30)
    await trio.sleep(10)  # idle links close
    return living


@BOTH
def test_a_multi_call_gets_node_down_at_once_for_a_dead_member(sim_seed, config, names):
    async def main(sim):
        for node in await with_a_dead_member(sim, config, names):
            began = trio.current_time()
            *answers, last = await node.multi_call(None, "items", Collector.all)
            assert trio.current_time() - began < 1
            assert [answer.value for answer in answers] == [[]] * (len(names) - 1)
            assert isinstance(last.error, NodeDown)
            assert last.error.outcome == "not sent"

    simulate(main, seed=sim_seed)


@BOTH
def test_an_abcast_queues_for_a_dead_member_what_fits(sim_seed, config, names):
    async def main(sim):
        a, *others = await with_a_dead_member(sim, config, names)
        refused = []
        for i in range(20):
            began = trio.current_time()
            try:
                await a.abcast(None, "items", "add", i)
            except NotAllReached as error:
                refused.append(error.failures)
            assert trio.current_time() - began < 1
        assert 10 <= len(refused) < 20  # the node's own messages may wait there, too
        assert all([*failures] == ["h"] for failures in refused)
        assert all(isinstance(failures["h"], OutboxFull) for failures in refused)
        for node in others:
            assert await a.call(f"items@{node.name}", "all") == list(range(20))
        # With a full outbox, too, a call fails for the reason that matters.
        answers = await a.multi_call(["h"], "items", "all")
        assert isinstance(answers[0].error, NodeDown)

    simulate(main, seed=sim_seed)


def test_a_cast_stops_waiting_when_its_receiver_is_found_dead(sim_seed):
    async def main(sim):
        config = Config(outbox_messages=10, busy_wait=600.0)
        a, *_ = await form(sim, "abc", config=config, actors={"items": Collector})

        async def cast_on():
            while True:
                await a.cast("items@c", "add", 0)
                await trio.sleep(0.1)

        await sim.crash("c")
        with pytest.raises(OutboxFull, match="the node is down"):
            await cast_on()
        assert a.members.state("c") == "dead"

    simulate(main, seed=sim_seed)


def test_the_full_mailbox_of_a_dead_member_holds_no_sender_up(sim_seed):
    class Small(Collector):
        mailbox = 4

    async def main(sim):
        a, _, c = await form(sim, "abc", config=FEW, actors={"items": Small})
        c.pause("items")
        for i in range(5):
            await a.cast("items@c", "add", i)
        await until(lambda: a.kernel.peers["c"].choked, 5)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(a.cast, "items@c", "add", 5)  # it waits for room
            await sim.crash("c")
            await until(lambda: a.members.state("c") == "dead", 30)
            began = trio.current_time()
        for i in range(6, 15):
            await a.cast("items@c", "add", i)
        with pytest.raises(MailboxFull):  # the outbox bounds them
            await a.cast("items@c", "add", 15)
        assert trio.current_time() == began
        c = await sim.restart("c")
        await trio.sleep(10)
        assert await c.call("items", "all") == [*range(5, 15)]

    simulate(main, seed=sim_seed)


def test_a_member_that_has_shut_down_delays_nobody(sim_seed):
    async def main(sim):
        actors = {"items": Collector}
        a, _, c = await form(sim, "abc", config=FEW, actors=actors, on_exit="stay")
        await c.shutdown()
        await until(lambda: a.members.state("c") == "left", 20)
        await until(lambda: a.kernel.peers["c"].connection is None, 20)
        began = trio.current_time()
        answers = await a.multi_call(None, "items", "all")
        assert isinstance(answers[2].error, NodeDown)
        for i in range(10):
            with suppress(NotAllReached):
                await a.abcast(None, "items", "add", i)
        with pytest.raises(NotAllReached) as caught:
            await a.abcast(None, "items", "add", 10)
        assert [*caught.value.failures] == ["c"]
        assert trio.current_time() - began < 1

    simulate(main, seed=sim_seed)
