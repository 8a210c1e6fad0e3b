"""`ThrottledLog`: logs the events that may come once for each of a node's entities."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.actors.time_limits import raising_line
from clusterkit.runtime.crash_barrier import leaves
from clusterkit.structured_logging import Confidential, LogThrottle, log

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from clusterkit.runtime.process.timers import Timer, Timers

_actors = logging.getLogger("clusterkit.actors")

SILENCE: Final = 10.0
"""Seconds for which the repeats of an event are only counted."""

CRASH_BURST: Final = 10
"""Crashes of one kind that are logged before throttling begins. Their causes may differ."""


class ThrottledLog:
    """A `LogThrottle` that reports how many events it left out, even if no more come.

    For that it logs the last event that it has left out, without its traceback. The
    field `ago` has the seconds since that event, whose cause may be over.
    """

    def __init__(self, timers: Timers) -> None:
        self._timers = timers
        self._throttle = LogThrottle(timers.runtime.now, silence=SILENCE, most=4096)
        self._last: dict[tuple[str, ...], tuple[Timer, float, Callable[..., None]]] = {}

    def __repr__(self) -> str:
        return f"<ThrottledLog pending={len(self._last)}>"

    def log(
        self,
        logger: logging.Logger,
        level: int,
        event: str,
        kind: Iterable[str],
        fields: Mapping[str, object],
        raised: BaseException | Confidential | None = None,
        burst: int = 1,
    ) -> None:
        """Log an event, or only count it if it was just logged with the same `kind`.

        Events from different lines of code (the field `at`) are not the same.
        """
        key = event, str(fields.get("at")), *kind
        timer = self._last[key][0] if key in self._last else None
        if (counts := self._throttle.due(*key, burst=burst)) is not None:
            if timer is not None:
                timer.cancel()
                del self._last[key]
            log(logger, level, event, raised, **fields, **counts)
        elif n := self._throttle.left_out(*key):
            timer = timer or self._timers.call_after(SILENCE, partial(self._write, key))
            line = partial(log, logger, level, event, **fields, more=n - 1 or None)
            self._last[key] = timer, self._timers.runtime.now(), line

    def log_actor(
        self,
        level: int,
        event: str,
        fields: Mapping[str, object],
        raised: BaseException | Confidential | None = None,
    ) -> None:
        """Log a failure of `fields["actor"]`. Only those of entities are throttled."""
        kind, slash, _ = str(fields["actor"]).partition("/")
        if not slash:
            log(_actors, level, event, raised, **fields)
            return
        error = raised.error if isinstance(raised, Confidential) else raised
        origins = () if error is None else _origins(error)
        cause = kind, *origins, fields.get("event"), fields.get("task")
        self.log(_actors, level, event, map(str, cause), fields, raised, CRASH_BURST)

    def flush(self) -> None:
        """Log all pending counts now, because the node stops or a store outage is over."""
        for key in list(self._last):
            self._write(key)

    def _write(self, key: tuple[str, ...]) -> None:
        timer, at, line = self._last.pop(key)
        timer.cancel()
        self._throttle.restart_count(*key)
        line(ago=round(self._timers.runtime.now() - at) or None)


def _origins(error: BaseException) -> list[str]:
    """Return the class and the line of each error in a group, and of their causes."""
    errors = [e for leaf in leaves(error) for e in (leaf, leaf.__cause__)]
    return sorted({f"{type(e)} {raising_line(e)}" for e in errors if e is not None})
