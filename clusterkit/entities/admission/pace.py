"""`Pace`: how many pieces of a lane may begin together, as its batches have shown."""

from __future__ import annotations

from math import ceil
from typing import Final, NamedTuple

BUDGET: Final = 0.2
"""Seconds for which a batch of calls may hold the loop; background work has half as many.
A calm host measures the loop's delay this often. A round of twice that time is a *stall*."""

FIRST_SIZE: Final = 4
GROWTH: Final = 4
"""The size of a first batch, and the growth factor, which multiplies the number of pieces that
the last batch has used. The time of a piece may depend on its arguments, so the size grows
only with use."""

DECAY: Final = 0.9
"""For each piece that ends, the estimated time of a piece falls at most by this factor. Work
that awaits something first leaves the loop idle for a while, which does not prove it cheap."""


class Batch(NamedTuple):
    """What was measured while a batch was open.

    Attributes:
        used: The pieces that have begun.
        ended: The pieces that have ended, also those of earlier batches.
        earlier: The pieces of earlier batches that were unfinished at its start.
        held: For how long the loop was held.
        is_mixed: Whether background work ran while the batch was open.
    """

    used: int
    ended: int
    earlier: int = 0
    held: float = 0.0
    is_mixed: bool = False


class Pace(NamedTuple):
    """What a lane has learnt from its batches.

    Attributes:
        size: How many pieces a batch may have.
        seconds: For how long a piece holds the loop. It rises only in a stall.
        usual: For how long a piece held the loop in the last batch that was not mixed.
        only_waits: Whether most of the last batch had not ended, and had left the loop free.
    """

    size: int
    seconds: float = 0.0
    usual: float = 0.0
    only_waits: bool = False


def next_pace(
    pace: Pace, batch: Batch, budget: float, blame: float, *, is_calm: bool
) -> Pace:
    """Size the next batch so that it would hold the loop for the seconds of `budget`.

    `blame` is the lane's share of a stall. A pause does not show which lane has caused it, so
    the lanes in which several pieces have ended share the blame. The lane at fault will stall
    the loop again.
    """
    size, seconds, usual, only_waits = pace
    used, ended, earlier, held, is_mixed = batch
    if used or ended:
        measured = held / max(used, ended)
        usual = usual if is_mixed else measured
        most = min(seconds + blame * measured, max(budget, seconds))
        seconds = max(min(measured, most), seconds * DECAY ** max(ended, 1))
        kept = max(size // 2, FIRST_SIZE) if is_calm else size
        # A full batch ends a calm round at once, so its open work may still compute.
        proven = min(used, ended) if is_calm and used >= size else used
        size = max(GROWTH * proven, kept)
        if size * (each := max(seconds, measured)) > budget:
            size = ceil(budget / each)
    elif earlier and held > 2 * BUDGET:
        # Work that seemed only to wait may have computed, and now awaits something else.
        size, only_waits = min(size, FIRST_SIZE), False
    if used or is_calm:
        only_waits = not is_calm and 2 * ended < used and 4 * held < budget
    return Pace(size, seconds, usual, only_waits)
