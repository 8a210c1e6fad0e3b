"""`HoldBack`: lets a busy entity reach a moment without a task, in which it can move.

A *starter* is a message whose handler has started a task in this instance before. Starters
wait in the mailbox and go to the next host, while other messages overtake them. Those never
wait, since a task may need them. But none may overtake a cast of its own sender, so such a
message ends the try.

The entity tries this once, when the move would otherwise cancel a task. Repeated pauses would
overload a caller that sends one call after the other. If the tasks outlast the try, the
starters run here after all.

The try is a callback that keeps itself at the front of the mailbox. So the waiting messages
still count towards the mailbox's limit, and a crash or a move finds them in their place.
"""

from __future__ import annotations

from itertools import islice
from math import inf
from typing import TYPE_CHECKING, Any, Final

from clusterkit.runtime.process.mailbox import CALLBACK, abandoned
from clusterkit.runtime.process.outer_call import local_caller, outer_of
from clusterkit.runtime.process.overload.shedding import stated
from clusterkit.runtime.process.tasks.actor_tasks import handler_key
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.entities.activation import Activation
    from clusterkit.runtime.process.mailbox import Item
    from clusterkit.runtime.process.tasks.actor_tasks import Tasks

WAIT_SHARE: Final = 0.75
"""Share of `call_timeout`, or of a call's shorter timeout, for which a message waits. The
rest is for the move. A call waits less if the entity's start or its handlers take long."""


class HoldBack:
    """One try to keep an entity from starting tasks. It begins with its creation."""

    def __init__(self, activation: Activation, tasks: Tasks) -> None:
        self._activation, self._tasks = activation, tasks
        self._until = inf
        self._waiting: list[Item] = []  # as they follow the callback in the mailbox
        self._casters: set[str] = set()
        activation.mailbox.put_first([CALLBACK, self._step])

    def __repr__(self) -> str:
        return f"<HoldBack of {self._activation.name} waiting={len(self._waiting)}>"

    def end(self) -> None:
        """Let the messages run."""
        self._until = -inf
        self._activation.mailbox.wake()

    async def _step(self) -> None:
        """Bring the next message that may run to the front, or wait for one."""
        activation, mailbox = self._activation, self._activation.mailbox
        index = self._find_next()
        is_late = activation.runtime.now() >= self._until
        if is_late or mailbox.full or activation.state != "running":
            return
        mailbox.put_first([CALLBACK, self._step])
        if index is None:
            await activation.wait(self._until)
        else:
            mailbox.bring_forward(index + 1)

    def _find_next(self) -> int | None:
        """Return the index of the first message that need not wait."""
        queue, waiting = self._activation.mailbox.queue, self._waiting
        seen = len(waiting)
        if seen and (len(queue) < seen or queue[seen - 1] is not waiting[-1]):
            waiting.clear()  # a message was added in front, or removed
            self._casters.clear()
        for item in islice(queue, len(waiting), None):
            if not self._holds(item):
                return len(waiting)
            waiting.append(item)
        return None

    def _holds(self, item: Item) -> bool:
        """Return whether a message has to wait; if so, limit the try by its timeout."""
        record, origin, _, deadline = item
        runtime = self._activation.runtime
        if abandoned(record, origin):
            return False
        if handler_key(record) not in self._tasks.starters or self._is_awaited(record):
            if origin is not None and origin.name in self._casters:
                self.end()
            return False
        if record[m.KIND] == m.CAST:
            self._casters.add(origin.name)
        elif record[m.KIND] == m.CALL:
            deadline, timeout = stated(self._activation, record, origin, deadline)
            if deadline < inf:
                self._until = min(self._until, deadline - self._rest(timeout))
        longest = runtime.config.call_timeout * WAIT_SHARE
        self._until = min(self._until, runtime.now() + longest)
        return True

    def _rest(self, timeout: float) -> float:
        """Return the seconds that the next call needs after its wait, on the next host."""
        handlers = (len(self._waiting) + 1) * self._tasks.starter_seconds
        return (
            timeout * (1 - WAIT_SHARE) + self._activation.kind.start_seconds + handlers
        )

    def _is_awaited(self, record: list[Any]) -> bool:
        """Return whether a call comes from a task, or from a kind that a task is calling."""
        if record[m.KIND] != m.CALL:
            return False
        runtime, run_of = self._activation.runtime, self._tasks.run_of
        if (outer := outer_of(runtime, record)) is None:
            return run_of(local_caller(runtime, record)) is not None
        return any(
            call.actor.partition("/")[0] == outer[0] and run_of(call.caller)
            for call in runtime.calls.pending.values()
        )
