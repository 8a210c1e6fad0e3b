"""Lets a simulation see which objects a handler changes after it has put them into its state.

A handler may create an entry of a cache, assign it to its state, and change it. At the end of
the turn, nothing shows what the entry was at first. So a simulation looks at the state at each
line and call of the application's code. `KindConstants` then fails another entity that takes
such an entry.

The hooks of a debugger, a profiler or a coverage tool are left alone. Beside such a tool, a
watch sees only the calls or only the lines.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.turn import current_turn
from clusterkit.entities.constants import LIBRARIES, contents_of, mutables
from clusterkit.entities.references import LISTED
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType

    from clusterkit.durable.turn import Turn

MOST_STEPS: Final = 20_000
"""The most events and objects that the watches of one handler look at on one host, in all."""

_watches: Final[dict[Turn, _TurnWatch]] = {}


class _TurnWatch:
    """The parts of a state that something else has referred to during one turn.

    Attributes:
        first: Each such part by `id`, with its contents when it was first seen.
    """

    def __init__(self, turn: Turn) -> None:
        self.turn = turn
        self.first: dict[int, tuple[object, list[Any]]] = {}
        self._package = turn.activation.kind.cls.__module__.partition(".")[0]
        self._spent = turn.activation.constants.watched_steps
        self._event = turn.record[m.EVENT] if turn.record and turn.origin else None

    def spend(self, steps: int) -> bool:
        """Count some steps; return whether the handler has more of them."""
        self._spent[self._event] += steps
        return self._spent[self._event] < MOST_STEPS

    def is_of_application(self, frame: FrameType | None) -> bool:
        """Return whether a frame runs the application's own code."""
        if frame is None:
            return False
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        is_library = frame.f_code.co_filename.startswith((*LIBRARIES, "<"))
        return package != "clusterkit" and (package == self._package or not is_library)

    def look(self) -> None:
        """Note the parts that have got a second holder."""
        # The state may have a cycle or a wrong type by now. The turn's end reports that.
        with suppress(Exception):
            found = mutables(self.turn.activation.kept.value, "state")
            parts = [part for _, part in islice(found, MOST_STEPS)]
            self.spend(len(parts))
            totals = [*map(sys.getrefcount, parts)]
            for part, total in zip(parts, totals, strict=True):
                if total > LISTED + 1 and id(part) not in self.first:
                    self.first[id(part)] = part, contents_of(part)


def begin_watch(turn: Turn) -> None:
    """Watch a turn that may change the state, until `end_watch`."""
    activation = turn.activation
    if turn.is_read_only or not hasattr(activation, "kept"):
        return
    activation.constants.note_own(activation.name, activation.kept.value)
    if (watch := _TurnWatch(turn)).spend(1):
        _watches[turn] = watch
        if sys.gettrace() is None:
            sys.settrace(_observe)
        if sys.getprofile() is None:
            sys.setprofile(_observe)


def end_watch(turn: Turn) -> set[int]:
    """Return the ids of the parts that have changed since they got a second holder."""
    watch = _watches.pop(turn, None)
    _unhook_if_idle()
    seen = watch.first.items() if watch else ()
    return {key for key, (part, contents) in seen if contents != contents_of(part)}


def _unhook_if_idle() -> None:
    if not _watches:
        if sys.gettrace() is _observe:
            sys.settrace(None)
        if sys.getprofile() is _observe:
            sys.setprofile(None)


def _observe(frame: FrameType, event: str, _: object) -> Callable[..., Any] | None:
    """Handle an event of `sys.settrace` or `sys.setprofile`."""
    # Other code runs while a handler waits. The oldest watch pays for that, so that the
    # hooks also go if its turn never ends, as when its host is killed.
    own = _watches.get(current_turn.get())
    if (watch := own or next(iter(_watches.values()), None)) is None:
        _unhook_if_idle()
    elif not watch.spend(1):
        del _watches[watch.turn]
    elif own and own.is_of_application(frame):
        own.look()
        return _observe
    elif own and event == "call" and own.is_of_application(frame.f_back):
        own.look()
    return None
