"""Records the last messages and faults of a simulation, to draw them if a test fails.

`message_tap.py` adds the messages of each node, and `ClusterSimulation` the rest.
`diagram.py` draws the moments. Invariant: recording changes nothing in the run. It uses
no random numbers and lets no other task run.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from enum import Enum, auto
from reprlib import Repr
from typing import TYPE_CHECKING, Any, Final

import trio

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

LAST: Final = 100
"""Moments that are kept."""

_SHORT: Final = 16  # bytes that are shown


class _Shortener(Repr):
    """Shortens what `repr` would return, without making all of it first."""

    def __init__(self) -> None:
        super().__init__()
        self.maxstring = self.maxother = self.maxlong = 24
        self.maxlist = self.maxtuple = self.maxdict = self.maxset = 3
        self.maxlevel = 2

    def repr_bytes(self, data: bytes, _: int) -> str:
        """Return short bytes as they are, and the size of long ones."""
        return repr(data) if len(data) <= _SHORT else f"<{len(data)} bytes>"


_shortener = _Shortener()


class MomentKind(Enum):
    """What happened in a moment."""

    SEND = auto()
    ARRIVAL = auto()
    ANSWER = auto()
    ANSWER_ARRIVAL = auto()
    ERROR = auto()
    START = auto()
    END = auto()
    CRASH = auto()
    PAUSE = auto()
    RESUME = auto()
    FAULT = auto()
    NOTE = auto()


_ENDS: Final = frozenset({MomentKind.END, MomentKind.CRASH})


@dataclass(slots=True, eq=False)
class Moment:
    """Something that happened in a simulation.

    Attributes:
        number: Its place in the order of all moments.
        time: Virtual seconds since the start.
        kind: What happened.
        node: Name of the node where it happened; "" if it concerns the whole cluster.
        text: What happened, in words.
        to: The node that a message goes to; "" for other moments.
        cause: The moment in which the message was sent that arrives now.
        arrived: Whether the message that is sent now has arrived since.
        groups: The groups of hosts into which a partition splits the network.
    """

    number: int
    time: float
    kind: MomentKind
    node: str
    text: str
    to: str = ""
    cause: Moment | None = None
    arrived: bool = False
    groups: tuple[frozenset[str], ...] = ()


class Recording:
    """The last moments of a simulation.

    Args:
        most: Number of moments that are kept.

    Attributes:
        moments: The moments, oldest first.
        nodes: The names of all nodes in the order of their first start, and whether
            each runs.
        groups: The groups of the current partition; none without one.
        is_over: Whether the test has ended, so that the nodes only shut down.
    """

    def __init__(self, most: int = LAST) -> None:
        self.moments: deque[Moment] = deque(maxlen=most)
        self.nodes: dict[str, bool] = {}
        self.groups: tuple[frozenset[str], ...] = ()
        self.is_over = False
        self._count = 0

    def __repr__(self) -> str:
        return f"<Recording {len(self.moments)} of {self._count} moments>"

    def add(
        self,
        kind: MomentKind,
        node: str,
        text: str,
        *,
        to: str = "",
        cause: Moment | None = None,
    ) -> Moment:
        """Add a moment, now; see `Moment` for the arguments.

        It is not kept if the test or the node has ended. Then it only shows how what
        still ran was cancelled.
        """
        if cause is not None:
            cause.arrived = True
        moment = Moment(
            self._count,
            trio.current_time(),
            kind,
            node,
            text,
            to,
            cause,
            groups=self.groups,
        )
        self._count += 1
        if not self.is_over and self.nodes.get(node, True):
            self.moments.append(moment)
        if kind in _ENDS:
            self.nodes[node] = False
        return moment

    @property
    def is_whole(self) -> bool:
        """Whether it still has the first moment."""
        return not self.moments or self.moments[0].number == 0

    def is_last(self, moment: Moment) -> bool:
        """Return whether nothing has happened since a moment, not even time."""
        return moment.number == self._count - 1 and moment.time == trio.current_time()


def shown(value: object) -> str:
    """Return a short text for a value, whatever its `repr` does."""
    try:
        return _shortener.repr(value)
    except Exception:  # noqa: BLE001 - it goes by the names of classes, and may mistake one
        return f"<{type(value).__name__}>"


def shown_call(
    actor: str, event: str, args: Sequence[Any], kwargs: Mapping[str, Any] | None
) -> str:
    """Return a message as a program would write it, as in `counter.add(5)`."""
    words = [shown(value) for value in args]
    words += [f"{name}={shown(value)}" for name, value in (kwargs or {}).items()]
    return f"{actor}.{event}({', '.join(words)})"
