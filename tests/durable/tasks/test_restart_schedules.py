"""A random saga that is restarted or parked at any point has the effects of one that is not."""

import asyncio  # noqa: TID251
import random
from collections import defaultdict
from functools import partial

import pytest
import trio
import uvloop

from clusterkit import aio
from clusterkit.sagas.concurrency.cancelled_steps import CancelledSteps
from clusterkit.sagas.concurrency.running_tries import RunningTries
from clusterkit.sagas.concurrency.step_order import StepOrder
from clusterkit.sagas.durable_tasks import DurableTasks
from clusterkit.sagas.steps import simulated_restarts
from clusterkit.sagas.waits.volatile_state import VolatileState
from clusterkit.testing import simulate
from tests.durable.promised import HOOK, MESSAGE_ID, PARKING, RACE, STEP, STUCK
from tests.durable.rules import around, returns, returns_later
from tests.fronts.aio.running import HERE, until
from tests.marks import schedule_seeds
from tests.promises import OVERTIME, STRICT

from . import random_sagas
from .random_sagas import Model, Part, check, draw, player_class
from .sagas import STORE, events

FAULTS = ("none", "parking", "each step", "crash", "stop", "bug")


def play(keys, loop, fault, seed):
    """Run sagas on one simulated host; return the arguments of `check` for each."""
    journal, bugs, results = defaultdict(list), set(), []
    cls = player_class(journal, loop, bugs=bugs)
    if fault == "none":
        cls.idle = 1000

    async def main(sim):
        rng, store = sim.generator("faults"), sim.store(STORE)
        node = await sim.start("a", entities=[cls], store=STORE)
        latency = rng.choice([0, 0.002, 0.05])
        store.latency(latency, spread=latency)
        for key in keys:
            await node.entity(cls, key).call(cls.begin)
        for _ in range(4):  # steps end, and commit, just after a whole tick
            await trio.sleep(rng.randrange(4) + rng.uniform(0, 8 * latency))
            if fault in ("crash", "stop"):
                await getattr(sim, fault)("a")
                node = await sim.restart("a")
            elif fault == "bug":
                bugs.symmetric_difference_update([rng.choice(["saga", "condition"])])
        bugs.clear()
        with trio.move_on_after(600 + OVERTIME):
            while store.execute("select 1 from ck_task"):
                await trio.sleep(1)
        for key in keys:
            updates = await node.entity(cls, key).call(cls.updates)
            results.append((key, journal[key], updates))

    with pytest.MonkeyPatch.context() as patch:
        if fault != "each step":
            patch.setattr(simulated_restarts, "MAX_RESTARTS", 0)
        simulate(main, seed=seed, limit=10_000)
    return results


def judge(results, caplog):
    for result in results:
        with STEP, HOOK, RACE, PARKING, MESSAGE_ID:
            check(*result)
    for record in events(caplog, "task_stuck", "task_diverged"):
        with STEP, STUCK:
            assert "NameError" in record.getMessage()


@pytest.mark.usefixtures("loop_timers")
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("loop", ["trio", "asyncio"])
def test_a_saga_has_the_effects_of_one_run(sim_seed, loop, fault, caplog):
    keys = [f"{fault} {number}" for number in schedule_seeds(sim_seed, 6)]
    judge(results := play(keys, loop, fault, sim_seed), caplog)
    if STRICT:
        for _, lines, _ in results:
            starts = sum(line.event == "start" for line in lines)
            assert (starts == 1) == (fault == "none")


def test_the_model_notices_a_compensation_that_overtakes_a_try(monkeypatch):
    monkeypatch.setattr(RunningTries, "add_barrier", lambda _: None)
    keys = [key for key in map(str, range(40)) if "left behind" in str(draw(key))]
    results = play(keys, "asyncio", "none", 0)
    assert any(any(Model(*seen).problems(draw(key))) for key, *seen in results)


@around(DurableTasks, "close")
def park_at_each_stop(tasks, close, reason):
    with pytest.MonkeyPatch.context() as patch:  # a gap stands for work without a timer
        returns(VolatileState, "has_timer", False)(patch)
        tasks.parking.select()
    return close(tasks, reason)


def steps(name, ticks):
    return Part("step", f"{name}a", ticks), Part("step", f"{name}b", ticks)


EXPIRY = Part("expiry", "sa", 6, steps("sa", 0))
TIMEOUT = Part("timeout", "sa", 6, steps("sa", 9))
RANKING = Part(
    "ranking",
    "sa",
    0,
    (Part("sequence", "saa", 0, steps("saa", 0)), Part("step", "sab", 2)),
)

RULES = {
    "a move parks no task": (park_at_each_stop, EXPIRY, "stop", 2),
    "a task with a timer is not parked": (
        returns(VolatileState, "has_timer", False), EXPIRY, "parking", 0,
    ),
    "a cancelled step stays cancelled": (returns(CancelledSteps, "add"), TIMEOUT, "parking", 0),
    "outcomes return in their stored order": (
        returns_later(StepOrder, "wait"), RANKING, "parking", 1,
    ),
}  # fmt: skip
"""For each rule, the patch that switches it off, and a part, a fault and a seed that show that."""


@pytest.mark.usefixtures("loop_timers")
@pytest.mark.parametrize("name", RULES)
def test_the_model_notices_a_missing_rule(name, monkeypatch, caplog):
    switch_off, part, fault, seed = RULES[name]
    saga = Part("sequence", "s", 0, (part, Part("sleep", "sb", 10)))
    monkeypatch.setattr(random_sagas, "draw", lambda _: saga)
    judge(play("a", "trio", fault, seed), caplog)
    switch_off(monkeypatch)
    results = play("a", "trio", fault, seed)
    with pytest.raises(AssertionError):
        judge(results, caplog)


@pytest.mark.usefixtures("loop_timers")
@pytest.mark.parametrize(("loop", "run_in"), [("asyncio", "loop"), ("trio", "thread")])
def test_it_has_them_on_a_real_node_under_uvloop(loop, run_in, tmp_path):
    def has_lines(least):
        return sum(map(len, journal.values())) >= least

    async def main():
        for least in sorted(random.Random(0).sample(range(4 * len(keys)), 3)):
            async with host() as node:
                for key in keys:
                    await node.entity(cls, key).idempotent("once").call(cls.begin)
                await until(partial(has_lines, least))
        async with host() as node:
            for key in keys:
                updates = partial(node.entity(cls, key).call, cls.updates)
                while "done" not in await updates():
                    await asyncio.sleep(0.5)
                check(key, journal[key], await updates())

    journal, keys = defaultdict(list), [f"{run_in} {number}" for number in range(20)]
    cls = player_class(journal, loop, seconds=0.15)
    options = {"entities": [cls], "store": str(tmp_path / STORE), "run_in": run_in}
    host = partial(aio.create_cluster, "a", **HERE, **options)
    uvloop.run(asyncio.wait_for(main(), 100))


def test_quick_steps_do_not_overtake_a_winner_that_still_leaves_its_gather(monkeypatch):
    def part(form, name, *parts):
        return Part(form, name, 0, parts)

    quick = part("choice", "saa", part("step", "saaa"), part("step", "saab"))
    nested = part("gather", "sab", part("step", "saba"), part("sleep", "sabb"))
    race = part("ranking", "sa", quick, nested)
    saga = part("sequence", "s", race, Part("sleep", "sb", 10))
    monkeypatch.setattr(random_sagas, "draw", lambda _: saga)
    for result in play("abcdefgh", "asyncio", "parking", 22):
        check(*result)
