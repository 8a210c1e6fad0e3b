"""Shortcuts that queue a usual call or cast without an envelope.

Each hands whatever is unusual to `Outbound`, which raises all errors. None is taken
where middleware or a tap has to see what a node sends.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any, Final

from clusterkit import shortcuts
from clusterkit.errors import ClusterError
from clusterkit.names import OWNER
from clusterkit.runtime.fastpath.inline import take_now
from clusterkit.trio_internals import DONE, RUNNING, give_way, park
from clusterkit.wire.bulk import MAX_WHOLE
from clusterkit.wire.burst import BurstWriter
from clusterkit.wire.messages import CALL, CAST, MAX_BUDGET, budget_ms

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from clusterkit.net.link import Link
    from clusterkit.runtime.runtime import Runtime

MIN_BURST: Final = 8
"""Queued casts after which the next one may begin a burst."""

SMALL_CAST: Final = 1024
"""Average size in bytes up to which casts gain by a burst."""


class QuickSender:
    """Sends the messages that need not wait. Its verbs are those of `Outbound`.

    Args:
        runtime: The node's, with its kernel.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._outbound = runtime.outbound
        self._kernel = runtime.kernel
        self._calls = runtime.calls
        self._here = runtime.here
        self._name = runtime.name
        self._run = runtime.thread.run
        self._now = runtime.now
        self._known_node = runtime.resolver.known_node
        self._actors = {} if runtime.copies else runtime.registry.table
        self._may_go_on = runtime.outbound.may_go_on
        self._timeout = runtime.config.call_timeout
        self._budget = budget_ms(self._timeout)
        self._bursts = shortcuts.is_on("burst")
        self._takes_now = shortcuts.is_on("take_now")

    def __repr__(self) -> str:
        return f"<QuickSender of {self._name}>"

    async def call(  # noqa: C901 - not split up, as every call passes through
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float | None,
    ) -> Any:
        """Call an actor that has room, here or on a connected node.

        GAIN_CALL
        """
        task, calls, pending = self._run.ready_task(), self._calls, None
        to = node if node and node != OWNER else self._known_node(node, actor)
        seconds = self._timeout if timeout is None else timeout
        if task is None or to is None or not (timeout is None or _is_usual(timeout)):
            pass
        elif to == self._name:
            process = self._actors.get(actor)
            if (
                process is not None
                and (process.awaits_message or not process.waits_for(task))
                and not (mailbox := process.mailbox).full
            ):
                calls.last_id = number = calls.last_id + 1
                record = [CALL, actor, event, [*args], kwargs or None, number, 0]
                here, now = self._here, self._now()
                pending = calls.open(number, here, actor, event, seconds, now)
                here.dependents += 1
                if not (
                    self._takes_now
                    and mailbox.task is not None
                    and take_now(process, [record], 0, here, now, inf)
                ):
                    here.open_calls[number] = record
                    mailbox.put((record, here, 0, inf))
        elif (
            (link := self._kernel.peers.get(to)) is not None
            and link.connection is not None
            and link.has_fast_path
            and not self._kernel.ended
        ):
            calls.last_id = number = calls.last_id + 1
            budget = self._budget if timeout is None else budget_ms(timeout)
            record = [CALL, actor, event, [*args], kwargs or None, number, budget]
            try:
                data = self._kernel.codec.encode(record, link.max_message)
            except ClusterError:
                pass
            else:
                now = self._now()
                pending = calls.open(number, link, actor, event, seconds, now)
                pending.ticket = link.post_call(data, number, actor)
        if pending is None or task is None:
            return await self._outbound.call(node, actor, event, args, kwargs, timeout)
        if pending.id in calls.pending:  # `Calls.wait`, inlined
            pending.task, is_over = task, False
            try:
                await park(task, pending)
                is_over = True
            finally:
                if not is_over:
                    calls.give_up(pending)
                    pending.peer.dependents -= 1
        if pending.error is not None:
            message = node, actor, event, args, kwargs, timeout
            return await self._outbound.call(*message, (pending, now))
        pending.peer.dependents -= 1
        return pending.value

    def cast(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        waits: bool = True,  # noqa: FBT001, FBT002 - quicker than a keyword
    ) -> Any:
        """Queue a cast here and now; return what its sender has to await.

        GAIN_CAST
        """
        data: bytes | None = b""
        try:  # `ready_task`, inlined like `Mailbox.full` and `put`
            task = RUNNING.task
            is_ready = (
                task._runner is self._run.runner  # noqa: SLF001
                and not task._cancel_status.effectively_cancelled  # noqa: SLF001
            )
        except AttributeError:
            is_ready = False
        if not is_ready:
            pass
        elif node == self._name:
            process = self._actors.get(actor)
            if process is not None:
                mailbox = process.mailbox
                if (
                    len(mailbox.queue) < mailbox.mark
                    and mailbox.bytes < mailbox.byte_mark
                ):
                    if mailbox.task is not None:
                        mailbox.wake()
                    record = [
                        CAST,
                        actor,
                        event,
                        args,
                        kwargs or None,
                    ]  # a tuple will do
                    mailbox.queue.append((record, self._here, 0, inf))
                    return DONE if not waits or next(self._may_go_on) else give_way()
        elif (link := self._kernel.peers.get(node)) is not None:
            burst = link.outbox.burst
            if (
                burst is not None and not kwargs and burst.offer(actor, event, args)
            ) or (data := self._cast_there(link, actor, event, args, kwargs)) is None:
                return DONE if not waits or next(self._may_go_on) else give_way()
        elif (known := self._known_node(node, actor)) is not None:
            return self.cast(known, actor, event, args, kwargs, waits)
        general = self._outbound.cast if waits else self._outbound.cast_nowait
        return general(node, actor, event, args, kwargs, data or b"")

    def cast_nowait(
        self, node: str, actor: str, event: str, args: Any, kwargs: Any
    ) -> None:
        """Do as `cast`, but never let the sender wait."""
        self.cast(node, actor, event, args, kwargs, waits=False)

    def _cast_there(
        self,
        link: Link,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> bytes | None:
        """Queue a cast and return None, or return its record as far as it is encoded.

        GAIN_BURST
        """
        kernel, outbox = self._kernel, link.outbox
        if kernel.ended or not link.has_fast_path:
            return b""
        record = [CAST, actor, event, [*args], kwargs or None]
        try:
            data = kernel.codec.encode(record, link.max_message)
        except ClusterError:
            return b""
        if len(data) > MAX_WHOLE:
            return data
        outbox.append(data, CAST, actor)
        before = len(outbox.queue) - 1
        if not before:  # otherwise the writer is awake, or will be
            link.wake()
        elif (
            before == MIN_BURST and self._bursts and outbox.bytes <= before * SMALL_CAST
        ):
            link.begin_burst(BurstWriter(kernel.codec, actor, event, len(args)))
        return None


# As for `Outbound.call`: the name in the warning about a coroutine that is not awaited.
QuickSender.call.__qualname__ = "ActorRef.call"


def _is_usual(timeout: object) -> bool:
    """Return whether a timeout is surely valid."""
    if type(timeout) is float:
        return timeout >= 0
    return type(timeout) is int and 0 <= timeout < MAX_BUDGET
