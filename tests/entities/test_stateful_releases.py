"""The state of a `StatefulEntity` passes between releases with different classes."""

from dataclasses import dataclass, field, make_dataclass
from enum import StrEnum
from pathlib import Path

import pytest
import trio

from clusterkit import DurableEntity, Entity, StatefulEntity, call
from clusterkit.entities.saving.autosave import INTERVAL
from clusterkit.errors import NewerState, RemoteFault
from clusterkit.testing import simulated

from .saves import STORE

pytestmark = pytest.mark.usefixtures("own_names")
once = simulated(seeds=[0])
stores = pytest.mark.parametrize("store", [STORE, None])


class Deploys:
    """Starts each release on a new host, and then stops the host of the one before."""

    def __init__(self, sim, store):
        self.sim, self.store, self.node, self.count = sim, store, None, 0

    async def __call__(self, cls):
        old, self.count = self.node, self.count + 1
        self.node = await self.sim.start(
            f"host{self.count}",
            entities={"room": cls},
            store=self.store,
            seeds=[old.address] if old else [],
        )
        if old:
            await self.sim.converged()
            await self.sim.stop(f"host{self.count - 1}")

    async def call(self, event, *args):
        return await self.node.call("room/k", event, *args)


def release(names, number=1, convert=None, base=StatefulEntity):
    """Return a class whose state is a list of players with these fields."""
    player = make_dataclass("Player", [(name, int, 0) for name in names.split()])

    class Room(base[list[player]], version=number):
        @staticmethod
        def migrate(old, version):
            return convert(old) if convert else old

        @call
        def replace(self, values):
            self.state[:] = [player(**values)]

        @call
        def update(self, values):
            vars(self.state[0]).update(values)

        @call(read_only=True)
        def get(self):
            return vars(self.state[0])

    return Room


@stores
@once
async def test_fields_are_added_removed_and_migrated(sim, store):
    deploy = Deploys(sim, store)
    await deploy(release("score badge"))
    await deploy.call("replace", {"score": 3, "badge": 1})
    await deploy(release("score"))
    await deploy(release("score streak"))
    assert await deploy.call("get") == {"score": 3, "streak": 0}
    await deploy(release("points", 2, lambda old: [{"points": old[0]["score"]}]))
    assert await deploy.call("get") == {"points": 3}


@stores
@pytest.mark.parametrize(
    ("names", "number", "error", "text"),
    [("points", 2, RemoteFault, "migrate"), ("score", 1, NewerState, "version 2")],
)
@once
async def test_a_class_that_cannot_read_it_keeps_it(
    sim, store, names, number, error, text
):
    deploy = Deploys(sim, store)
    await deploy(release("score", 2))
    await deploy.call("replace", {"score": 3})
    await deploy(release(names, number))
    with pytest.raises(error, match=text):
        await deploy.call("get")
    await deploy(release("score", 2))
    assert await deploy.call("get") == {"score": 3}


@once
async def test_a_rollback_with_a_store_loses_no_newer_field(sim):
    deploy = Deploys(sim, STORE)
    await deploy(release("score"))
    await deploy(release("score badge"))
    await deploy.call("replace", {"score": 3, "badge": 1})
    await deploy(release("score"))
    await deploy.call("update", {"score": 4})
    with pytest.raises(RemoteFault, match=r"newer release has stored Player\.badge"):
        await deploy.call("replace", {"score": 5})
    await deploy(release("score badge"))
    assert await deploy.call("get") == {"score": 4, "badge": 1}


@once
async def test_a_class_becomes_durable_and_is_rolled_back(sim):
    deploy = Deploys(sim, STORE)
    await deploy(release("score"))
    await deploy.call("replace", {"score": 3})
    await deploy(release("score", base=DurableEntity))
    assert await deploy.call("get") == {"score": 3}
    await deploy.call("update", {"score": 4})
    await deploy(release("score"))
    assert await deploy.call("get") == {"score": 4}


class Dumping(Entity):
    value = None

    def dump(self):
        return self.value

    def load(self, value):
        self.value = value

    @call
    def put(self, value):
        self.value = value


@stores
@once
async def test_a_dump_is_version_0_and_has_no_rollback(sim, store):
    deploy, new = Deploys(sim, store), release("score", 1, lambda n: [{"score": n}])
    await deploy(Dumping)
    await deploy.call("put", 3)
    await deploy(new)
    assert await deploy.call("get") == {"score": 3}
    await deploy.call("update", {"score": 4})
    await deploy(Dumping)
    with pytest.raises(NewerState, match="typed state of version 1"):
        await deploy.call("put", 5)
    await deploy(new)
    assert await deploy.call("get") == {"score": 4}


class Phase(StrEnum):
    OPEN = "open"
    OVER = "over"


@dataclass
class Seat:
    score: int = 0


@dataclass
class Match:
    phase: Phase = Phase.OPEN
    seats: dict[str, Seat] = field(default_factory=dict)


class Table(StatefulEntity[Match]):
    @call
    def get(self):
        return repr(self.state)


@once
async def test_a_value_of_the_first_release_loads(sim):
    """Never write that file again."""
    node = await sim.start("a", entities={"room": Table}, store=STORE)
    data = Path(__file__).with_name("stateful_value.json").read_bytes().strip()
    revision = await node.store.save_encoded("room", "k", 0, data)
    expected = Match(Phase.OVER, {"ann": Seat(3)})
    assert await node.call("room/k", "get") == repr(expected)
    await trio.sleep(2 * INTERVAL)
    assert await node.store.load_encoded("room", "k") == (revision, data)
