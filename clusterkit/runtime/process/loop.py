"""The message loop of an actor: takes one message at a time and runs its handler.

The loop is the crash barrier. An exception in a handler ends this run of the actor and
nothing else.

`Loop` handles messages. Of its subclasses, `DirectLoop` adds shortcuts for plain
handlers, and `Process` starts, stops and restarts the actor. They are one object, since a
node may have very many actors, and each object takes memory.
"""

from __future__ import annotations

import logging
from contextlib import nullcontext
from math import inf
from types import CoroutineType
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.callables import COROUTINES, not_awaited, result_of
from clusterkit.actors.class_options import setting
from clusterkit.actors.handler_errors import MAX_TEXT
from clusterkit.actors.handlers import LATER, LIFECYCLE, Handler
from clusterkit.actors.server import Caller, GenServer
from clusterkit.actors.typecheck.arguments import misfit_behind
from clusterkit.core.restarts import RestartWindow
from clusterkit.errors import (
    ActorDown,
    CallError,
    EncodeError,
    MessageTooLarge,
    NoSuchHandler,
    RemoteFault,
)
from clusterkit.net.peer import GATHER
from clusterkit.runtime.crash_barrier import is_crash
from clusterkit.runtime.faults import is_an_answer, text_of, traceback_of
from clusterkit.runtime.middleware.sampler import NO_PASS
from clusterkit.runtime.process import crash_log
from clusterkit.runtime.process.mailbox import Item, Mailbox, abandoned
from clusterkit.runtime.start_gate import StartRefused
from clusterkit.runtime.streams.server import serve
from clusterkit.wire import messages as m
from clusterkit.wire.messages import CALL, CAST

if TYPE_CHECKING:
    from clusterkit.events import DropReason
    from clusterkit.runtime.process.concurrent_handlers import ConcurrentHandlers
    from clusterkit.runtime.runtime import Runtime

# Record kinds that never leave the process: [INFO, message], [STOP],
# [FAILED, error, event] and [BETWEEN, function], which runs between two handlers.
INFO: Final = 0
STOP: Final = -1
FAILED: Final = -2
BETWEEN: Final = -3

NOTHING: Final[list[Any]] = []
"""Stands in for the last message while the actor is idle."""

TURN_MESSAGES: Final = 4096
TURN_SECONDS: Final = 0.005
"""A busy actor lets other tasks run after so many messages, or after so many
seconds."""

STRIDE: Final = 32
"""Messages between two looks at the clock while they are fast; after a slow one the
loop looks each time. A look costs a tenth of a fast message."""

FAST: Final = TURN_SECONDS / 16
"""Seconds that the messages between two looks may take to count as fast."""


class Loop:
    """Takes messages from a mailbox and runs the handlers of an actor.

    Args:
        runtime: The node's.
        server: The `GenServer` instance.

    Attributes:
        name: The name that the actor is registered under.
        mailbox: The queued messages.
        awaits_message: Whether the loop waits for the next message.
        paused: Whether messages stay in the mailbox instead of being handled.
        exit_reason: Why the loop ends after the current message; None if it goes on.
        ended: The messages that are lost with this run of the actor, once it ends. Those
            that arrive later are for the next run.
        open_nurseries: Number of nurseries that the actor's task keeps open between two
            messages.
        draining: Whether the actor is stopping and waits for concurrent handlers and
            promised answers. Meanwhile it refuses calls.
        current: The item from the mailbox that is being handled.
        crash: The exception that ended this run of the actor; None if there is none.
        window: The restarts of the actor; None before its first crash.
        concurrent_handlers: The handlers that run beside the loop. Only actors that
            have some set it.
        handled: Number of messages handled.
        dropped: Number of casts dropped.
    """

    __slots__ = (
        "awaits_message",
        "concurrent_handlers",
        "crash",
        "current",
        "current_caller",
        "draining",
        "dropped",
        "ended",
        "exit_reason",
        "handled",
        "mailbox",
        "name",
        "open_nurseries",
        "paused",
        "runtime",
        "server",
        "window",
    )

    concurrent_handlers: ConcurrentHandlers

    def __init__(self, runtime: Runtime, server: GenServer) -> None:
        self.runtime = runtime
        self.server = server
        self.name = ""
        self.mailbox = Mailbox(server.mailbox, runtime.config.mailbox_bytes)
        self.paused = self.awaits_message = False
        self.handled = self.dropped = 0
        self.crash: BaseException | None = None
        self.window: RestartWindow | None = None
        self.current_caller: Caller | None = None
        self.current: Item | None = None
        self.exit_reason: str | None = None
        self.ended: list[Item] | None = None
        self.open_nurseries = 0
        self.draining = False

    def caller(self) -> Caller:
        """Return the caller of the message that the loop is handling.

        Raises:
            RuntimeError: The loop is not handling a call or a cast.
        """
        if self.current_caller is None:
            item = self.current
            if item is None or item[0][m.KIND] not in (m.CALL, m.CAST):
                raise RuntimeError("no call or cast is being handled")
            self.current_caller = Caller(self.runtime, item[1], item[0])
        return self.current_caller

    def concurrent_tasks(self) -> list[tuple[trio.lowlevel.Task, list[Any]]]:
        """Return the tasks of its concurrent handlers, each with its message."""
        handlers = getattr(self, "concurrent_handlers", None)
        return handlers.tasks() if handlers else []

    def exit(self, reason: str = "normal") -> None:
        """End the loop after the current message."""
        self.exit_reason = reason
        self.mailbox.wake()

    async def handle_messages(self) -> str:  # noqa: C901, PLR0912, PLR0915
        """Handle messages until there is a reason to end; return it.

        This is one long function because it runs for every message, and each call of
        another function would cost time.
        """
        server, mailbox, me = self.server, self.mailbox, trio.lowlevel.current_task()
        queue, handlers = mailbox.queue, server._clusterkit_handlers  # noqa: SLF001
        time, chain = self.runtime.now, self.runtime.middleware
        passes = chain.passes_for(self) if chain.is_active else None
        value: Any
        turn, since, stride = 0, 0, 1
        turn_began = looked = time()
        self.open_nurseries = len(me.child_nurseries)
        while self.exit_reason is None:
            if not queue or self.paused:
                self.handled += since
                if mailbox.waited_for:
                    self.release_senders()
                # An idle actor must not keep its last message in memory.
                self.current = self.current_caller = None
                record = args = value = NOTHING
                self.open_nurseries = len(me.child_nurseries)
                self.awaits_message = True
                try:
                    await mailbox.park(me)
                finally:
                    self.awaits_message = False
                queue, handlers = mailbox.queue, server._clusterkit_handlers  # noqa: SLF001
                passes = chain.passes_for(self) if chain.is_active else None
                turn, since, stride = 0, 0, 1
                turn_began = looked = time()
                continue
            self.current = record, origin, size, deadline = queue.popleft()
            mailbox.bytes -= size
            kind = record[0]
            self.current_caller = None
            try:
                if (
                    passes is not None
                    and 0 < kind <= m.CAST
                    and not next(passes.get(record[2], NO_PASS), False)
                ):
                    await self._handle_observed(record, origin, deadline)
                elif kind == CAST:  # the fast paths call no other function
                    args = record[3]
                    handler = handlers.get(record[2])
                    if handler is None or record[4]:
                        await self._cast_slow_path(handler, record, origin)
                    elif (n := len(args)) in handler.plain_casts:
                        run = handler.function  # `*args` doubles the time of a call
                        value = run(server, args[0]) if n == 1 else run(server, *args)
                        if value is not None and type(value) in COROUTINES:
                            raise not_awaited(handler.event, value)  # noqa: TRY301
                    elif len(args) in handler.casts:
                        await handler.function(server, *args)
                    else:
                        await self._cast_slow_path(handler, record, origin)
                elif kind == CALL:
                    args = record[3]
                    handler = handlers.get(record[2])
                    if (
                        handler is None
                        or record[4]
                        or origin.open_calls.get(record[5]) is not record  # `abandoned`
                        or (deadline != inf and time() >= deadline)
                        or self.draining
                    ):
                        await self._call_slow_path(handler, record, origin, deadline)
                    elif len(args) in handler.plain_calls:
                        value = handler.function(server, *args)
                        if type(value) is CoroutineType:
                            raise not_awaited(handler.event, value)  # noqa: TRY301
                        self._reply(value, record, origin)
                    elif len(args) in handler.calls:
                        self._reply(
                            await handler.function(server, *args), record, origin
                        )
                    else:
                        await self._call_slow_path(handler, record, origin, deadline)
                else:
                    since -= kind == BETWEEN  # it does not count as a message
                    await self._handle_other(record, origin)
            except BaseException as error:  # the crash barrier
                if not is_crash(error):
                    crash_log.log_node_ended(self, record, error)
                    raise
                if passes is not None and 0 < kind <= m.CAST:
                    chain.show_failure(self, record, origin, error)
                self.exit_reason = self._fail(error, record, origin)
            since += 1
            if mailbox.waited_for and 2 * len(queue) <= mailbox.mark:
                self.release_senders()
            if since >= stride and queue:
                self.handled += since
                turn, since, now = turn + since, 0, time()
                stride = min(4 * stride, STRIDE) if now - looked < FAST else 1
                self.open_nurseries = len(me.child_nurseries)
                # Time stands still during a turn of a simulation: there only the
                # number of messages ends it.
                if turn >= TURN_MESSAGES or now >= turn_began + TURN_SECONDS:
                    if self.exit_reason is not None:
                        break  # what arrives from now on is for the next run
                    await trio.lowlevel.checkpoint()
                    passes = chain.passes_for(self) if chain.is_active else None
                    turn, stride, turn_began = 0, 1, (now := time())
                looked = now
        self.handled += since
        return self.exit_reason

    async def _handle_observed(
        self, record: list[Any], origin: Any, deadline: float
    ) -> None:
        """Handle a call or cast with the node's middleware around it."""
        chain, is_call = self.runtime.middleware, record[m.KIND] == m.CALL
        if is_call and not self._is_wanted(record, origin, deadline):
            return
        handler = self.server._clusterkit_handlers.get(record[m.EVENT])  # noqa: SLF001
        run = self._run_call if is_call else self._cast_slow_path
        is_serial = handler is None or not handler.concurrent  # else its task shows it
        around = chain.around_handler(self, record, origin) if is_serial else None
        try:
            value: Any = LATER  # if its caller gives up, there is nothing to answer
            if around is not None and handler is not None and handler.cancellable:
                calls = self.runtime.inbound_calls
                with calls.cancellable(record) as scope, scope, around:
                    value = await run(handler, record, origin)
            else:
                with around or nullcontext():
                    value = await run(handler, record, origin)
            if is_call:
                self._reply(value, record, origin)
        except BaseException as error:  # the crash barrier
            if not is_crash(error):
                raise
            if is_call or around is None or around.has_begun:
                self.exit_reason = self._fail(error, record, origin)
            else:
                self.drop_cast(record[m.EVENT], origin.name, error, "rejected")
        else:
            # A cancellation could not be shown afterwards, as other failures are.
            if around and handler and not (chain.sees_all or handler.cancellable):
                chain.sampler.seen(around.message)

    async def _handle_other(self, record: list[Any], origin: Any) -> None:
        """Handle a request to open a stream, or an internal message."""
        if record[0] == m.OPEN:
            serve(self, record, origin)
            self.promise(record, origin)
            return
        self.mailbox.mark -= 1  # see `put_internal`
        if record[0] == FAILED:
            raise record[1]
        if record[0] == STOP:
            self.exit_reason = "shutdown"
        elif record[0] == BETWEEN:
            record[1]()
        else:
            await result_of(self.server.handle_info(record[1]))

    def _reply(self, value: Any, record: list[Any], origin: Any) -> None:
        """Answer a call with the value that its handler returned."""
        if value is LATER:
            self.promise(record, origin)
            return
        if self.current_caller is not None and self._replied_early(value):
            return
        try:
            self.runtime.inbound_calls.reply(origin, record, value)
        except (EncodeError, MessageTooLarge) as error:
            self.log_unsent(origin, record, error)
        if not self.awaits_message:  # otherwise the caller of `take_now` sends it
            self._send(origin)

    def promise(self, record: list[Any], origin: Any) -> None:
        """Note a call or stream that is answered after its turn; a hook for entities."""

    def _send(self, origin: Any) -> None:
        """Send queued answers soon; at once if no other is about to follow."""
        waiting = len(origin.outbox.queue)
        if waiting >= GATHER or not self.mailbox.queue:
            origin.flush()
        elif waiting <= 1:
            origin.wake()  # more answers follow, but the next may take long

    def _fail(self, error: BaseException, record: list[Any], origin: Any) -> str | None:
        """Answer with an error that is meant for the caller, or report a crash.

        Returns:
            Why the loop ends; None if it goes on.
        """
        if record[m.KIND] == m.CALL and is_an_answer(error):
            self.runtime.inbound_calls.fail(origin, record, error)
            self._send(origin)
        elif not self.survives(error, record, origin):
            return self.report_crash(error, record, origin)
        return self.exit_reason

    def survives(self, error: BaseException, record: list[Any], origin: Any) -> bool:
        """Return whether the actor survives a handler's error; if so, report it."""
        if isinstance(error, StartRefused) and record[m.KIND] not in m.ASKS:
            # As if the handler had not tried: other actors may still need this one.
            crash_log.log_not_started(self.name)
            return True
        return False

    def decline(self, record: list[Any], origin: Any) -> None:
        """Refuse a call while the actor stops; count it if its caller has given up."""
        if abandoned(record, origin):
            self.count_abandoned(origin)
        else:
            self.runtime.inbound_calls.fail(origin, record, self._stopping())
            origin.flush()
        if self.draining and not self.mailbox.queue:
            self.exit_reason = "shutdown"  # check again whether the actor may stop

    def _stopping(self) -> CallError:
        """Return the error for a call that is refused while the actor stops."""
        return ActorDown("the actor is stopping")

    def log_unsent(self, origin: Any, record: list[Any], error: Exception) -> None:
        """Log an answer that could not be sent; its caller has received the error.

        This is not a crash: the answer may only be too large for this caller, and the
        state of the actor is sound.
        """
        crash_log.log_unsent(self, record, origin.name, error)

    def count_abandoned(self, origin: Any, n: int = 1) -> None:
        """Count calls that are dropped because their callers have given up."""
        peer = "" if origin is None else origin.name
        self.runtime.drop_counts.drop("abandoned", peer=peer, actor=self.name, n=n)

    def _replied_early(self, value: Any) -> bool:
        """Return whether the handler has already answered with `caller.reply`."""
        if self.current_caller is None or not self.current_caller.answered:
            return False
        if value is not None:
            raise RuntimeError("the handler replied and returned a value too")
        return True

    async def _call_slow_path(
        self, handler: Handler | None, record: list[Any], origin: Any, deadline: float
    ) -> None:
        """Handle a call that does not fit the fast path in `handle_messages`."""
        if not self._is_wanted(record, origin, deadline):
            return
        if handler is None or handler.concurrent or not handler.cancellable:
            value = await self._run_call(handler, record, origin)
        else:
            value = LATER  # if its caller gives up, there is nothing to answer
            with self.runtime.inbound_calls.cancellable(record) as scope, scope:
                value = await self._run_call(handler, record, origin)
        self._reply(value, record, origin)

    def _is_wanted(self, record: list[Any], origin: Any, deadline: float) -> bool:
        """Return whether a call shall run; otherwise refuse or drop it."""
        if self.draining or abandoned(record, origin):
            self.decline(record, origin)
        elif deadline != inf and self.runtime.now() >= deadline:
            self.runtime.inbound_calls.expire(origin, record)
            self.runtime.drop_counts.drop("expired", peer=origin.name, actor=self.name)
        else:
            return True
        return False

    async def _run_call(
        self, handler: Handler | None, record: list[Any], origin: Any
    ) -> Any:
        """Run the handler of such a call; return its value."""
        event, args, kwargs = record[m.EVENT], record[m.ARGS], record[m.KWARGS] or {}
        if handler is None:
            if event.startswith("_") or event in LIFECYCLE:
                raise NoSuchHandler(
                    f"{event[:MAX_TEXT]!r} is the actor's own: such names cannot be "
                    "reached from outside"
                )
            return await result_of(self.server.handle_call(event, args, kwargs))
        if handler.mark != "call":
            raise NoSuchHandler(f"{event!r} is a {handler.mark}, not a call")
        handler.check(args, kwargs)
        if handler.concurrent:
            self.concurrent_handlers.begin(handler, record, origin)
            return LATER
        return await handler.run(self.server, args, kwargs)

    async def _cast_slow_path(
        self, handler: Handler | None, record: list[Any], origin: Any
    ) -> None:
        """Handle a cast that does not fit the fast path in `handle_messages`."""
        event, args, kwargs = record[m.EVENT], record[m.ARGS], record[m.KWARGS] or {}
        if handler is None and not event.startswith("_") and event not in LIFECYCLE:
            await result_of(self.server.handle_cast(event, [*args], kwargs))
            return
        try:
            if handler is None:
                raise NoSuchHandler(f"no @cast handler {event!r}")
            if handler.is_call:
                raise NoSuchHandler(f"{event!r} is a {handler.mark}, not a cast")
            handler.check(args, kwargs)
        except CallError as error:
            self.drop_cast(event, origin.name, error)
            return
        if handler.concurrent:
            self.concurrent_handlers.begin(handler, record, origin)
        else:
            await handler.run(self.server, args, kwargs)

    def report_crash(
        self, error: BaseException, record: list[Any] | None, origin: Any = None
    ) -> str:
        """Log a crash and answer the caller with it; return the name of the exception.

        Args:
            error: What the handler raised.
            record: The message that it was handling; None for `init`.
            origin: The sender of the message.
        """
        self.crash = error
        misfit = misfit_behind(error, self.server, record) if record else None
        if misfit and origin is not self.runtime.here:
            # Another node or a tool has caused it, so it is not the actor's fault.
            self.past_restarts().excused = error
        hint = misfit or crash_log.hint_for(error)
        text = f"{text_of(error)} ({hint})" if hint else text_of(error)
        event = record[m.EVENT] if record and len(record) > 2 else None
        self.log_crash(error, event, hint, crash_log.handler_of(record))
        if record is not None:
            self.end_run()  # before the caller learns of the crash and sends more
        if record is not None and record[m.KIND] in m.ASKS:
            self.runtime.inbound_calls.fail(
                origin, record, RemoteFault(type(error).__name__, text)
            )
            origin.flush()
        return type(error).__name__

    def past_restarts(self) -> RestartWindow:
        """Return the restarts of the actor."""
        if self.window is None:
            self.window = RestartWindow(*setting(self.server, "intensity"))
        return self.window

    def end_run(self) -> None:
        """Set the queued messages apart, since this run of the actor ends.

        They are lost with it. What arrives from now on is for the next run.
        """
        if self.ended is None:
            self.ended = self.mailbox.remove_all()

    def log_crash(
        self,
        error: BaseException,
        event: str | None,
        hint: str | None = None,
        handler: str | None = None,
    ) -> None:
        """Log a crash with its traceback, and remember it for the overview."""
        crash_log.log_crash(self, event, error, hint, handler)
        self.runtime.crashes.add(self, event, error, traceback_of(error))

    def drop_cast(
        self, event: str, peer: str, error: object, reason: DropReason = "no_handler"
    ) -> None:
        """Count and log a cast that no handler takes, or that middleware refuses."""
        self.dropped += 1
        self.runtime.drop_counts.drop(reason, peer=peer, actor=self.name)
        # An error in the program: its sender believes that the cast arrives.
        self.runtime.dropped_casts.log(
            self.name, event, peer, error, level=logging.ERROR
        )

    def release_senders(self) -> None:
        """Let waiting senders continue if the mailbox is down to half its mark."""
        if self.mailbox.waited_for and self.mailbox.half_empty:
            for peer in self.mailbox.release():
                self.runtime.post_control(peer, [m.UNCHOKE, self.name])
