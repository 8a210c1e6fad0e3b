"""Keeps something switched on for as long as it is asked for again and again."""

from __future__ import annotations

from contextlib import ExitStack
from math import inf
from typing import TYPE_CHECKING

import trio

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.runtime.runtime import Runtime


class Keepalive:
    """Expires unless extended, so that a viewer that vanishes leaves nothing behind.

    Args:
        runtime: Runs the one task that waits for the expiry.
        begin: Called each time that the keepalive is switched on, with an `ExitStack` that
            is closed when the keepalive expires.
    """

    def __init__(self, runtime: Runtime, begin: Callable[[ExitStack], object]) -> None:
        self._runtime = runtime
        self._begin = begin
        self._until = -inf

    def __repr__(self) -> str:
        return f"<Keepalive until {self._until}>"

    def extend(self, seconds: float) -> None:
        """Switch on if necessary, and stay on for at least `seconds` from now."""
        if self._until == -inf:
            stack = ExitStack()
            self._begin(stack)
            self._runtime.spawn(self._hold, stack)
        self._until = max(self._until, trio.current_time() + seconds)

    async def _hold(self, stack: ExitStack) -> None:
        with stack:
            while trio.current_time() < self._until:  # noqa: ASYNC110 - it moves
                await trio.sleep_until(self._until)
            self._until = -inf
