"""Rumour mongering: send updates to neighbours soon after a change.

Each neighbour gets one message at a time. Changes that happen meanwhile go into the
next message, and the pause before it grows while changes keep coming. So a slow
neighbour or a busy link gets fewer and larger messages, and loses nothing. If sending
fails, the updates are dropped: the next anti-entropy round repairs what is missing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Generic, TypeVar

import trio

from clusterkit.errors import ClusterError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping
    from random import Random

    from clusterkit.cluster.gossip.background import Background

V = TypeVar("V")

FIRST_PAUSE: Final = 0.02
"""Seconds between a change and the message about it, so that further changes can join
it."""

LAST_PAUSE: Final = 0.25
"""The longest pause between two messages. The pause doubles from message to message while
changes keep coming."""


class Rumours(Generic[V]):
    """Sends each neighbour the data that has changed and that it does not have yet.

    Only names are queued, each with a summary (`V`) of the data that the neighbour
    probably has. The data is read when the message is sent, so a message has the
    latest.

    Args:
        background: Runs a task for each neighbour with unsent updates.
        rng: Jitter, so that nodes do not send in step.
        send: Sends a neighbour the data of some names. Returns the names to send again,
            with summaries of the data that the neighbour has now. It may raise a
            `ClusterError`, or a `ValueError` if the neighbour's answer is invalid.

    Attributes:
        failed: How often sending failed.
    """

    def __init__(
        self,
        background: Background,
        rng: Random,
        send: Callable[[str, dict[str, V]], Awaitable[Mapping[str, V]]],
    ) -> None:
        self.failed = 0
        self._background = background
        self._rng = rng
        self._send = send
        self._unsent: dict[str, dict[str, V]] = {}
        self._under_way: dict[str, None] = {}  # a set's order would depend on hashes
        self._waiting: dict[str, list[DeliveryWait[V]]] = {}

    def __repr__(self) -> str:
        return f"<Rumours {len(self._under_way)} neighbours>"

    def add(self, peer: str, names: Mapping[str, V]) -> None:
        """Queue names for a neighbour.

        A name that is queued already keeps its summary. The queued summary is older, so more
        data will be sent.
        """
        unsent = self._unsent.setdefault(peer, {})
        for name, value in names.items():
            unsent.setdefault(name, value)
        if peer not in self._under_way:
            self._under_way[peer] = None
            self._background.spawn(self._run, peer)

    async def wait_sent(self, name: str, is_enough: Callable[[V], bool]) -> None:
        """Wait until all neighbours have an update, or sending it to them has failed.

        While a caller waits, messages follow each other after the shortest pause.

        Args:
            name: The name that was updated.
            is_enough: Returns whether a neighbour with this summary has the update.
                Called if the name has to be sent to it again.

        Cancellation:
            Ends the wait only.
        """
        waits = {peer: DeliveryWait(name, is_enough) for peer in self._under_way}
        for peer, wait in waits.items():
            self._waiting.setdefault(peer, []).append(wait)
        for wait in waits.values():
            await wait.over.wait()

    async def _run(self, peer: str) -> None:
        pause = FIRST_PAUSE
        waiting: list[DeliveryWait[V]] = []
        try:
            while True:
                await trio.sleep(pause * self._rng.uniform(0.5, 1.0))
                unsent = self._unsent.pop(peer, None)
                if not unsent:
                    return
                waiting = self._waiting.pop(peer, [])
                again = await self._send(peer, unsent)
                waiting = [wait for wait in waiting if not wait.check(again)]
                self._waiting.setdefault(peer, []).extend(waiting)
                self._unsent.setdefault(peer, {}).update(again)
                pause = FIRST_PAUSE if waiting else min(2 * pause, LAST_PAUSE)
        except (ClusterError, ValueError):
            self.failed += 1
        finally:
            self._unsent.pop(peer, None)
            del self._under_way[peer]
            for wait in (*waiting, *self._waiting.pop(peer, [])):
                wait.over.set()


class DeliveryWait(Generic[V]):
    """A caller that waits until one neighbour has an update.

    Args:
        name: The name that was updated.
        is_enough: As for `Rumours.wait_sent`.

    Attributes:
        over: Set when the neighbour has the update, or sending it has failed.
    """

    def __init__(self, name: str, is_enough: Callable[[V], bool]) -> None:
        self.over = trio.Event()
        self._name = name
        self._is_enough = is_enough

    def __repr__(self) -> str:
        return f"<DeliveryWait for {self._name} over={self.over.is_set()}>"

    def check(self, again: Mapping[str, V]) -> bool:
        """Return whether the wait is over; `again` has the names to send again."""
        if self._name not in again or self._is_enough(again[self._name]):
            self.over.set()
        return self.over.is_set()
