"""Drawn backlogs get done, and jobs overtake them as soon as on the latest releases."""

from tests.marks import schedule_seeds
from tests.promises import STRICT, judge
from tests.releases import RELEASES

from .comparison import Comparison, players_of
from .draw import FORMS, draw
from .laws import PROMISES
from .world import play

SEEDS = 1 if STRICT else len(FORMS)
"""How many backlogs a seed of the test stands for. `bin/explore` plays more."""


def check(comparison, seed):
    backlog = draw(seed)
    command = f"python -m tests.durable.backlogs.comparison {seed} 1"
    judge(comparison.failures(backlog), PROMISES, f"{backlog.text()}\n\n{command}")


def test_a_drawn_backlog_does_no_worse_than_on_the_releases(sim_seed):
    """No promise bounds a wait, so `bin/explore` checks only that all work is done."""
    with players_of(RELEASES if STRICT else ()) as releases:
        for seed in schedule_seeds(sim_seed, SEEDS):
            check(Comparison(play, releases), seed)
