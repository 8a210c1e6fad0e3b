"""The deadlines of a shutdown. They are tuning; `node/shutdown.py` has a timeline.

A timeout that the program gives stands for `STOPPED_BY`, and scales the other deadlines.
"""

from __future__ import annotations

from typing import Final, NamedTuple

BEGUN_BY: Final = 0.75
"""Share of `drain_timeout` after which the node gives up the work that others can do. What
has begun by then needs the rest."""

FINISHED_BY: Final = 0.9
"""Share after which the actors stop, even with work. So a quick `terminate` runs within
`drain_timeout` beside a handler that hangs from the start, but not behind a backlog."""

STOPPED_BY: Final = 1.5
"""The longest shutdown, in times `drain_timeout`."""


class Deadlines(NamedTuple):
    """The times of one shutdown.

    Attributes:
        began: Its beginning, put off by the wait for tasks.
        seconds: `drain_timeout`, or the timeout that the program has given.
        longest: Seconds for both phases.
    """

    began: float
    seconds: float
    longest: float

    @property
    def begun_by(self) -> float:
        """When jobs are cancelled, and the casts of peers go back."""
        return self.began + self.longest * BEGUN_BY / STOPPED_BY

    @property
    def finished_by(self) -> float:
        """When the first phase ends at the latest."""
        return self.began + self.longest * FINISHED_BY / STOPPED_BY

    @property
    def stopped_by(self) -> float:
        """When the second phase ends at the latest."""
        return self.began + self.longest
