"""A watcher that resumes through a process which is behind sees nothing older than it had."""

import pytest
import trio

from clusterkit import DurableEntity, call, feed
from clusterkit.testing import simulated
from tests.core.clients.counters import client_of
from tests.promises import Promise


class Poll(DurableEntity[int], kind="poll"):
    @feed
    def votes(self) -> int:
        return self.state

    @call
    def vote(self) -> None:
        self.state += 1
        self.votes.publish(self.state)

    @call
    def begin_epoch(self) -> None:
        votes = self.state
        self.delete()
        self.state = votes + 1


@Promise("feed-events-in-order")
@pytest.mark.parametrize("epochs", [0, 1, 2, 4])
@simulated(seeds=[0])
async def test_the_snapshots_on_their_way_to_the_process_are_not_shown(sim, epochs):
    await sim.start("a", entities=[Poll], store="db")
    async with (
        client_of(sim, "a", "web1") as web1,
        client_of(sim, "a", "web2") as web2,
        web2.entity(Poll, "x").subscribe(Poll.votes),  # another browser
        trio.open_nursery() as nursery,
    ):
        poll = web1.entity(Poll, "x")
        sim.partition(["web2"])
        for handler in [Poll.begin_epoch, Poll.vote] * epochs + [Poll.vote] * 2:
            await poll.call(handler)
            await trio.sleep(0.02)
        async with poll.subscribe(Poll.votes) as updates:
            last = await anext(updates)

        async def heal():
            await trio.sleep(0.4)
            sim.heal()
            await trio.sleep(2)
            await poll.call(Poll.vote)

        nursery.start_soon(heal)
        async with web2.entity(Poll, "x").subscribe(
            Poll.votes, since=last.id
        ) as updates:
            assert (await anext(updates)).value >= last.value == 2 * epochs + 2
