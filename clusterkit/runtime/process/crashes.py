"""What an error of the application's code does to an actor: it drops a message, or ends the run.

`Loop` has `survives`, `report_crash` and `log_crash` as methods, which subclasses extend.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast as typed

from clusterkit.actors.secrecy import as_logged
from clusterkit.actors.typecheck.arguments import misfit_behind
from clusterkit.errors import Rejected, RemoteFault
from clusterkit.errors.refused_input import limit_of, past_limit
from clusterkit.runtime.crash_barrier import leaves, split_crash
from clusterkit.runtime.faults import traceback_of
from clusterkit.runtime.process import crash_log
from clusterkit.runtime.process.crash_hints import hint_for, with_hint
from clusterkit.runtime.process.crash_log import handler_of
from clusterkit.runtime.process.mailbox import INFO
from clusterkit.runtime.start_gate import StartRefused, StoppedFirst
from clusterkit.runtime.sure_bugs import judged
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.events import DropReason
    from clusterkit.runtime.local_peer import Origin
    from clusterkit.runtime.process.loop import Loop


def survives(
    loop: Loop, error: BaseException, record: list[Any], _origin: Origin | None, /
) -> bool:
    """Return whether the actor survives a handler's error; if so, report it."""
    if isinstance(error, StartRefused) and record[m.KIND] not in m.ASKS:
        # As if the handler had not tried: other actors may still need this one.
        crash_log.log_not_started(loop.name)
        return True
    if record and record[m.KIND] == INFO:
        return _drops_info(loop, error, record)
    return False


def _drops_info(loop: Loop, error: BaseException, record: list[Any]) -> bool:
    """Return whether an error of `handle_info` only drops its message; if so, count it.

    Besides `Rejected`, that is a cast's `StoppedFirst`: a restart for it would run
    `terminate` twice, and could lose the queued casts.
    """
    errors = leaves(error)
    if not all(isinstance(one, (Rejected, StoppedFirst)) for one in errors):
        return False
    is_rejected = isinstance(errors[0], Rejected)
    reason: DropReason = "rejected" if is_rejected else "no_actor"
    loop.drop_cast(handler_of(record), loop.runtime.name, errors[0], reason)
    return True


def report_crash(
    loop: Loop,
    error: BaseException,
    record: list[Any] | None,
    origin: Origin | None = None,
) -> str:
    """Log a crash and answer the caller with it; return the name of the exception.

    Args:
        loop: The actor.
        error: What the handler raised.
        record: The message that it was handling; None for `init`.
        origin: The sender of the message.
    """
    loop.crash = error
    misfit = misfit_behind(error, loop.server, record) if record else None
    if misfit and origin is not loop.runtime.here:
        # Another node or a tool has caused it, so it is not the actor's fault.
        loop.excuse(error)
    hint = misfit or hint_for(error, type(loop.server))
    event = record[m.EVENT] if record and len(record) > 2 else None
    text = with_hint(as_logged(error, type(loop.server), event), hint)
    loop.log_crash(error, event, hint, handler_of(record))
    if record is not None:
        loop.end_run(record)  # before the caller learns of the crash and sends more
    if record is not None and record[m.KIND] in m.ASKS:
        fault = past_limit(RemoteFault(type(error).__name__, text), limit_of(error))
        fault = judged(fault, error, type(loop.server))
        loop.answer_crash(record, typed("Origin", origin), fault)
    return type(error).__name__


def log_crash(
    loop: Loop,
    error: BaseException,
    event: str | None,
    hint: str | None = None,
    handler: str | None = None,
) -> None:
    """Log a crash with its traceback, and remember it for the overview and the restart."""
    crash_log.log_crash(loop, event, error, hint, handler)
    if error is loop.crash:
        loop.note_crash(error, event)
    loop.runtime.crashes.add(loop, event, error, traceback_of(error))


def crash_with(loop: Loop, error: BaseException) -> str:
    """End this run for an error that no handler has raised; return the reason."""
    loop.end_run()
    record, origin = loop.current[:2] if loop.current else (None, None)
    loop.exit_reason = loop.report_crash(error, record, origin)
    return loop.exit_reason


def crash_with_group(loop: Loop, group: BaseExceptionGroup[BaseException]) -> str:
    """Log the crash in an exception group, and raise the rest of the group.

    A handler that crashes while it is cancelled raises both.
    """
    crash, rest = split_crash(group)
    if crash is not None:
        loop.end_run()
        loop.crash = crash
        handler = handler_of(loop.current[0]) if loop.current else None
        loop.log_crash(crash, None, handler=handler)
    if rest is not None:
        raise rest
    return type(crash).__name__
