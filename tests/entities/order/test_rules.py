"""The drawn histories and the scenes notice the absence of each rule."""

import pytest

from clusterkit.errors import CallTimeout
from tests.entities.order import scenes, world
from tests.entities.order.rules import RULES, SCENES


@pytest.mark.parametrize("name", RULES)
def test_a_history_fails_without_a_rule(name):
    """Any change of the product may change a seed's history, so later seeds count, too."""
    rule = RULES[name]
    seed = rule.first_failure(range(rule.seed, rule.seed + 200))
    assert seed is not None
    assert not world.play(seed, only_moves=True)[0]


@pytest.mark.parametrize("name", SCENES)
def test_a_scene_fails_without_a_rule(name, monkeypatch):
    switch_off, scene = SCENES[name]
    switch_off(monkeypatch)
    with pytest.raises((AssertionError, CallTimeout)):
        scenes.play(scene)
