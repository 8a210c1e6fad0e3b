"""The messages that wait for an actor, as every figure and list for operators counts them.

A mailbox also holds the node's own errands, such as a save or the look of `show`. They are
no messages. Calls and casts that wait for a concurrent handler have left the queue, but count.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.runtime.process.loop import CALLBACK, INFO
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.runtime.process.loop import Loop

_MESSAGES: Final = frozenset((m.CALL, m.CAST, m.OPEN, INFO))


def waiting_messages(actor: Loop) -> list[list[Any]]:
    """Return the records of those messages."""
    records = [item[0] for item in actor.mailbox.queue]
    if (handlers := actor.running_concurrently) is not None:
        records += handlers.backlog()
    return [r for r in records if r[m.KIND] in _MESSAGES or _brings_message(r)]


def mailbox_length(actor: Loop) -> int:
    """Return their number. This is quick for an idle actor."""
    has_work = actor.mailbox.queue or actor.mailbox.load
    return len(waiting_messages(actor)) if has_work else 0


def _brings_message(record: list[Any]) -> bool:
    """Return whether a record is a callback for a named handler, or for a post."""
    if record[m.KIND] != CALLBACK:
        return False
    owner = getattr(record[1], "__self__", None)
    return bool(record[2:]) or getattr(owner, "delivers_posts", False)
