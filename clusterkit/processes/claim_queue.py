"""The order in which the waiting calls of `in_process` get a core.

It is the order of arrival, until a call is cancelled while others wait. The callers behind that
call are then nearly out of time too. Each would begin, be cancelled, and kill the next child,
and that would never end. Two rules prevent it, although no caller says when it will give up:

1. The queue *turns round*: the calls that came after the cancelled one go newest first. Those
   that came before it have proved more patient, and keep their places. So nobody starves.
2. If two such calls in a row are cancelled at similar ages, the later age is taken for a
   timeout, and a call of that queue is *deferred* while it is about as old. It then either gives
   up without harm, or proves more patient. Without this rule the turned queue would still end at
   its oldest callers, and a slow start would let a new queue grow.
"""

from __future__ import annotations

from collections import OrderedDict
from concurrent.futures import Future
from math import inf
from typing import Final

LONGEST_MARGIN: Final = 10.0
"""Bounds the seconds for which a core may stay idle beside a deferred call."""

Claim = Future[None]
"""It is done once its caller has a core."""


class ClaimQueue:
    """The claims that wait, each with the time of its arrival."""

    def __init__(self) -> None:
        self._waiting: OrderedDict[Claim, float] = OrderedDict()
        self._deferred: dict[Claim, float] = {}
        self._turned, self._timeout = -inf, inf
        self._work = 0.0

    def __bool__(self) -> bool:
        return bool(self._waiting or self._deferred)

    @property
    def deferral(self) -> float | None:
        """The seconds after which to call `resume`; None if no claim is deferred."""
        return self._margin if self._deferred else None

    @property
    def _margin(self) -> float:
        """The seconds by which two ages may differ, and count as the same."""
        return min(2 * self._work, self._timeout / 2, LONGEST_MARGIN)

    def add(self, claim: Claim, now: float) -> None:
        """Let a claim wait behind all others."""
        self._waiting[claim] = now

    def discard(self, claim: Claim) -> None:
        """Forget a claim, if it still waits."""
        self._waiting.pop(claim, None)
        self._deferred.pop(claim, None)

    def pop(self, now: float) -> Claim | None:
        """Take the claim that gets the next core."""
        while self._waiting:
            claim, arrival = self._waiting.popitem(last=False)
            distance = abs(now - arrival - self._timeout)
            if arrival > self._turned or distance >= self._margin:
                return claim
            self._deferred[claim] = arrival
        return None

    def resume(self) -> None:
        """Put the deferred claims back at the front."""
        while self._deferred:
            claim, self._waiting[claim] = self._deferred.popitem()
            self._waiting.move_to_end(claim, last=False)

    def stop_deferring(self) -> None:
        """Resume the deferred claims, and defer none until the next turn."""
        self._turned = -inf
        self.resume()

    def note_answer(self, seconds: float) -> None:
        """Learn how long the longer ones of the recent calls take."""
        self._work = max(seconds, 0.9 * self._work)

    def turn_round(self, arrival: float, age: float, now: float) -> None:
        """Take note of a call that arrived at `arrival`, and was cancelled at that `age`."""
        is_timeout = age / 2 < self._timeout < 2 * age
        self._turned, self._timeout = now if is_timeout else -inf, age
        claims = [*self._waiting.items()]
        claims.sort(
            key=lambda it: (False, it[1]) if it[1] <= arrival else (True, -it[1])
        )
        self._waiting = OrderedDict(claims)
