"""The latest crashes of a node's actors, for the overview.

Only text is kept: an exception would keep its frames, and all that they refer to.
"""

from __future__ import annotations

from dataclasses import dataclass
from traceback import format_tb
from typing import TYPE_CHECKING, Final

from clusterkit.actors.secrecy import as_logged
from clusterkit.errors import ChildGaveUp
from clusterkit.runtime.faults import describe, text_of
from clusterkit.runtime.redaction import error_class, redact

if TYPE_CHECKING:
    from clusterkit.runtime.process.loop import Loop
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.process.statistics import ActorStatistics

MAX_ACTORS: Final = 100
MAX_TEXT: Final = 300
MAX_TRACEBACK: Final = 4000


@dataclass(slots=True)
class PastCrash:
    """One crash, at a `time` of trio's clock."""

    actor: str
    event: str
    error: str
    traceback: str
    time: float


def group_of(name: str) -> str:
    """Return the name of an actor, or `kind/*` for that of an entity."""
    kind, slash, _ = name.partition("/")
    return f"{kind}/*" if slash else name


class CrashMemory:
    """Remembers the last crash of up to `MAX_ACTORS` actors and kinds of entities.

    Attributes:
        latest: The crashes by `group_of`, oldest first.
        given_up: The last statistics of up to `MAX_ACTORS` actors that are no longer restarted.
    """

    def __init__(self) -> None:
        self.latest: dict[str, PastCrash] = {}
        self.given_up: dict[str, ActorStatistics] = {}

    def __repr__(self) -> str:
        return f"<CrashMemory of {len(self.latest)}>"

    def add(
        self, loop: Loop, event: str | None, error: BaseException, traceback: str
    ) -> None:
        """Remember a crash, without the error's text if that may be secret."""
        text = redact(loop.runtime, describe(error), mask="")
        traceback = redact(loop.runtime, traceback)
        if isinstance(error, ChildGaveUp):  # it quotes the error of the child
            text = traceback = f"ChildGaveUp: {text_of(error).partition(':')[0]}"
        elif not text or as_logged(error, type(loop.server), event) is not error:
            text = error_class(error)
            traceback = "".join([*format_tb(error.__traceback__), text])
        if len(traceback) > MAX_TRACEBACK:
            # A long text would take the room of the frames.
            frames = format_tb(error.__traceback__)
            traceback = "".join([*frames, text_of(text, MAX_TEXT)])[-MAX_TRACEBACK:]
        group = group_of(loop.name)
        self.latest.pop(group, None)
        self.latest[group] = PastCrash(
            text_of(loop.name, MAX_TEXT),
            text_of(event or "", MAX_TEXT),
            text_of(text, MAX_TEXT),
            text_of(traceback, MAX_TRACEBACK),
            loop.runtime.now(),
        )
        if len(self.latest) > MAX_ACTORS:
            del self.latest[next(iter(self.latest))]

    def give_up(self, process: Process) -> None:
        """Remember an actor that is not restarted any more."""
        self.given_up[process.name] = process.statistics()
        if len(self.given_up) > MAX_ACTORS:
            del self.given_up[next(iter(self.given_up))]
