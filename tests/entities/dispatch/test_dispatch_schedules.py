"""A pool, singletons and timers keep their promises in drawn histories."""

import pytest

from tests.entities.dispatch.judge import PROMISES
from tests.entities.dispatch.schedule import FAULTS
from tests.entities.dispatch.world import play
from tests.promises import STRICT, judge


@pytest.mark.usefixtures("own_names")
@pytest.mark.parametrize("family", FAULTS)
def test_pools_singletons_and_timers_keep_their_promises(family, sim_seed):
    violations, counts, story = play(len(FAULTS) * sim_seed + [*FAULTS].index(family))
    judge(violations, PROMISES, story)
    if STRICT:
        assert min(counts["calls"], counts["ticks"], counts["fired"]) > 5
