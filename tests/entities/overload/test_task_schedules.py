"""Random backlogs under cancels, restarts, kills and partitions keep the laws of queued tasks."""

import pytest
import trio

from clusterkit import Rejected
from clusterkit.testing import simulated
from tests.entities.overload.mailers import IDLE, Mailers

ACTIONS = 60


class Schedule:
    """Draws what a program does. `expected` are the labels that must be sent."""

    def __init__(self, sim, rng):
        self.sim, self.rng = sim, rng
        self.bound = rng.choice((1, 2, 5))
        self.world = Mailers(sim, rng.choice(("trio", "asyncio")), max_tasks=self.bound)
        self.expected, self.cancelled, self.starts = set(), set(), []
        self.faults, self.was_split = 0, False
        self.most_faults = rng.choice((0, 2, 2))

    async def act(self, number):
        rng, world, key = self.rng, self.world, f"k{number}"
        seconds = rng.choice((0, 0.3, 1, 2 * IDLE))
        match rng.choice("pppbbrccdf"):
            case "p":
                await world.ref(key).post(world.cls.send, seconds)
                self.expected.add(key)
                self.starts.append((key, None))
            case "b" if rng.random() < 0.3:
                await world.ref(key).post(world.cls.batch, 2, seconds)
                self.expected |= {f"{key}.0", f"{key}.1"}
            case "b":
                entity = rng.choice(("x", "y"))
                await world.call(entity, "begin", key, seconds)
                self.expected.add(entity + key)
                self.starts.append((entity, key))
            case "r":
                with pytest.raises(Rejected):
                    await world.call(rng.choice("xy"), "begin", key, 1, rejects=True)
            case "c" | "d" as action if self.starts:
                await self.withdraw(*rng.choice(self.starts), deletes=action == "d")
            case "f" if self.faults < self.most_faults:
                await self.fault()
        await trio.sleep(rng.choice((0, 0, 0.1, 1, 2)))

    async def withdraw(self, entity, key, *, deletes):
        await trio.sleep(3)  # a post reaches its entity, also after a fault
        labels = {e + (k or "") for e, k in self.starts if e == entity}
        labels = labels if deletes else {entity + (key or "")}
        await self.world.call(entity, *(["remove"] if deletes else ["cancel", key]))
        self.expected -= labels
        self.cancelled |= labels - set(self.world.begun)

    async def fault(self):
        self.faults += 1
        host, *others = self.rng.sample(sorted(self.sim.nodes), len(self.sim.nodes))
        if others and self.rng.random() < 0.3:
            self.was_split = True
            self.sim.partition([host], others)
            await trio.sleep(20)
            self.sim.heal()
        else:
            await self.rng.choice((self.sim.stop, self.sim.crash))(host)
            await trio.sleep(self.rng.choice((0, 10)))
            await self.sim.restart(host)
        await self.sim.converged(120)


async def play(sim):
    schedule = Schedule(sim, sim.generator("backlog"))
    world = schedule.world
    for name in "abc"[: schedule.rng.choice((1, 2, 3))]:
        await world.start(name, disk=True)
    await sim.converged()
    await trio.sleep(2)
    for number in range(ACTIONS):
        await schedule.act(number)
    await world.finish(600)
    assert 0 < world.most <= schedule.bound
    assert schedule.expected <= set(world.sent)
    assert not schedule.cancelled & set(world.begun)
    assert {outcome for outcome, _ in world.ends.values()} <= {"done", "cancelled"}
    # A fault repeats only the tasks that had a place.
    repeats = len(world.begun) - len(set(world.begun))
    if not schedule.was_split:
        assert repeats <= schedule.faults * schedule.bound * 2 * len(sim.nodes)


def test_each_task_runs_once_within_the_bound(sim_seed):
    simulated(seeds=range(3 * sim_seed, 3 * sim_seed + 3))(play)()
