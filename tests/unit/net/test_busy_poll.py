"""Polling goes on while reads come soon, and costs next to nothing otherwise."""

from __future__ import annotations

from functools import partial
from random import Random

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from clusterkit import Config, create_client, create_cluster
from clusterkit.net import busy_poll
from clusterkit.net.busy_poll import (
    CHECK_EVERY,
    MAX_CREDIT,
    MAX_PASSES,
    READ_CREDIT,
    TRIAL_CREDIT,
    TRIAL_EVERY,
    BusyPoll,
)
from tests.unit.nodes import pair, virtual

SLEEP = None
DENSE = [SLEEP] * TRIAL_EVERY + [4] * 100


class Clocks:
    """A machine on which a millisecond passes at each look at the wall clock."""

    def __init__(self):
        self.wall = self.thread = self.others = 0.0
        self.our_share, self.others_share = 1.0, 0.0

    def perf_counter(self):
        self.wall += 0.001
        self.thread += 0.001 * self.our_share
        return self.wall

    def thread_time(self):
        return self.thread

    def process_time(self):
        self.others += 0.001 * self.others_share
        return self.thread + self.others


@pytest.fixture(autouse=True)
def clocks(monkeypatch):
    made = Clocks()
    for name in ("perf_counter", "thread_time", "process_time"):
        monkeypatch.setattr(busy_poll, name, getattr(made, name))
    return made


class Polls(trio.abc.Instrument):
    """Counts the passes of the event loop that polling asks for."""

    def __init__(self):
        self.count = 0
        trio.lowlevel.add_instrument(self)

    def task_spawned(self, task):
        self.count -= "BusyPoll" in task.name  # its last step asks for none

    def before_task_step(self, task):
        self.count += "BusyPoll" in task.name


async def polls_for(gaps):
    """Return the passes of polling for reads that are so many passes apart.

    A function among the gaps is called instead.
    """
    polls = Polls()
    async with trio.open_nursery() as nursery:
        poll = BusyPoll(nursery.start_soon)
        for gap in gaps:
            if callable(gap):
                gap()
                continue
            poll.note_read()
            if gap is SLEEP:
                await wait_all_tasks_blocked()
            for _ in range(gap or 0):
                await trio.lowlevel.checkpoint()
    return polls.count


@virtual
async def test_the_loop_stays_awake_between_dense_reads_and_then_sleeps():
    assert 400 < await polls_for(DENSE) <= 400 + MAX_PASSES + CHECK_EVERY


@virtual
async def test_polling_outlasts_a_delay():
    assert await polls_for([*DENSE, SLEEP, *[4] * 100]) > 800


@virtual
async def test_sparse_reads_cost_only_the_trials():
    assert await polls_for([SLEEP] * 4 * TRIAL_EVERY) == 3 * TRIAL_CREDIT


@virtual
async def test_polling_stops_soon_after_the_reads_become_sparse():
    assert await polls_for(DENSE + [SLEEP] * 400) <= 400 + MAX_CREDIT + READ_CREDIT


@pytest.mark.parametrize("seed", range(3))
@virtual
async def test_polling_costs_no_more_than_it_earns(seed):
    gaps = Random(seed).choices([1, READ_CREDIT, MAX_PASSES - 2, SLEEP], k=200)
    earned = READ_CREDIT * (len(gaps) - gaps.count(SLEEP))
    assert await polls_for([SLEEP] * TRIAL_EVERY + gaps) <= TRIAL_CREDIT + earned


@virtual
async def test_trials_are_short_and_ever_rarer_on_a_shared_processor(clocks):
    clocks.our_share = 0.5
    assert await polls_for([1] * 14 * TRIAL_EVERY) == 3 * CHECK_EVERY


@virtual
async def test_polling_pauses_while_another_thread_works(clocks):
    start, stop = (partial(setattr, clocks, "others_share", n) for n in (0.1, 0))
    gaps = [*DENSE, start, *[4] * 100, stop]
    assert await polls_for(gaps) <= 400 + CHECK_EVERY
    clocks.others = 0
    assert await polls_for(gaps + [4] * 100) > 700


@virtual
async def test_nodes_of_one_event_loop_do_not_poll_for_each_other():
    polls = Polls()
    async with pair() as (a, _):
        for _ in range(TRIAL_EVERY + 10):
            await a.ping("b")
    assert polls.count == 0


@pytest.mark.parametrize("is_on", [False, True])
@pytest.mark.parametrize("is_client", [False, True])
async def test_both_ends_poll_unless_it_is_turned_off(is_on, is_client):
    options = {"cookie": "busy-poll", "config": Config(busy_poll=is_on)}

    async def ping(address):
        theirs = Polls()
        async with (
            create_client("b", nodes=[address], **options)
            if is_client
            else create_cluster("b", port=0, **options)
        ) as other:
            for _ in range(TRIAL_EVERY + 100):
                await other.ping(address)
        return theirs

    ours = Polls()
    async with create_cluster("a", port=0, **options) as a:
        theirs = await trio.to_thread.run_sync(trio.run, ping, a.address)
    assert (ours.count > 0, theirs.count > 0) == (is_on, is_on)
