"""Takes the snapshot of a feed between two turns, for the watches that wait for it.

It queues behind the events that are published so far, so its number is that of the last
event which it shows. On a durable entity it is a read, and waits at the gate.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from clusterkit.actors.feeds import feeds_of
from clusterkit.actors.runner import call_method
from clusterkit.errors import NoSuchHandler
from clusterkit.feeds.cursor import Answer
from clusterkit.runtime.crash_barrier import is_crash
from clusterkit.runtime.faults import is_an_answer, text_of

if TYPE_CHECKING:
    from clusterkit.actors.feeds import Feed
    from clusterkit.feeds.cursor import Cursor
    from clusterkit.feeds.topic import EventLog, Topic
    from clusterkit.runtime.process.process import Process


def feed_of(cls: type, name: str) -> Feed[Any, Any]:
    """Return a feed of a class.

    Raises:
        NoSuchHandler: It has none with this name.
    """
    feeds = feeds_of(cls)
    if name not in feeds:
        has = f"it has {', '.join(feeds)}" if feeds else "mark a method with @feed"
        raise NoSuchHandler(f"{cls.__name__} has no feed {text_of(name, 100)!r}; {has}")
    return feeds[name]


def take_snapshot(process: Process, topic: Topic) -> None:
    """Answer the waiting watches of a feed; call it in the actor's task."""
    cursors, topic.waiting = list(topic.waiting), {}
    held = topic.source.held
    outcome, found = held.read(process, partial(_encoded, process, topic))
    if isinstance(found, bytes):
        topic.log = topic.source.host.new_log() if topic.log is None else topic.log
        held.add(outcome, partial(_answer, cursors, topic.log, found))
    else:
        held.add(outcome, partial(_refuse, cursors, found))


def _encoded(process: Process, topic: Topic) -> bytes | BaseException:
    """Return the snapshot, or why there is none."""
    server = process.server
    try:
        value = call_method(server, feed_of(type(server), topic.name).function, server)
        return process.runtime.encode_value(value)
    except BaseException as error:  # a read must not end the actor and its tasks
        if not is_crash(error):
            raise
        if not is_an_answer(error):
            topic.source.host.report_failure(process, topic.name, error)
        return error.with_traceback(None)


def _answer(cursors: list[Cursor], log: EventLog, data: bytes) -> None:
    answer = Answer(log, log.last, data)
    for cursor in cursors:
        cursor.answer(answer)


def _refuse(cursors: list[Cursor], error: BaseException) -> None:
    for cursor in cursors:
        if cursor.topic is not None:
            cursor.end(error)
