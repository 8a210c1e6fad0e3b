"""A `StatefulEntity`, a `DurableEntity` and plain Python agree on drawn handlers."""

import pytest

from clusterkit.durable import dispatch
from clusterkit.entities import stateful_activation

from .state_world import differences


@pytest.mark.parametrize("moves", [False, True])
def test_both_classes_treat_a_state_as_a_value(sim_seed, moves):
    assert differences(sim_seed, length=20, moves=moves) == []


@pytest.mark.parametrize("module", [dispatch, stateful_activation])
def test_the_world_notices_a_state_that_stays_shared(module, monkeypatch):
    monkeypatch.setattr(module, "separate", lambda *_: None)
    assert any(differences(seed, moves=False) for seed in range(1, 5))
