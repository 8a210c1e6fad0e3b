"""A drawn program behaves alike on one calm host, and on a drawn deployment."""

import pytest

from tests.entities.twin.judge import PROMISES
from tests.entities.twin.schedule import draw
from tests.entities.twin.world import compare
from tests.promises import judge

PROGRAMS = 4


@pytest.mark.parametrize("number", range(PROGRAMS))
def test_a_program_behaves_alike_in_any_deployment(number, sim_seed):
    seed = PROGRAMS * sim_seed + number
    violations, story = compare(draw(seed), seed)
    judge(violations, PROMISES, f"seed {seed} of the world\n{story}")
