"""Decides which messages sampled middleware sees.

It sees the first messages of each handler in each window of time. After those, the number of
skipped messages doubles with each message that it sees, up to `MAX_PASSES`. A *pass* lets one
message skip the middleware. It costs the message loop one look-up, whereas showing a message
would take longer than handling it.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, replace
from itertools import repeat
from operator import length_hint
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import trio

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from clusterkit.actors.middleware import Message

Passes: TypeAlias = "dict[str, Iterator[bool]]"
"""For each event, yields True for each message that may pass unseen."""

NO_PASS: Final[Iterator[bool]] = iter(())

WINDOW: Final = 0.1
ALWAYS_SEEN: Final = 20
"""Seconds of a window, and how many messages of a handler are always seen in each window."""

MAX_PASSES: Final = 2048


@dataclass(slots=True)
class _Sample:
    """The messages of one handler in this window."""

    last: Message
    seen: int = 0
    stride: int = 1
    passes: int = 0


class Sampler:
    """Hands out passes, and reports how many were used.

    Args:
        spawn: Starts a task.
        report: Gets a message, and the number of unseen ones after it.
    """

    def __init__(
        self,
        spawn: Callable[[Callable[[], Awaitable[None]]], None],
        report: Callable[[Message, int], None],
    ) -> None:
        self._spawn = spawn
        self._report = report
        self._passes: dict[Any, Passes] = {}
        self._samples: dict[tuple[Any, str], _Sample] = {}
        self._shown_late: Counter[tuple[Any, str]] = Counter()

    def __repr__(self) -> str:
        return f"<Sampler of {len(self._samples)} handlers>"

    def passes_of(self, cls: Any) -> Passes:
        """Return the passes that all actors of a class share."""
        return self._passes.setdefault(cls, {})

    def seen(self, message: Message) -> None:
        """Note that a serial handler has succeeded with a message that was shown."""
        key = message.type, message.event
        sample = self._samples.get(key)
        if sample is None:
            if not self._samples:
                self._spawn(self._end_window)
            sample = self._samples[key] = _Sample(message)
        sample.seen += 1
        if sample.seen >= ALWAYS_SEEN:
            self._settle(sample)
            sample.last = replace(message, args=(), kwargs={})
            sample.passes = sample.stride = min(2 * sample.stride, MAX_PASSES)
            self.passes_of(message.type)[message.event] = repeat(True, sample.passes)  # noqa: FBT003

    def take_back(self, message: Message) -> None:
        """Correct the count of unseen messages when a skipped message is shown after all.

        A slow message may already have been reported as unseen. Then the next report counts
        one less.
        """
        self._shown_late[message.type, message.event] += 1

    def revoke(self) -> None:
        """Report the passes that were used, and take back the others."""
        for sample in self._samples.values():
            self._settle(sample)

    def _settle(self, sample: _Sample) -> None:
        left = self.passes_of(sample.last.type).pop(sample.last.event, NO_PASS)
        used, sample.passes = sample.passes - length_hint(left), 0
        key = sample.last.type, sample.last.event
        late = min(used, self._shown_late[key])
        self._shown_late[key] -= late
        if used > late:
            self._report(sample.last, used - late)

    async def _end_window(self) -> None:
        try:
            await trio.sleep(WINDOW)
        finally:
            self.revoke()
            self._samples.clear()
