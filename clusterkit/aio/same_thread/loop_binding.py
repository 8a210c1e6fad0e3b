"""`LoopBinding`: ties a node to the asyncio loop that runs in the same thread.

A node needs a binding to run actors on asyncio. The loop is the program's own
(`guest`), one that trio drives (`inner_loop`), or that of a simulation.
"""

from __future__ import annotations

import asyncio
import sys
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, TypeVar

import trio

from clusterkit.actors.grant import job_futures
from clusterkit.aio.client import AioClient
from clusterkit.aio.node import AioNode
from clusterkit.aio.same_thread.bridge import (
    SameThreadBridge,
    SameThreadReferences,
    in_actor,
)
from clusterkit.bridge.copies import Copier
from clusterkit.bridge.requests import RunAsync
from clusterkit.bridge.thread import NodeThread
from clusterkit.client.client import ClusterClient
from clusterkit.node.messaging import check_event
from clusterkit.trio_internals import DONE

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine
    from weakref import WeakSet

    from clusterkit.actors.server import GenServer
    from clusterkit.runtime.runtime import Runtime

R = TypeVar("R")


class LoopBinding:
    """Ties a node or client to an asyncio loop of its thread; `bind_loop` creates it.

    Attributes:
        loop: The asyncio loop.
        bridge: Passes requests from the loop's tasks to the node.
        handler_tasks: Maps each asyncio task that runs a handler to the trio task that
            waits for it. The node attributes the asyncio task's requests to that trio
            task.
        watches_executors: Whether a step has wrapped the loop; see `executor_work`.
        watches_timers: Whether a durable task has wrapped it; see `tasks`.
        watches_tasks: Whether an entity with a typed state has wrapped it; see `begun_tasks`.
        begun_tasks: The tasks that each such entity has begun, by the `id` of its instance.
        in_plain_method: The actor whose plain method is running, if any.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, thread: NodeThread) -> None:
        self.loop = loop
        self.watches_executors = self.watches_timers = self.watches_tasks = False
        self.begun_tasks: dict[int, WeakSet[asyncio.Task[Any]]] = {}
        self.in_plain_method: GenServer | None = None
        self.handler_tasks: dict[asyncio.Task[Any], trio.lowlevel.Task] = {}
        self.bridge = SameThreadBridge(thread, self.handler_tasks)

    def __repr__(self) -> str:
        return f"<LoopBinding {self.loop!r}>"

    def enter_actor(self) -> None:
        """Mark the current context as an actor's, whose local messages pass no codec."""
        in_actor.set(self.bridge.thread.runtime)
        if job_futures.get() is not None:
            job_futures.set(None)  # a job that has started it does not wait for it

    async def run_on_trio(
        self, function: Callable[..., Awaitable[R]], /, *args: Any
    ) -> R:
        """Run an async function of the node for an asyncio task, and copy nothing.

        Cancellation:
            Cancels the function, and waits for its end.
        """
        request = RunAsync(partial(function, *args))
        result: R = await self.bridge.execute(request, undo=_ignore)
        return result

    @cached_property
    def facade(self) -> Any:
        """The `AioNode` or `AioClient` through which asyncio code uses the node."""
        is_client = isinstance(self.bridge.node, ClusterClient)
        facade: Any = (AioClient if is_client else AioNode)(self.bridge)
        facade.cast_nowait = partial(self._cast_nowait, facade.cast_nowait)
        return facade

    def _cast_nowait(
        self,
        from_other_thread: Callable[..., Any],
        target: str,
        event: str,
        /,
        *args: Any,
        **kwargs: Any,
    ) -> Any:
        """Send the cast at once, since a plain `def` handler cannot await the result."""
        if not self.bridge.guard.is_here:
            return from_other_thread(target, event, *args, **kwargs)
        check_event(event)
        self.bridge.cast_nowait(target, event, args, kwargs)
        return DONE  # an awaitable that need not be awaited


async def _ignore(_: object) -> None:
    pass


if sys.version_info >= (3, 12):

    def start_task(
        loop: asyncio.AbstractEventLoop, coroutine: Coroutine[Any, Any, R], name: str
    ) -> asyncio.Task[R]:
        """Create a task in the running loop, and run it up to its first wait.

        A loop's task factory has to see every task, and cannot be asked for an eager one.
        """
        if loop.get_task_factory() is None:
            return asyncio.Task(coroutine, loop=loop, name=name, eager_start=True)
        return loop.create_task(coroutine, name=name)

else:

    def start_task(
        loop: asyncio.AbstractEventLoop, coroutine: Coroutine[Any, Any, R], name: str
    ) -> asyncio.Task[R]:
        """Create a task in the running loop. This Python cannot start it eagerly."""
        return loop.create_task(coroutine, name=name)


def bind_loop(
    runtime: Runtime, loop: asyncio.AbstractEventLoop, thread: NodeThread | trio.Nursery
) -> LoopBinding:
    """Bind a node or client to a loop of this thread, whose tasks can then use it.

    Call this in a trio task, at any time after the node object exists. While callbacks
    of the loop run, trio must have no current task.

    `thread` is the `NodeThread` that executes the requests. A node without one passes a
    nursery for the tasks of the requests, and cancels it after the node has ended.
    """
    if isinstance(thread, trio.Nursery):
        thread = _NurseryThread(runtime, thread)
    thread.runtime, thread.copier, thread.loop = runtime, Copier(runtime), loop
    if hasattr(runtime, "node"):
        thread.node = runtime.node
    binding = runtime.binding = LoopBinding(loop, thread)
    # The guard tells the runtime which code runs in its thread, and `foreign` serves
    # the references of code that is no trio task.
    runtime.thread = binding.bridge.guard
    runtime.foreign = SameThreadReferences(binding.bridge)
    runtime.first_casts = None
    return binding


def binding_of(runtime: Runtime) -> LoopBinding | None:
    """Return the loop binding of a node; None if no asyncio loop shares its thread."""
    if runtime.binding is None and runtime.bind_loop is not None:
        runtime.bind_loop()
    binding: LoopBinding | None = runtime.binding
    return binding


class _NurseryThread(NodeThread):
    """Executes requests in a given nursery, for a node that other code has started."""

    def __init__(self, runtime: Runtime, nursery: trio.Nursery) -> None:
        super().__init__(NotImplemented, runtime.config)
        self._nursery = nursery
        self._token = trio.lowlevel.current_trio_token()
        nursery.start_soon(self._until_cancelled)

    async def _until_cancelled(self) -> None:
        try:
            await trio.sleep_forever()
        finally:
            self._stop_taking()  # refuses further requests
