"""`Plans`: lets the server keep its plans for the statements of small batches.

Planning takes most of the server's time for such a batch. But a plan that was made for a
small table is slow for a large one, so a plan is kept only for a moment.

This saves two thirds of the server's time for a single save. It is off behind a pooler.
"""

from __future__ import annotations

import re
import time
from functools import lru_cache
from math import inf
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_AGE: Final = 1.0
"""Seconds for which a plan is used."""

MAX_ROWS: Final = 64
"""Most rows of a small batch. The server plans for about ten."""

_COLUMN: Final = re.compile(r"%\(\w+\)b::\w+\[\]")
_UNNEST: Final = re.compile(
    rf"unnest\(((?:{_COLUMN.pattern},?\s*)+)\)(\s+with ordinality)?(?=\s+(as )?\w+ \()"
)


class Plans:
    """The plans of one session that has a backend to itself.

    Args:
        execute: Runs a statement in that session.
    """

    def __init__(self, execute: Callable[[str], object]) -> None:
        self._execute = execute
        self._used = self._renewed = -inf

    def to_prepare(self, text: str, parameters: dict[str, Any]) -> str | None:
        """Return the text to run as a prepared statement; None if it is not worth it."""
        columns = parameters.values()
        if {*map(type, columns)} != {tuple} or (
            rows := max(map(len, columns))
        ) > MAX_ROWS:
            return None
        before, self._used = self._used, time.monotonic()
        if self._used - before > MAX_AGE:  # the plan would serve only once
            return None
        if self._used - self._renewed > MAX_AGE:
            self._execute("discard plans")
            self._renewed = self._used
        return _for_one_row(text) if rows == 1 else _without_sizes(text)


@lru_cache(maxsize=256)
def _for_one_row(text: str) -> str:
    """Select the one item of each column, since `unnest` sets up a table for each."""

    def row(found: re.Match[str]) -> str:
        items = _COLUMN.sub(r"(\g<0>)[1]", found[1])
        return f"(select {items}{', 1::bigint' if found[2] else ''} offset 0)"

    return _without_sizes(_UNNEST.sub(row, text))


@lru_cache(maxsize=256)
def _without_sizes(text: str) -> str:
    """Hide the columns from the planner, which would otherwise plan for each batch."""
    return re.sub(rf"{_COLUMN.pattern}(?!\)\[1\])", r"(select \g<0>)", text)
