"""Many reminders that are due together: the limit, the jitter, and the retries."""

from itertools import pairwise
from math import inf

import pytest
import trio

from clusterkit import Config, GenServer, call
from clusterkit.errors import Rejected
from tests.entities.reminders.alarms import World, once, sleeping
from tests.waiting import until


class Mailer(GenServer):
    @call
    async def send(self):
        await trio.sleep(0.5)


@once
async def test_no_more_hooks_run_at_a_time_than_the_limit(sim):
    world = World(sleeping(1))
    await world.start(sim, config=Config(max_reminders=5))
    world.insert((n, "r") for n in range(20))
    await world.all_handled(6)
    times = [rung.time for rung in world.rung]
    assert max(sum(t <= other < t + 1 for other in times) for t in times) == 5


@once
async def test_reminders_that_fail_together_do_not_come_again_together(sim):
    async def hook(_):
        if len(world.rung) <= 20:
            raise Rejected("later")

    world = await World(hook).start(sim)
    world.insert((n, "r") for n in range(20))
    await until(lambda: len(world.rung) == 20)
    await trio.sleep(0.1)
    times = sorted(t for [t] in world.store.execute("select retry from ck_reminder"))
    assert len([a for a, b in pairwise(times) if b - a > 10_000]) >= 8


@pytest.mark.parametrize(("n", "hosts"), [(40, "a"), (150, "abc")])
@once
async def test_retries_keep_a_slow_service_busy_without_overloading_it(sim, n, hosts):
    world = await World(lambda _: mailer.call(Mailer.send)).start(sim, hosts)
    mailer = await sim.nodes["a"].start("mailer", Mailer)
    world.insert((key, "r") for key in range(n))
    await world.all_handled(0.5 * n * 1.3 + 15)
    assert len(world.rung) < 2.3 * n


@once
async def test_retries_that_hang_hold_up_neither_first_tries_nor_other_retries(sim):
    async def hook(alarm):
        tries = sum(rung.key == alarm.key for rung in world.rung)
        if tries == 1:
            raise Rejected("later")
        await trio.sleep(0 if alarm.key == "k" else inf)

    world = await World(hook).start(sim)
    world.insert((n, "r") for n in range(20))
    await trio.sleep(3)
    await world.call("set", after=0)
    await until(lambda: any(rung.key == "k" for rung in world.rung), 0.2)
    await until(lambda: sum(rung.key == "k" for rung in world.rung) == 2, 5)
