"""A feed shows a drawn value as a view of FastAPI does, and never more."""

from .feed_world import SAME, play
from .running import on_asyncio

DRAWS = 16
"""For each seed of the test."""


@on_asyncio
async def test_a_feed_shows_what_a_view_shows(own_names, sim_seed):
    verdicts = await play(range(sim_seed * DRAWS, (sim_seed + 1) * DRAWS))
    assert [str(each) for each in verdicts if not each.holds] == []
    assert any(each.outcome == SAME for each in verdicts)
