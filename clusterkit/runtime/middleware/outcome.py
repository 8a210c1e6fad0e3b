"""What metrics and traces share: the labels for a handler and for a message's outcome."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from clusterkit.actors.turn import current_turn
from clusterkit.errors import ClusterError
from clusterkit.runtime.faults import is_an_answer

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.actors.middleware import Message

UNKNOWN: Final = "_unknown"
"""Stands for each event without a handler, since senders can make up any number."""

FAILURES: Final = ("error", "rejected", "cancelled")

_OF_ENTITIES: Final = ("_locate", "_remind")
"""Events that every entity answers without a handler."""


class Withdrawn(ClusterError):
    """A caller on asyncio or in another thread was cancelled or interrupted."""


def handler_of(message: Message) -> tuple[str, str]:
    """Return the names of the class and the handler for an incoming message."""
    cls = UNKNOWN if message.type is None else message.type.__name__
    if message.is_known or message.event in _OF_ENTITIES:
        return cls, message.event
    if message.event.startswith("inspect:result:"):
        return cls, "_result"
    return cls, "_inspect" if message.event.startswith("inspect:") else UNKNOWN


def outcome_of(message: Message, error: BaseException) -> str:
    """Return which of `FAILURES` an error is. A cast has no caller to reject."""
    if BaseExceptionGroup("", [error]).split((trio.Cancelled, Withdrawn))[1] is None:
        return "cancelled"
    return "rejected" if message.kind != "cast" and is_an_answer(error) else "error"


def when_settled(
    message: Message, note: Callable[[BaseException | None], object]
) -> None:
    """Call `note` with the error of a message whose handler has just returned, or None.

    `note` is called at once, unless a durable entity handles the message in a transaction,
    whose commit may still fail.
    """
    turn = current_turn.get()
    if turn and turn.activation.turn is turn and turn.activation.name == message.actor:
        turn.observe(note)
    else:
        note(None)
