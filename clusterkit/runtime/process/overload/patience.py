"""Learns after which time callers give up, if that is shorter than their calls' timeout.

A call does not carry its caller's `asyncio.timeout` or `trio.fail_after`. The actor's node
only sees how long a call had waited when it was cancelled.
"""

from __future__ import annotations

from math import inf
from typing import Final

TOLERANCE: Final = 0.2
"""Share by which two waits may differ, and still come from the same timeout."""

JITTER: Final = 0.02
"""Minimum share by which a call must outlast the others to prove a more patient caller."""

PROOFS: Final = 6
"""How many calls must be given up after the same wait to prove a timeout. Calls that end
together count as one."""

MOST: Final = 0.6
"""Minimum share of recent cancellations that must come after the same wait. Users who leave
at random times do not reach this share."""

DOUBT: Final = 30
"""How long a more patient caller is remembered, as a multiple of its wait."""


class Patience:
    """How long the callers with the same node, handler and timeout wait for an answer.

    These callers cannot be told apart. So `seconds` gives a time only while none of them has
    waited longer.
    """

    def __init__(self) -> None:
        self._longest = self._mean = self._outlasted = self._share = 0.0
        self._last = self._proven = self._doubt_ends = -inf
        self._proofs = 0

    def seconds(self, now: float) -> float:
        """Return the time after which they all give up; `inf` if none is known."""
        is_proven = self._proofs >= PROOFS and self._share >= MOST
        is_doubted = now <= self._doubt_ends and self._outlasts(self._outlasted)
        is_recent = now <= self._last + self._longest
        return self._longest if is_proven and is_recent and not is_doubted else inf

    def _outlasts(self, waited: float) -> bool:
        """Return whether a wait is too long to be explained by a late-read cancellation."""
        longest = self._longest
        jitter = JITTER * longest + 2 * (longest - self._mean)
        return waited - longest > min(jitter, 0.75 * TOLERANCE * longest)

    def note_given_up(self, waited: float, at: float) -> None:
        """Note a call whose caller has given up."""
        longest = self._longest
        if at > self._last + longest or waited > (1 + TOLERANCE) * longest:
            self._longest = self._mean = waited
            self._proofs = 0
        is_alike = waited >= (1 - TOLERANCE) * self._longest
        self._share += (is_alike - self._share) / 16
        if not is_alike:
            return
        if waited > (longest + self._outlasted) / 2:
            self._doubt_ends = -inf  # that caller was late to give up, as in a stall
        self._longest, self._last = max(self._longest, waited), max(self._last, at)
        self._mean += (waited - self._mean) / 8
        if at >= self._proven + waited / PROOFS:
            self._proofs, self._proven = self._proofs + 1, at

    def note_awaited(self, waited: float, now: float) -> None:
        """Note a call whose caller still waits."""
        if self._outlasts(waited):
            known = self._outlasted if now <= self._doubt_ends else 0.0
            self._outlasted, self._doubt_ends = max(known, waited), now + DOUBT * waited
