"""Masters under random schedules: in the end there is one, and epochs are unique."""

from __future__ import annotations

from functools import partial

import trio

from clusterkit.events import Demotion, Promotion
from clusterkit.testing import simulate
from tests.promises import OVERTIME, Promise, overtime
from tests.sim.rings import agree, form, until

NAMES = "abcde"

UNIQUE = Promise("master-epochs")
AGREED = Promise("nodes-agree")
TOLD = Promise("master-epochs")


async def disturb(sim, terms):
    """Take a random step, then wait a little."""
    alive = sorted(sim.nodes)
    name = sim.rng.choice(NAMES)
    what = sim.rng.choice(["crash", "split", "heal", "promote", "demote", "stand"])
    if what == "crash" and name in alive and len(alive) > 2:
        await sim.crash(name)
    elif what == "split":
        left = set(sim.rng.sample(NAMES, 2))
        sim.partition(left, set(NAMES) - left)
    elif what == "heal":
        sim.heal()
    elif name not in alive:
        node = await sim.restart(name)
        await terms.start(follow, node)
        node.masters.stand(weight=sim.rng.random())
    elif what == "promote":
        sim.nodes[name].masters.promote()
    elif what == "demote":
        sim.nodes[name].masters.demote()
    else:
        sim.nodes[name].masters.stand(weight=sim.rng.random())
    await trio.sleep(4 * sim.rng.random())


EPOCHS: list[tuple[int, str]] = []


async def follow(node, *, task_status):
    """Check that promotions and demotions alternate, and that each epoch is new."""
    async with node.events(Promotion, Demotion) as events:
        task_status.started()
        held = None
        async for event in events:
            if isinstance(event, Promotion):
                with UNIQUE:
                    assert event.epoch not in EPOCHS
                EPOCHS.append(event.epoch)
                held = event.epoch
            else:
                with TOLD:
                    assert event.epoch == held
                held = None


def test_random_schedules_end_with_one_master_and_unique_epochs(sim_seed):
    async def main(sim):
        EPOCHS.clear()
        nodes = await form(sim, NAMES, disk=True)
        async with trio.open_nursery() as terms:
            for node in nodes:
                await terms.start(follow, node)
                node.masters.stand(weight=sim.rng.random())
            for _ in range(12):
                await disturb(sim, terms)
            sim.heal()
            is_agreed = partial(agree, list(sim.nodes.values()), 1)
            with AGREED:
                await until(is_agreed, 30 + OVERTIME)
                await trio.sleep(7)  # until demoted nodes are eligible again
                await overtime(is_agreed)
                assert is_agreed()
            own = {name: [e for e in EPOCHS if e[1] == name] for name in NAMES}
            with UNIQUE:
                assert all(epochs == sorted(epochs) for epochs in own.values())
            terms.cancel_scope.cancel()

    simulate(main, seed=sim_seed)
