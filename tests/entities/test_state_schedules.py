"""A `StatefulEntity`, a `DurableEntity` and plain Python agree on drawn handlers."""

import sys
from contextvars import ContextVar

import pytest

from clusterkit.durable import dispatch
from clusterkit.entities import stateful_activation
from clusterkit.runtime import run_queue

from .state_world import differences

OWN_CALLS = 2
"""A seed on trio whose handlers call their own entity by each route."""


@pytest.mark.parametrize("moves", [False, True])
def test_both_classes_treat_a_state_as_a_value(sim_seed, moves):
    assert differences(sim_seed, length=20, moves=moves) == []


def test_a_handler_that_calls_its_own_entity_loses_no_change():
    assert differences(OWN_CALLS, length=20, moves=False) == []


@pytest.mark.shortcuts
@pytest.mark.skipif(sys.version_info >= (3, 14), reason="its collector sees all frames")
def test_the_world_notices_an_entity_that_runs_on_top_of_its_own_code(monkeypatch):
    monkeypatch.setattr(run_queue, "in_entity", ContextVar("never", default=False))
    assert differences(OWN_CALLS, length=20, moves=False)


@pytest.mark.parametrize("module", [dispatch, stateful_activation])
def test_the_world_notices_a_state_that_stays_shared(module, monkeypatch):
    monkeypatch.setattr(module, "separate", lambda *_: None)
    assert any(differences(seed, moves=False) for seed in range(1, 5))
