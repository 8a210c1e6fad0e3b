"""Holds: a key that has to move stays with its old host while its tasks have grace.

That host goes on answering. The owner learns of the hold in each lookup, and keeps nothing
of it: it passes the casts on and redirects the calls, as any host without the key does.
So a call takes two more round trips. After a partition, the entity on the wrong side also
has its grace before its value is merged.

A handler may be about to start a task. So the entity itself decides whether it stays, between
two messages.
"""

from __future__ import annotations

from functools import partial
from math import inf
from typing import TYPE_CHECKING

from clusterkit.runtime.process.loop import STEP

if TYPE_CHECKING:
    from clusterkit.entities.activation import Activation
    from clusterkit.runtime.process.tasks import Tasks


class _Hold:
    """The wait of one move. `is_granted` is set once the entity has found a task."""

    __slots__ = ("is_granted", "since")

    def __init__(self, since: float) -> None:
        self.since = since
        self.is_granted = False


class Holds:
    """Lets the moves from one host wait for tasks."""

    def __init__(self) -> None:
        self._latest_start = inf
        self._holds: dict[Activation, _Hold] = {}

    def __repr__(self) -> str:
        return f"<Holds of {len(self._holds)} keys>"

    def limit(self, since: float) -> None:
        """Let no grace count from a later time, since the host's drain has begun then."""
        self._latest_start = min(self._latest_start, since)

    def lift_limit(self) -> None:
        """Undo `limit`, since the host stays."""
        self._latest_start = inf

    def is_held(self, activation: Activation | None) -> bool:
        """Return whether an entity goes on answering here, for the sake of its tasks."""
        if activation is None or activation.state != "running":
            return False
        hold = self._holds.get(activation)
        return hold is not None and hold.is_granted

    def count(self, kind: str) -> int:
        """Return how many keys of a kind are held."""
        return sum(a.kind.name == kind and self.is_held(a) for a in self._holds)

    def send_off(self, activation: Activation) -> None:
        """Stop an entity for its move, after its tasks or their grace."""
        if not activation.kind.grace or activation.state not in ("starting", "running"):
            activation.close("moved")
        elif activation not in self._holds:
            hold = self._holds[activation] = _Hold(activation.runtime.now())
            self._ask(activation, hold)

    def forget(self, activation: Activation) -> None:
        """End the hold of a key that stays, or whose entity has ended."""
        self._holds.pop(activation, None)

    def _ask(self, activation: Activation, hold: _Hold) -> None:
        if activation.paused:
            activation.close("moved")
        else:
            activation.mailbox.put_first(
                [STEP, partial(self._decide, activation, hold)]
            )

    async def _decide(self, activation: Activation, hold: _Hold) -> None:
        await activation.wait_until_settled()  # a task begins only after its commit
        if not self._is_open(activation, hold):
            return
        tasks, since = activation.tasks, min(hold.since, self._latest_start)
        if tasks is not None and tasks.in_grace(since):
            hold.is_granted, activation.heir = True, None  # its asker may be long gone
            activation.runtime.spawn(self._wait, activation, hold, tasks, since)
        elif activation.is_foreign():
            activation.close("moved")
        else:
            self.forget(activation)

    async def _wait(
        self, activation: Activation, hold: _Hold, tasks: Tasks, since: float
    ) -> None:
        await tasks.wait_for_grace(since)
        if self._is_open(activation, hold):
            self._ask(activation, hold)

    def _is_open(self, activation: Activation, hold: _Hold) -> bool:
        return self._holds.get(activation) is hold and activation.state == "running"
