"""The comparison finds what 0.5.0 has lost and 0.6.0 has not, and ignores chance."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.core.casts.comparison import LARGE_BATCH, Comparison, has_grown, program_of
from tests.core.casts.programs import Actor, Program, Source
from tests.core.casts.versions import version
from tests.core.casts.workload import fits


@pytest.fixture(scope="module")
def comparison(release_without_undos, release_without_names):
    with (
        version("0.5.0", release_without_undos) as worse,
        version("0.6.0", release_without_names) as better,
    ):
        yield Comparison(worse, [better])


@pytest.mark.parametrize(
    ("number", "actor", "failure"),
    [
        pytest.param(328, "mailer", "casts: 1 lost", id="a_backlog_that_fits"),
        pytest.param(122, "room", "calls: 1 lost", id="a_frozen_sender"),
        pytest.param(14, "device", "casts: 128 lost", id="casts_from_terminate"),
    ],
)
def test_a_drawn_program_shows_a_regression(comparison, number, actor, failure):
    program = program_of(number)
    assert program.actor(actor), "the draw has changed; find another seed"
    assert comparison.add(program) == [f"{failure}, and 0 on 0.6.0"]


def test_work_fits_unless_it_takes_too_long_one_piece_after_the_other():
    def pipeline(count, **last):
        actors = Actor("x", "a", seconds=1, to=("y",)), Actor("y", "a", **last)
        return Program(0, ("a",), actors, (Source("a", "x", count),))

    assert fits(pipeline(3, seconds=1))
    assert not fits(pipeline(4, seconds=1))
    assert fits(pipeline(5, seconds=1, concurrent=True))
    assert not fits(pipeline(5, seconds=1, concurrent=True, mailbox=2))
    assert not fits(pipeline(3, copies=50, closing=0.1))


def test_only_a_small_batch_may_grow_by_chance():
    worse, same = (Counter(casts=9), Counter(calls=1)), (Counter(), Counter())
    assert not has_grown([worse] * 3 + [same] * 20)
    assert has_grown([worse] * 13 + [same] * 10)
    assert has_grown([worse] + [same] * LARGE_BATCH)
    assert not has_grown([worse, worse[::-1]] * LARGE_BATCH)
