"""Runs plain handlers in the task that brings their messages, without the mailbox."""

from __future__ import annotations

from itertools import compress, islice
from math import inf
from operator import length_hint
from types import CoroutineType
from typing import TYPE_CHECKING, Any, Final

from trio.lowlevel import Task

from clusterkit.actors.callables import COROUTINES, not_awaited
from clusterkit.net.peer import GATHER
from clusterkit.runtime.crash_barrier import is_crash
from clusterkit.runtime.middleware.sampler import NO_PASS
from clusterkit.runtime.process.loop import FAILED, FAST, STRIDE, TURN_SECONDS, Loop
from clusterkit.trio_internals import is_parked
from clusterkit.wire.messages import ARGS, CALL, EVENT, is_burst

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.actors.handlers import Handler
    from clusterkit.wire.messages import Record

AT_ONCE: Final = TURN_SECONDS / 256
"""Seconds that one `take_now` counts at least. When they add up to `TURN_SECONDS`, the next
call takes the mailbox, so that a busy caller on this node lets other tasks run."""


class DirectLoop(Loop):
    """A `Loop` whose plain handlers other tasks may run while it waits for a message."""

    __slots__ = ()

    def take_now(
        self, records: list[Record], first: int, origin: Any, now: float, until: float
    ) -> int:
        """Answer calls in the current task, as far as that is possible; return how many.

        It is if their handlers are plain, and the actor only waits for a message. So the
        order of messages holds, and two switches between tasks are saved. The answers
        to a peer are only queued.

        Args:
            records: Messages that have arrived together.
            first: Index of a call to this actor, which is not open yet.
            origin: Their sender.
            now: The time.
            until: From this time on, no further handler starts.
        """
        runtime, mailbox, task = self.runtime, self.mailbox, self.mailbox.task
        handler = self.server._clusterkit_handlers.get(records[first][2])  # noqa: SLF001
        if (
            handler is None
            or not handler.is_plain
            or not self.awaits_message
            or type(task) is not Task
            or self.draining
            or mailbox.mark <= 0  # `full`, by concurrent handlers
            or mailbox.bytes >= mailbox.byte_mark
        ):
            return 0
        if runtime.spent_at_once >= TURN_SECONDS:
            runtime.spent_at_once = 0.0
            return 0
        calls = records if len(records) == 1 else records[first : first + GATHER]
        try:
            taken = task.context.run(self._answer_now, task, calls, origin, now, until)
        finally:
            self.current = self.current_caller = None
        self.handled += taken
        if taken and self.exit_reason is not None and not self._has_to_finish():
            self.end_run()  # before the caller sends more, which is for the next run
        return taken

    def lose_rest(self) -> None:
        """If a message has just ended this run, lose those that came together with it.

        They would have been in the mailbox by then. In the next run each might cause
        another crash, until the actor is given up.
        """
        if self.ended is not None:
            self.ended += self.mailbox.remove_all()

    def _has_to_finish(self) -> bool:
        """Return whether the loop goes on for concurrent handlers after `exit`."""
        return self.server._has_concurrent and len(self.concurrent_handlers) > 0  # noqa: SLF001

    def _answer_now(
        self,
        task: Task,
        records: list[Record],
        origin: Any,
        now: float,
        until: float,
    ) -> int:
        """Run the plain handlers of the leading calls to this actor; return how many."""
        server, runtime, mailbox = self.server, self.runtime, self.mailbox
        chain, time = runtime.middleware, runtime.now
        passes = chain.passes_for(self) if chain.is_active else None
        open_calls, actor = origin.open_calls, records[0][1]
        taken, began = 0, now
        for record in records:
            if record[0] != CALL or record[1] != actor or record[4]:
                break
            handler = server._clusterkit_handlers.get(record[2])  # noqa: SLF001
            args = record[3]
            if (
                handler is None
                or (n := len(args)) not in handler.plain_calls
                or self.paused
                or not is_parked(task, mailbox)
                or (
                    passes is not None
                    and not next(passes.get(record[2], NO_PASS), False)
                )
                or open_calls.setdefault(record[5], record) is not record
            ):
                break
            self.current = record, origin, 0, inf
            self.current_caller = None
            taken += 1
            try:
                run = handler.function  # `*args` doubles the time of a call
                value = run(server, args[0]) if n == 1 else run(server, *args)
                if type(value) is CoroutineType:
                    raise not_awaited(handler.event, value)  # noqa: TRY301
                self._reply(value, record, origin)
            except BaseException as error:  # noqa: BLE001 - the crash barrier
                self._fail_now(error, record, origin)
            if (now := time()) >= until:
                break
        spent = now - began
        runtime.spent_at_once += spent if spent > AT_ONCE else AT_ONCE  # noqa: FURB136
        return taken

    def handle_burst(self, records: list[Record], origin: Any, size: int) -> bool:
        """Handle casts in the current task, if `take_now` would do so for calls.

        If the time is up, or a handler changes what the actor has to do next, the rest
        goes to the front of the mailbox.

        Args:
            records: A frame that fits into the mailbox, and begins with a cast to this
                actor.
            origin: Its sender.
            size: Bytes that each record counts in the mailbox.

        Returns:
            Whether the records were taken. They must be alike; see `is_burst`.
        """
        first, task = records[0], self.mailbox.task
        handler = self.server._clusterkit_handlers.get(first[EVENT])  # noqa: SLF001
        if (
            handler is None
            or len(first[ARGS]) not in handler.plain_casts
            or not self.awaits_message
            or type(task) is not Task
            or not is_parked(task, self.mailbox)
            or self.paused
            or self.draining
            or not is_burst(records)
        ):
            return False
        rest = iter(records)
        self.current = first, origin, 0, inf  # the others have the same `caller`
        try:
            task.context.run(self._cast_now, task, handler, first, rest)
        except BaseException as error:  # noqa: BLE001 - the crash barrier
            taken = len(records) - self._put_back(rest, origin, size)
            task.context.run(self._fail_now, error, records[taken - 1], origin)
        else:
            taken = len(records) - self._put_back(rest, origin, size)
        self.current = self.current_caller = None
        self.handled += taken
        if self.exit_reason is not None and not self._has_to_finish():
            self.end_run()
        return True

    def _put_back(self, casts: Iterator[Record], origin: Any, size: int) -> int:
        """Queue casts before what their handler has sent; return how many they are."""
        if items := [(cast, origin, size, inf) for cast in casts]:
            self.mailbox.put_back(items)
        return len(items)

    def _cast_now(
        self, task: Task, handler: Handler, first: Record, rest: Iterator[Record]
    ) -> None:
        """Run a handler for casts like `first`; leave those in `rest` that must wait."""
        server, runtime, mailbox = self.server, self.runtime, self.mailbox
        handlers, run = server._clusterkit_handlers, handler.function  # noqa: SLF001
        event, is_unary = first[EVENT], len(first[ARGS]) == 1
        passes = runtime.middleware.passes_for(self)
        stride, looked = 1, runtime.now()
        while length_hint(rest):
            if runtime.spent_at_once >= TURN_SECONDS:
                runtime.spent_at_once = 0.0
                return
            casts: Iterator[Record] = islice(rest, stride)
            if passes is not None:
                unseen = passes.get(event, NO_PASS)
                if not length_hint(unseen):
                    return
                casts = compress(islice(casts, length_hint(unseen)), unseen)
            for cast in casts:
                value = run(server, cast[3][0]) if is_unary else run(server, *cast[3])
                if value is not None and type(value) in COROUTINES:
                    raise not_awaited(handler.event, value)
                if (
                    task.custom_sleep_data is not mailbox  # `is_parked`, inlined
                    or self.paused
                    or handlers[event] is not handler
                ):
                    return
            spent = (now := runtime.now()) - looked
            runtime.spent_at_once += spent
            stride, looked = min(4 * stride, STRIDE) if spent < FAST else 1, now

    def _fail_now(self, error: BaseException, record: Record, origin: Any) -> None:
        """Handle a plain handler's error. After a crash the actor's task ends this run."""
        if not is_crash(error):
            # The caller must not catch what ends the program.
            self.exit_reason, self.paused = None, False
            self.mailbox.put_internal([FAILED, error, record[EVENT]])
            self.mailbox.queue.rotate()  # before all other messages
            return
        if self.runtime.middleware.passes_for(self) is not None:
            self.runtime.middleware.show_failure(self, record, origin, error)
        if reason := self._fail(error, record, origin):
            self.exit(reason)
