"""What mypy and pyright know of `run_every` and of simulated tests on asyncio; never run."""

from __future__ import annotations

from typing import assert_type

from clusterkit import ActorRef, aio, cast
from clusterkit.testing import ClusterSimulation, MemoryDisk
from clusterkit.testing.aio import AioSimulation, simulate, simulated


class Room(aio.Entity, kind="room"):
    async def init(self) -> None:
        self.run_every(1, self.tick)
        self.run_every(1, self.sweep)
        self.run_every(1, self.handle_info)  # type: ignore[arg-type]

    def tick(self) -> None: ...

    @cast
    async def sweep(self) -> None: ...


@simulated(seeds=range(3))
async def room(sim: AioSimulation) -> None:
    assert_type(await sim.start("a", entities=[Room], disk=True), aio.AioNode)
    assert_type(await sim.restart("a"), aio.AioNode)
    assert_type(await sim.entity(Room), ActorRef[Room])
    assert_type(sim.nodes["a"], aio.AioNode)
    assert_type(sim.disk("a"), MemoryDisk)
    await sim.crash("a", True)  # type: ignore[call-arg]
    sim.delay("a", "b", "1")  # type: ignore[arg-type]


async def on_trio(sim: ClusterSimulation) -> None: ...


def run() -> None:
    room()
    simulate(on_trio)  # type: ignore[arg-type]
