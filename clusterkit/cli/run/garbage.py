"""Keeps the garbage collections of `cluster-cli run` short.

A collection holds the loop while it examines objects, so the node freezes the survivors.
A frozen object is still freed with its last reference, but a frozen cycle is not. Only a
*thaw* frees that: a collection of all objects. It comes when the heap has doubled, not
counting the growth that came with more actors. A thaw can take a second or more. It follows
if the actors' states grow that much, if actors leave cycles behind, or after many failed tasks.
"""

from __future__ import annotations

import gc
import sys
from time import process_time
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.cli.startup import PROGRAM

if TYPE_CHECKING:
    from clusterkit.node.node import ClusterNode

YOUNG_OBJECTS: Final = 20_000
"""New objects after which a node collects garbage. Python's 700 or 2,000 let the objects
of messages under way grow old, and these set off full collections."""

INTERVAL: Final = 0.1
"""Seconds between two counts of the objects. Python's own count subtracts those that are
freed, so it starts no collection while new actors replace frozen ones."""

ACTOR_BLOCKS: Final = 300
"""The most blocks of memory that are expected for a new actor. An actor with tasks counts
twice. A small durable entity has about 50, and 330 with a saga."""


class Freezer:
    """Decides when to freeze and thaw. Create it before the user's modules are imported."""

    def __init__(self) -> None:
        if PROGRAM and 0 < gc.get_threshold()[0] < YOUNG_OBJECTS:
            gc.set_threshold(YOUNG_OBJECTS)
        self._thresholds = (YOUNG_OBJECTS, *gc.get_threshold()[1:])
        self._most_actors = self._expected_blocks = 0

    def thaw(self, actors: int = 0) -> None:
        """Collect all garbage, and freeze the other objects."""
        gc.unfreeze()
        gc.collect()
        gc.freeze()
        self._most_actors, self._expected_blocks = actors, sys.getallocatedblocks()

    async def run(self, node: ClusterNode) -> None:
        """Call `collect` regularly while the process is busy."""
        registry = node._runtime.registry  # noqa: SLF001
        while self._expected_blocks:  # with `PYTHONMALLOC=malloc`, no thaw would come
            due = process_time() + INTERVAL / 2
            while process_time() < due:  # noqa: ASYNC110 - no event tells of CPU time
                await trio.sleep(INTERVAL)
            self.collect(len(registry.table) + len(registry.tasks))

    def collect(self, actors: int) -> None:
        """Collect and freeze if that is due, unless the user has other settings."""
        is_ours = gc.isenabled() and gc.get_threshold() == self._thresholds
        if not is_ours or _count_unfrozen() < 1.5 * YOUNG_OBJECTS:
            return
        gc.collect()
        if _count_unfrozen() < YOUNG_OBJECTS:  # these may be messages under way
            return
        gc.freeze()
        blocks = sys.getallocatedblocks()
        if (more := actors - self._most_actors) > 0 and blocks > self._expected_blocks:
            most = self._expected_blocks + more * ACTOR_BLOCKS
            self._most_actors, self._expected_blocks = actors, min(blocks, most)
        if blocks > 2 * self._expected_blocks:
            self.thaw(actors)


def _count_unfrozen() -> int:
    # `len(gc.get_objects())` would let another thread run while the list exists. That
    # thread would fail to resize a new tuple, since the list also refers to it.
    return next(map(len, iter(gc.get_objects, None)))
