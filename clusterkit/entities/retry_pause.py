"""The pause before failed work is tried again: a post, a reminder, a task or a step."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from random import Random

LONGEST_PAUSE: Final = 300
"""Most seconds between two tries."""


def retry_pause(failures: int, rng: Random, longest: int = LONGEST_PAUSE) -> float:
    """Return the seconds to wait after a number of consecutive failures.

    The full pause doubles from a second, and the result is a random 50 to 100 % of it.
    Pieces of work that fail together often need the same service, or ran on a host that
    died. Random pauses spread them out, until only the piece that is at fault still fails.
    """
    return full_pause(failures, longest) * rng.uniform(0.5, 1.0)


def full_pause(failures: int, longest: int) -> int:
    """Return the most seconds that `retry_pause` can give."""
    doublings = min(max(failures - 1, 0), longest.bit_length())
    return min(1 << doublings, longest)
