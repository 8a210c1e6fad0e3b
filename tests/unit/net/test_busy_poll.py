"""Polling goes on while reads come soon, and costs next to nothing otherwise."""

from __future__ import annotations

from random import Random

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from clusterkit import Config, create_cluster
from clusterkit.net.busy_poll import (
    MAX_CREDIT,
    MAX_PASSES,
    TRIAL,
    TRIAL_EVERY,
    WAKE_UP,
    BusyPoll,
)
from tests.unit.nodes import virtual

SLEEP = None
DENSE = [SLEEP] * TRIAL_EVERY + [4] * 100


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
    """Return the passes of polling for reads that are so many passes apart."""
    polls = Polls()
    async with trio.open_nursery() as nursery:
        poll = BusyPoll(nursery.start_soon)
        for gap in gaps:
            poll.note_read()
            if gap is SLEEP:
                await wait_all_tasks_blocked()
            for _ in range(gap or 0):
                await trio.lowlevel.checkpoint()
    return polls.count


@virtual
async def test_the_loop_stays_awake_between_dense_reads_and_then_sleeps():
    assert 400 < await polls_for(DENSE) <= 400 + MAX_PASSES


@virtual
async def test_polling_outlasts_a_delay():
    assert await polls_for([*DENSE, SLEEP, *[4] * 100]) > 800


@virtual
async def test_sparse_reads_cost_only_the_trials():
    assert await polls_for([SLEEP] * 4 * TRIAL_EVERY) == 3 * TRIAL


@virtual
async def test_polling_stops_soon_after_the_reads_become_sparse():
    assert await polls_for(DENSE + [SLEEP] * 400) <= 400 + MAX_CREDIT + WAKE_UP


@pytest.mark.parametrize("seed", range(3))
@virtual
async def test_polling_costs_no_more_than_it_earns(seed):
    gaps = Random(seed).choices([1, WAKE_UP, MAX_PASSES - 2, SLEEP], k=200)
    earned = WAKE_UP * (len(gaps) - gaps.count(SLEEP))
    assert await polls_for([SLEEP] * TRIAL_EVERY + gaps) <= TRIAL + earned


@pytest.mark.parametrize("is_on", [False, True])
async def test_nodes_poll_unless_it_is_turned_off(is_on):
    options = {"port": 0, "cookie": "busy-poll", "config": Config(busy_poll=is_on)}
    polls = Polls()
    async with create_cluster("a", **options) as a, create_cluster("b", **options) as b:
        for _ in range(TRIAL_EVERY + 10):
            await a.ping(b.address)
        await wait_all_tasks_blocked()
    assert bool(polls.count) is is_on
