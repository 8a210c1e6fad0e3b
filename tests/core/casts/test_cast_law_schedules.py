"""Random programs keep the law of casts. `judge.py` has the promises."""

from __future__ import annotations

import pytest

from tests.core.casts.deploys import draw_deploy
from tests.core.casts.draw import draw, draw_for_threads
from tests.core.casts.endings import draw_ending
from tests.core.casts.judge import judge
from tests.core.casts.rings import draw_ring
from tests.core.casts.threaded import play_with_threads
from tests.core.casts.world import breaches_of, report

PROGRAMS = 10
"""For each seed of the test run."""

RINGS = 3
"""Programs of `rings.py` for each seed. Most have ten nodes, and take seconds."""


@pytest.mark.parametrize("number", range(PROGRAMS))
@pytest.mark.parametrize("keep", [False, True], ids=["plain", "keep"])
def test_ordinary_programs_keep_the_law_of_casts(keep, number, sim_seed):
    program = draw(PROGRAMS * sim_seed + number, keep=keep)
    assert not breaches_of(program), report(program)


@pytest.mark.parametrize("number", range(PROGRAMS))
def test_work_that_is_due_at_an_end_keeps_the_law_of_casts(number, sim_seed):
    program = draw_ending(PROGRAMS * sim_seed + number)
    assert not breaches_of(program), report(program)


@pytest.mark.parametrize("number", range(PROGRAMS))
def test_deploys_keep_the_law_of_casts(number, sim_seed):
    program = draw_deploy(PROGRAMS * sim_seed + number)
    assert not breaches_of(program), report(program)


@pytest.mark.parametrize("number", range(RINGS))
def test_partial_meshes_and_removed_hosts_keep_the_law_of_casts(number, sim_seed):
    program = draw_ring(RINGS * sim_seed + number)
    assert not breaches_of(program), report(program)


@pytest.mark.parametrize("number", range(2))
def test_blocking_senders_keep_the_law_of_casts(number, sim_seed, tmp_path):
    program = draw_for_threads(2 * sim_seed + number)
    ledger = play_with_threads(program, tmp_path)
    assert not judge(ledger), f"{ledger.text()}\n{program.text()}"
