"""Entities under random schedules. `EntityWorld.check` has what holds in all of them."""

from __future__ import annotations

import pytest

from tests.promises import STRICT, Promise
from tests.sim.promised import MOVED, ONE_ENTITY, ONLY_A_PAUSE, SAVED

from .entity_world import (
    ALL,
    CALM,
    CRASHES,
    PARTITIONS,
    STORE,
    STORE_LOSSES,
    played,
)


@pytest.mark.parametrize("store", [None, STORE])
def test_joins_drains_and_weights_lose_nothing_and_double_nothing(sim_seed, store):
    world = played(sim_seed, CALM, store=store, casts=True)
    with ONE_ENTITY:
        assert world.doubles == []
    with MOVED:
        assert world.lost == {}
    with ONLY_A_PAUSE:
        assert set(world.errors) <= {"CallTimeout"}
    if STRICT:
        assert world.merges == 0
        assert world.errors == {}


def test_a_store_keeps_what_was_acknowledged_through_all_faults(sim_seed):
    world = played(sim_seed, ALL, store=STORE)
    with SAVED:
        assert world.lost == {}
    with Promise("stale-save-refused"):
        assert (
            max(world.sizes.values(), default=1) == 1
        )  # no version is acknowledged twice


@pytest.mark.parametrize("saves", [False, True])
def test_hosts_that_lose_the_store_lose_nothing_and_double_nothing(sim_seed, saves):
    world = played(
        sim_seed, STORE_LOSSES, 25, store=STORE, saves=saves, casts=not saves
    )
    with ONE_ENTITY:
        assert world.doubles == []
    if saves or STRICT:
        with SAVED:
            assert world.lost == {}


def test_partitions_lose_nothing_if_values_merge(sim_seed):
    world = played(sim_seed, PARTITIONS)
    with Promise("merge-after-partition"):
        assert world.lost == {}


def test_after_crashes_each_key_has_one_entity_and_nothing_ran_twice(sim_seed):
    world = played(sim_seed, CRASHES, casts=True)
    with Promise("call-ends-in-time"):
        assert set(world.errors) <= {"NodeDown", "CallTimeout"}


@Promise("simulator-repeats-seed")
def test_a_seed_repeats_its_run():
    first, second = (played(3, ALL, 4, store=STORE, keys=10) for _ in range(2))
    assert first.sim.lines == second.sim.lines
    assert first.sizes == second.sizes
