"""Concurrent handlers: handlers that run beside an actor's message loop.

Each runs as a task in the actor's nursery. Its message counts in the mailbox until it
has ended. If it crashes, the actor crashes, as with any handler.

At most twice the mailbox's mark run at a time. A mailbox takes more casts than that, and
these wait in a backlog, so that other messages can pass them.
"""

from __future__ import annotations

from collections import deque
from math import inf
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.actors.handlers import LATER
from clusterkit.actors.server import Caller, concurrent_caller
from clusterkit.errors import EncodeError, MessageTooLarge, Rejected
from clusterkit.runtime.crash_barrier import split_crash
from clusterkit.runtime.faults import is_an_answer
from clusterkit.runtime.process.crash_log import log_node_ended
from clusterkit.runtime.process.mailbox import abandoned
from clusterkit.runtime.streams.server import SERVER_END
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.actors.handlers import Handler
    from clusterkit.runtime.process.loop import Loop
    from clusterkit.runtime.process.mailbox import Item


class ConcurrentHandlers:
    """The concurrent handlers that an actor runs, from its start to its stop or crash.

    Args:
        loop: The actor's message loop.
        nursery: The nursery for their tasks.
    """

    __slots__ = ("_backlog", "_loop", "nursery")

    def __init__(self, loop: Loop, nursery: trio.Nursery) -> None:
        self._loop = loop
        self.nursery = nursery
        self._backlog: deque[tuple[Handler, Item]] | None = None

    def __len__(self) -> int:
        return len(self.nursery.child_tasks)

    def __repr__(self) -> str:
        return f"<ConcurrentHandlers {self._loop.name} running={len(self)}>"

    def tasks(self) -> list[tuple[trio.lowlevel.Task, list[Any]]]:
        """Return the tasks of the handlers that have begun, each with its message."""
        callers = (
            (t, t.context.get(concurrent_caller)) for t in self.nursery.child_tasks
        )
        return [(task, caller._record) for task, caller in callers if caller]  # noqa: SLF001

    def begin(self, handler: Handler, record: list[Any], origin: Any) -> None:
        """Start a handler for the message that the loop has just taken."""
        loop, item = self._loop, self._loop.current
        size = item[2] if item is not None else 0
        loop.mailbox.begin_handler(size)
        if item and record[m.KIND] == m.CAST and len(self) >= 2 * loop.server.mailbox:
            self._backlog = self._backlog or deque()
            self._backlog.append((handler, item))
        else:
            self._start(handler, record, origin, size)

    def _start(
        self, handler: Handler, record: list[Any], origin: Any, size: int
    ) -> None:
        caller = Caller(self._loop.runtime, origin, record)
        self.nursery.start_soon(self._work, handler, record, caller, size)

    def _take_backlog(self, backlog: deque[tuple[Handler, Item]]) -> None:
        """Start the next cast; if the run ends, treat all as if they were still queued."""
        loop = self._loop
        if loop.crash is None and trio.current_effective_deadline() > -inf:
            handler, (record, origin, size, _) = backlog.popleft()
            context = self.nursery.parent_task.context.copy()  # not this handler's
            context.run(self._start, handler, record, origin, size)
            return
        items, self._backlog = [item for _, item in backlog], None
        for item in items:
            loop.mailbox.end_handler(item[2])
        loop.handled -= len(items)
        if loop.ended is None:
            loop.mailbox.put_back(items)
        else:
            loop.ended += items

    async def _work(
        self, handler: Handler, record: list[Any], caller: Caller, size: int
    ) -> None:
        concurrent_caller.set(caller)
        loop = self._loop
        try:
            await self._run(handler, record, caller)
        finally:
            loop.mailbox.end_handler(size)
            if self._backlog:
                self._take_backlog(self._backlog)
            loop.release_senders()
            if loop.draining:
                loop.exit("shutdown")  # the loop checks again whether it may stop

    async def _run(self, handler: Handler, record: list[Any], caller: Caller) -> None:
        """Run the handler and send its answer."""
        loop, origin = self._loop, caller.origin
        if abandoned(record, origin):
            loop.count_abandoned(origin)
            return
        try:
            with loop.runtime.inbound_calls.cancellable(record) as scope, scope:
                value = await self._observed(handler, record, origin)
                if handler.is_call and value is not LATER and not caller.answered:
                    try:
                        loop.runtime.inbound_calls.reply(origin, record, value)
                    except (EncodeError, MessageTooLarge) as error:
                        loop.log_unsent(origin, record, error)
        except BaseException as error:  # the crash barrier
            crash, rest = split_crash(error)
            if crash is not None:
                if rest is None and handler.is_call and _answers(crash, record):
                    loop.runtime.inbound_calls.fail(origin, record, crash)
                else:
                    self._crashed(crash, record, origin)
            if rest is not None:
                log_node_ended(loop, record, rest)
                if rest is error:
                    raise
                # The handler crashed while it was cancelled with its actor.
                raise rest from None
        origin.flush()

    async def _observed(self, handler: Handler, record: list[Any], origin: Any) -> Any:
        """Return the handler's value, with the node's middleware around it."""
        loop, chain = self._loop, self._loop.runtime.middleware
        if not chain.is_active or chain.passes_for(loop) is None:
            return await self._value_of(handler, record)
        around = chain.around_handler(loop, record, origin)
        try:
            with around:
                return await self._value_of(handler, record)
        except Rejected as error:
            if around.has_begun or handler.is_call:
                raise
            loop.drop_cast(handler.event, origin.name, error, "rejected")

    async def _value_of(self, handler: Handler, record: list[Any]) -> Any:
        server = self._loop.server
        if handler.is_stream:
            return await record[SERVER_END].run(handler, server)
        return await handler.run(server, record[m.ARGS], record[m.KWARGS] or {})

    def _crashed(self, error: BaseException, record: list[Any], origin: Any) -> None:
        """Stop the actor because a handler crashed."""
        loop = self._loop
        if self.nursery.cancel_scope.cancel_called:  # the actor stops already
            loop.log_crash(error, record[m.EVENT])
        elif not loop.survives(error, record, origin):
            loop.exit(loop.report_crash(error, record, origin))


def _answers(error: BaseException, record: list[Any]) -> bool:
    """Return whether an error is an answer to the caller, and not a crash.

    Errors that a stream raises itself are answers, too: if its other end sends too
    much, or nothing for too long, the actor is not at fault.
    """
    if record[m.KIND] == m.OPEN and record[SERVER_END].owns(error):
        return True
    return is_an_answer(error)
