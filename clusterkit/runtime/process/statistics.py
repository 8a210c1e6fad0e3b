"""`ActorStatistics`: what `node.statistics` and operators see of one actor."""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from clusterkit.frozen import frozen
from clusterkit.runtime.process.waiting_messages import mailbox_length

if TYPE_CHECKING:
    from clusterkit.runtime.process.process import Process


@frozen(kw_only=True)
class ActorStatistics:
    """A snapshot of one actor.

    Attributes:
        name: Its name.
        type: Name of its class.
        state: `running`, `paused`, `restarting`, `stopping`, or `waiting` during a pause
            before it is restarted.
        mailbox: Messages that wait for it, also for a slot of a concurrent handler.
        handled: Messages handled, across restarts. While the actor is busy, the number
            may be up to 31 too low.
        dropped: Casts that had no handler, had wrong arguments, or were lost in a crash
            or at a full mailbox.
        restarts: Number of restarts.
        supervisor: Name of its supervisor; "" if it has none.
        error: Class and text of the last crash after which it was restarted; "" if
            there was none.
        pause: Seconds until it is restarted, 0 without a pause.
    """

    name: str
    type: str
    state: str
    mailbox: int
    handled: int
    dropped: int
    restarts: int
    supervisor: str = ""
    error: str = ""
    pause: float = 0.0


def statistics_of(process: Process) -> ActorStatistics:
    """Return a snapshot of the actor's statistics."""
    window, pause = process.window, 0.0
    if window is not None and process.state == "waiting":
        pause = max(window.due - trio.current_time(), 0.0)
    state: str = "restarting" if process.is_restart_ordered else process.state
    if process.stop_request is not None:
        state = "stopping"
    return ActorStatistics(
        name=process.name,
        type=type(process.server).__name__,
        state="paused" if process.paused and state != "restarting" else state,
        mailbox=mailbox_length(process),
        handled=process.handled,
        dropped=process.dropped,
        restarts=window.restarts if window is not None else 0,
        supervisor=process.supervisor,
        error=window.error if window is not None else "",
        pause=pause,
    )
