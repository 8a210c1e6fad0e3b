"""The size of a lane's next batch follows from the last one."""

import pytest

from clusterkit.entities.admission.pace import BUDGET, Batch, Pace, next_pace

SIZES = {
    "cheap work grows": (Pace(4), Batch(4, 4), False, 16),
    "it grows only with use": (Pace(16), Batch(2, 2), False, 16),
    "costly work fits the budget": (Pace(16), Batch(8, 8, held=0.32), False, 5),
    "one piece always begins": (Pace(4), Batch(1, 1, held=9), False, 1),
    "a known cost outlasts a wait": (Pace(2, seconds=0.1), Batch(2, 0), False, 3),
    "calm halves an unused size": (Pace(64), Batch(1, 1), True, 32),
    "open work of a calm round proves nothing": (Pace(8), Batch(8, 0), True, 4),
    "a stall spares an idle lane": (Pace(64), Batch(0, 0, held=1), False, 64),
    "a stall may be that of open work": (Pace(64), Batch(0, 0, 9, held=1), False, 4),
}


@pytest.mark.parametrize("case", SIZES)
def test_the_next_size(case):
    pace, batch, is_calm, size = SIZES[case]
    assert next_pace(pace, batch, BUDGET, 0, is_calm=is_calm).size == size


@pytest.mark.parametrize(
    ("before", "blame", "after"),
    [(0, 0, 0), (0, 1, 0.1), (0, 0.5, 0.05), (0.05, 0.5, 0.1)],
)
def test_the_time_of_a_piece_rises_by_its_share_of_a_stall(before, blame, after):
    pace = next_pace(
        Pace(8, before), Batch(8, 8, held=0.8), BUDGET, blame, is_calm=False
    )
    assert pace.seconds == pytest.approx(after)
