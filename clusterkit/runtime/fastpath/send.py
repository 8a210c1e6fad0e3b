"""Queues a cast without a coroutine, if nothing about it is unusual.

That holds for nearly all casts. `Outbound` sends the others, and raises all errors.
"""

from __future__ import annotations

from itertools import cycle
from math import inf
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import ClusterError
from clusterkit.trio_internals import DONE, RUNNING, Run, give_way
from clusterkit.wire.bulk import MAX_WHOLE
from clusterkit.wire.burst import BurstWriter
from clusterkit.wire.messages import CAST

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence

    from clusterkit.actors.ref import ActorRef
    from clusterkit.runtime.local_peer import LocalPeer
    from clusterkit.runtime.runtime import Runtime

YIELD_EVERY: Final = 256
"""Casts after which their sender lets other tasks run. Yielding after each cast costs
seven eighths of the throughput; never yielding lets one actor block the node."""

MIN_BURST: Final = 8
"""Queued casts after which the next one may begin a burst."""

SMALL_CAST: Final = 1024
"""Average size in bytes up to which casts gain by a burst."""


class OpenBurst:
    """What a reference needs to add casts to a burst by itself.

    It need not look at the link: whatever forbids a cast there closes the writer.

    Args:
        writer: Takes the arguments.
        handler: The handler of the burst.
        run: The node's.
        may_go_on: See `QuickCasts`.
    """

    __slots__ = ("handler", "may_go_on", "run", "writer")

    def __init__(
        self, writer: BurstWriter, handler: object, run: Run, may_go_on: Iterator[bool]
    ) -> None:
        self.writer = writer
        self.handler = handler
        self.run = run
        self.may_go_on = may_go_on


class QuickCasts:
    """Sends the casts that need not wait.

    Args:
        runtime: The node's.
        here: What actors of this node get as the origin of these casts.
        send_later: Sends a cast that has turned out to be large or invalid. It gets the
            arguments of `cast`, and the encoded record if there is one.

    Attributes:
        may_go_on: Yields for each cast whether its sender may keep the processor.
    """

    def __init__(
        self,
        runtime: Runtime,
        here: LocalPeer,
        send_later: Callable[..., Coroutine[Any, Any, None]],
    ) -> None:
        self.may_go_on = cycle([True] * (YIELD_EVERY - 1) + [False])
        self._runtime = runtime
        self._here = here
        self._send_later = send_later
        self._run = runtime.thread.run
        self._name = runtime.name
        self._actors = {} if runtime.copies else runtime.registry.table

    def __repr__(self) -> str:
        return f"<QuickCasts of {self._name}>"

    def cast(  # noqa: C901, PLR0911, PLR0912 - not split up, as every cast passes through
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        ref: ActorRef[Any] | None = None,
        handler: object = None,
    ) -> Coroutine[Any, Any, None] | None:
        """Try to cast to an actor, from any thread; see `ActorRef.cast`.

        If the cast begins a burst, `ref` learns of it, for further casts to `handler`.

        Returns:
            What the sender has to await; None if nothing was done.
        """
        try:  # `ready_task`, inlined like `full`, `put`, `has_fast_path` and `append`
            task = RUNNING.task
            if (
                task._runner is not self._run.runner  # noqa: SLF001
                or task._cancel_status.effectively_cancelled  # noqa: SLF001
            ):
                return None
        except AttributeError:
            return None
        if node == self._name:
            process = self._actors.get(actor)
            if process is None:
                return None
            mailbox = process.mailbox
            if len(mailbox.queue) >= mailbox.mark or mailbox.bytes >= mailbox.byte_mark:
                return None
            if mailbox.task is not None:
                mailbox.wake()
            record = [CAST, actor, event, args, kwargs or None]  # a tuple will do
            mailbox.queue.append((record, self._here, 0, inf))
            return DONE if next(self.may_go_on) else give_way()
        kernel = self._runtime.kernel
        link = kernel.peers.get(node)
        if link is None:
            return None
        outbox = link.outbox
        if outbox.burst is not None:
            if not kwargs and outbox.burst.offer(actor, event, args):
                return DONE if next(self.may_go_on) else give_way()
            outbox.end_burst()
        if (
            (waiting := len(outbox.queue)) >= link.fast_path_messages
            or outbox.bytes >= link.fast_path_bytes
            or link.choked
            or outbox.bulk is not None
            or kernel.ended
        ):
            return None
        try:
            data = kernel.codec.encode(
                [CAST, actor, event, [*args], kwargs or None], link.max_message
            )
        except ClusterError:  # the `await` has to raise it
            return self._send_later(node, actor, event, args, kwargs)
        size = len(data)
        if size > MAX_WHOLE:
            return self._send_later(node, actor, event, args, kwargs, data)
        outbox.queue.append((data, CAST, actor))
        outbox.bytes += size
        if not waiting:  # otherwise the writer is awake, or will be
            link.wake()
        elif waiting == MIN_BURST and outbox.bytes <= MIN_BURST * SMALL_CAST:
            burst = BurstWriter(kernel.codec, actor, event, len(args))
            if link.begin_burst(burst) and ref is not None:
                ref._burst = OpenBurst(burst, handler, self._run, self.may_go_on)  # noqa: SLF001
        return DONE if next(self.may_go_on) else give_way()


class NoQuickCasts:
    """Takes the place of `QuickCasts` where something has to see every cast."""

    def cast(self, *_: object) -> None:
        """Do nothing."""
