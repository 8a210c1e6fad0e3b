"""`Home`: the asyncio loop that shares its thread with a node."""

from __future__ import annotations

from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.aio.client import AioClient
from clusterkit.aio.near import NearBridge, NearReferences, in_actor
from clusterkit.aio.node import AioNode
from clusterkit.bridge.copies import Copier
from clusterkit.bridge.thread import NodeThread
from clusterkit.client.client import ClusterClient
from clusterkit.node.messaging import check_event
from clusterkit.trio_internals import DONE

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    from clusterkit.runtime.runtime import Runtime


class Home:
    """The loop of a node or client that runs in the same thread; `attach` makes it.

    Attributes:
        loop: The loop.
        bridge: Leads from its tasks to the node.
        acts_for: For each asyncio task that runs a handler, the trio task that waits
            for it. What the first asks of the node counts as asked by the second.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, host: NodeThread) -> None:
        self.loop = loop
        self.acts_for: dict[asyncio.Task[Any], trio.lowlevel.Task] = {}
        self.bridge = NearBridge(host, self.acts_for)

    def __repr__(self) -> str:
        return f"<Home {self.loop!r}>"

    def enter_actor(self) -> None:
        """Mark the current context as an actor's, whose local messages are not copied."""
        in_actor.set(self.bridge.thread.runtime)

    @cached_property
    def front(self) -> Any:
        """The `AioNode` or `AioClient`."""
        is_client = isinstance(self.bridge.node, ClusterClient)
        front: Any = (AioClient if is_client else AioNode)(self.bridge)
        front.cast_nowait = partial(self._cast_nowait, front.cast_nowait)
        return front

    def _cast_nowait(
        self,
        posted: Callable[..., Any],
        target: str,
        event: str,
        /,
        *args: Any,
        **kwargs: Any,
    ) -> Any:
        """Send before the `await`, which a plain `def` handler cannot write."""
        if not self.bridge.guard.is_here:
            return posted(target, event, *args, **kwargs)
        check_event(event)
        self.bridge.cast_nowait(target, event, args, kwargs)
        return DONE


def attach(
    runtime: Runtime, loop: asyncio.AbstractEventLoop, host: NodeThread | trio.Nursery
) -> Home:
    """Make a loop of this thread the node's, so that references work in its tasks.

    Call this in a trio task, at any time after the node object exists. While callbacks
    of the loop run, trio must have no current task.

    Args:
        runtime: The node's or client's.
        loop: The loop.
        host: Takes the requests. Or a nursery for their tasks, which its owner cancels
            after the node's end.
    """
    if isinstance(host, trio.Nursery):
        host = _InNursery(runtime, host)
    host.runtime, host.copier, host.loop = runtime, Copier(runtime), loop
    if hasattr(runtime, "node"):
        host.node = runtime.node
    home = runtime.home = Home(loop, host)
    runtime.thread = home.bridge.guard
    runtime.foreign = NearReferences(home.bridge)
    return home


def home_of(runtime: Runtime) -> Home | None:
    """Return the home of a node; None if no asyncio loop shares its thread."""
    if runtime.home is None and runtime.make_home is not None:
        runtime.make_home()
    home: Home | None = runtime.home
    return home


class _InNursery(NodeThread):
    """Takes the requests for a node that somebody else runs."""

    def __init__(self, runtime: Runtime, nursery: trio.Nursery) -> None:
        super().__init__(NotImplemented, runtime.config)
        self._nursery = nursery
        self._token = trio.lowlevel.current_trio_token()
        nursery.start_soon(self._until_cancelled)

    async def _until_cancelled(self) -> None:
        try:
            await trio.sleep_forever()
        finally:
            self._stop_taking()
