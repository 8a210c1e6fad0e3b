"""The messages that wait for an actor, as every figure and list for operators counts them.

A mailbox also holds the node's own errands, such as a save or the look of `show`. They are
no messages. Calls and casts that wait for a concurrent handler have left the queue, but count.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from clusterkit.runtime.process.mailbox import CALLBACK, INFO
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.runtime.process.loop import Loop

_MESSAGES: Final = frozenset((m.CALL, m.CAST, m.OPEN, INFO))

_FRONT: Final = 32
"""How many items of a queue `mailbox_length` examines. Most errands are put first."""


def waiting_messages(actor: Loop) -> list[list[Any]]:
    """Return the records of those messages."""
    records = [item[0] for item in actor.mailbox.queue if _is_message(item[0])]
    if (handlers := actor.running_concurrently) is not None:
        records += handlers.backlog()
    return records


def mailbox_length(actor: Loop) -> int:
    """Return their number, without walking the queue: a handler may ask for each message.

    So an errand counts while it is behind the `_FRONT` of a long queue.
    """
    mailbox = actor.mailbox
    if not (mailbox.queue or mailbox.load):
        return 0
    length = len(mailbox.queue)
    for record, origin, _, _ in islice(mailbox.queue, _FRONT):
        if origin is None and not _is_message(record):
            length -= 1
    handlers = actor.running_concurrently
    return length if handlers is None else length + handlers.backlog_length()


def _is_message(record: list[Any]) -> bool:
    """Return whether a record is a message, or a callback for a named handler or a post."""
    if record[m.KIND] != CALLBACK:
        return record[m.KIND] in _MESSAGES
    owner = getattr(record[1], "__self__", None)
    return bool(record[2:]) or getattr(owner, "delivers_posts", False)
