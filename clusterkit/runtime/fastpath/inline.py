"""Runs plain handlers in the task that brings their calls, without the mailbox."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any, Final

from trio.lowlevel import Task

from clusterkit.net.peer import GATHER
from clusterkit.runtime.crash_barrier import is_crash
from clusterkit.runtime.middleware.sampler import NO_PASS
from clusterkit.runtime.process.dispatch import complete
from clusterkit.runtime.process.loop import FAILED, TURN_SECONDS, Loop
from clusterkit.trio_internals import is_parked
from clusterkit.wire.messages import CALL, EVENT

if TYPE_CHECKING:
    from clusterkit.actors.handlers import Handler
    from clusterkit.wire.messages import Record

AT_ONCE: Final = TURN_SECONDS / 256
"""Seconds that one `take_now` counts at least. When they add up to `TURN_SECONDS`, the next
call takes the mailbox, so that a busy caller on this node lets other tasks run."""


def take_now(
    loop: Loop, records: list[Record], first: int, origin: Any, now: float, until: float
) -> int:
    """Answer calls in the current task, as far as that is possible; return how many.

    It is if their handlers are plain, and the actor only waits for a message. So the order
    of messages holds, and two switches between tasks are saved. The answers to a peer are
    only queued. Without it a call within a node takes 2.6 times the instructions.

    Args:
        loop: The actor.
        records: Messages that have arrived together.
        first: Index of a call to this actor, which is not open yet.
        origin: Their sender.
        now: The time.
        until: From this time on, no further handler starts.
    """
    runtime, mailbox, task = loop.runtime, loop.mailbox, loop.mailbox.task
    handler = loop.server._clusterkit_handlers.get(records[first][2])  # noqa: SLF001
    if (
        handler is None
        or not handler.is_plain
        or not loop.awaits_message
        or type(task) is not Task
        or loop.draining
        or mailbox.mark <= 0  # `full`, by concurrent handlers
        or mailbox.bytes >= mailbox.byte_mark
    ):
        return 0
    if runtime.spent_at_once >= TURN_SECONDS:
        runtime.spent_at_once = 0.0
        return 0
    calls = records if len(records) == 1 else records[first : first + GATHER]
    try:
        taken = task.context.run(_run_calls, loop, task, calls, origin, now, until)
    finally:
        loop.current = loop.current_caller = None
    loop.handled += taken
    if taken and loop.exit_reason is not None and not loop.has_concurrent_turns():
        loop.end_run()  # before the caller sends more, which is for the next run
    return taken


def _run_calls(
    loop: Loop, task: Task, records: list[Record], origin: Any, now: float, until: float
) -> int:
    """Run the plain handlers of the leading calls to an actor; return how many."""
    server, runtime, mailbox = loop.server, loop.runtime, loop.mailbox
    chain, time = runtime.middleware, runtime.now
    passes = chain.passes_for(loop) if chain.is_active else None
    open_calls, actor = origin.open_calls, records[0][1]
    taken, began = 0, now
    for record in records:
        if record[0] != CALL or record[1] != actor or record[4]:
            break
        handler = server._clusterkit_handlers.get(record[2])  # noqa: SLF001
        args = record[3]
        if (
            handler is None
            or not handler.is_plain
            or (n := len(args)) not in handler.calls
            or loop.paused
            or not is_parked(task, mailbox)
            or (passes is not None and not next(passes.get(record[2], NO_PASS), False))
            or open_calls.setdefault(record[5], record) is not record
        ):
            break
        loop.current = record, origin, 0, inf
        loop.current_caller = None
        taken += 1
        try:
            run = handler.function  # `*args` doubles the time of a call
            value = run(server, args[0]) if n == 1 else run(server, *args)
            complete(loop, handler, record, origin, value)
        except BaseException as error:  # noqa: BLE001 - the crash barrier
            _fail(loop, handler, record, origin, error)
        if (now := time()) >= until:
            break
    spent = now - began
    runtime.spent_at_once += spent if spent > AT_ONCE else AT_ONCE  # noqa: FURB136
    return taken


def _fail(
    loop: Loop, handler: Handler, record: Record, origin: Any, error: BaseException
) -> None:
    """Pass an error to `complete`; to the actor's own task if it ends the program."""
    if is_crash(error):
        complete(loop, handler, record, origin, None, error)
        return
    # The current task must not get it, since its code may catch it.
    loop.exit_reason, loop.paused = None, False
    loop.mailbox.put_internal([FAILED, error, record[EVENT]])
    loop.mailbox.queue.rotate()  # before all other messages


def lose_rest(loop: Loop) -> None:
    """If a message has just ended this run, lose those that came together with it.

    They would have been in the mailbox by then. In the next run each might cause another
    crash, until the actor is given up.
    """
    if loop.ended is not None:
        loop.ended += loop.mailbox.remove_all()
