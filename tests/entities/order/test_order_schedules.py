"""Drawn histories of graceful moves keep each sender's order, and lose no cast."""

import pytest

from tests.entities.order.judge import PROMISES
from tests.entities.order.schedule import FAMILIES
from tests.entities.order.world import play
from tests.promises import judge


@pytest.mark.parametrize("number", range(len(FAMILIES)))
def test_casts_keep_their_order_through_moves(number, sim_seed):
    violations, _, story = play(len(FAMILIES) * sim_seed + number)
    judge(violations, PROMISES, story)
