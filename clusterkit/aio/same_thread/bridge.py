"""`SameThreadBridge`: passes requests from asyncio tasks to a node in their own thread.

No request is queued for another thread: the calling task begins it directly. A call
or cast that need not wait for room in a mailbox or outbox takes a fast path, as on trio
(`runtime.fastpath.send`). The reply to a call resolves a future. A call to a durable entity
of this node has a fast path for its first try (`runtime.fastpath.durable`).

Any other call becomes a `bridge.requests.Call`, as it does from another thread. That class
sends a call and retries it from callbacks, so that no trio task has to wait for the reply.

A `Copier` copies arguments and results, so that the program and an actor share no
objects. A `Pending` is the entry of a call that waits for its reply. An `Envelope` is a
message on its way out. The node `OWNER` stands for whichever node owns an entity's key.
"""

from __future__ import annotations

import asyncio
from contextvars import ContextVar, copy_context
from functools import partial
from itertools import takewhile
from traceback import walk_stack
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, cast

import trio

from clusterkit.actors.call_options import CallOptions, checked_timeout
from clusterkit.actors.turn import current_turn
from clusterkit.aio.awaited_tasks import waiter_of
from clusterkit.aio.bridge import IN_HANDLER, AsyncioReferences, Bridge
from clusterkit.aio.same_thread.calls import AwaitedCall, FirstTry, SlowCall, resolve
from clusterkit.bridge.copies import Copier
from clusterkit.bridge.requests import (
    ENDED,
    BridgeRequest,
    RunAsync,
    RunEagerly,
    RunSync,
    node_and_actor,
    withdrawn,
)
from clusterkit.bridge.thread import STOPPED_LOOP
from clusterkit.errors import ClusterError, ConfigError, NodeDown
from clusterkit.names import OWNER
from clusterkit.runtime.process.handler_code import waiting_task
from clusterkit.runtime.send.durable_call import DurableCall
from clusterkit.runtime.send.resends import REFUSALS
from clusterkit.values.mutable import IMMUTABLE, are_immutable
from clusterkit.wire.bulk import MAX_WHOLE
from clusterkit.wire.messages import CAST

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence

    from clusterkit.aio.callback_queue import CallbackQueue, RequestWaiter
    from clusterkit.aio.same_thread.driver import Driver
    from clusterkit.bridge.requests import Target
    from clusterkit.bridge.thread import NodeThread
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.runtime.send.envelope import Envelope, Wait
    from clusterkit.runtime.send.pending_calls import Pending

NESTED_LOOP: Final = (
    "this handler holds up the node while it runs a nested asyncio loop, so that loop "
    "cannot wait for the node: await the call in an `async def` handler, or run the loop "
    "there after `await asyncio.sleep(0)`"
)

_PASSES: Final = "unrolled_run", "as_trio"
"""The functions within which trio's tasks take their steps."""

in_actor: Final[ContextVar[Runtime | None]] = ContextVar("in_actor", default=None)
"""The node's runtime in a handler on asyncio and the tasks it starts; otherwise None."""


class SameThreadBridge(Bridge):
    """The bridge to a node that shares its thread with an asyncio loop.

    Create it in a trio task. For callers in other threads it behaves like a `Bridge`.
    `handler_tasks` is the mapping of the `LoopBinding`.

    Attributes:
        guard: The `ThreadGuard` that replaces the runtime's, and accepts asyncio tasks.
        driver: What runs trio in the loop, if the node is a guest. `Guest` sets it.
        as_trio: That of an `EpollDriver`, if there is one. `Guest` sets it.
        starting: The trio task whose async method is being started, perhaps eagerly.
    """

    def __init__(
        self, thread: NodeThread, handler_tasks: Mapping[Any, trio.lowlevel.Task]
    ) -> None:
        super().__init__(thread)
        runtime = self._runtime = thread.runtime
        self._handler_tasks = handler_tasks
        self._loop = cast("asyncio.AbstractEventLoop", thread.loop)
        self._senders: dict[trio.lowlevel.Task, trio.lowlevel.Task] = {}
        self._root_task = cast("trio.lowlevel.Task", trio.lowlevel.current_root_task())
        # `shared` makes a guard for a thread that trio shares with an asyncio loop.
        self.guard = runtime.thread.shared(self._sender)
        self._no_copies = _NoCopies(runtime)
        self._has_actors = runtime.resolver is runtime.router  # a client has its own
        self._is_open = True  # whether the node still runs
        self.driver: Driver = cast("Driver", SimpleNamespace(is_awake=False))
        self.as_trio: Callable[..., bool] | None = None
        self._run_woken = runtime.runs.run_woken
        self._must_yield: set[asyncio.Task[Any] | None] = set()
        self.starting: trio.lowlevel.Task | None = None
        self._fast_call = runtime.call_for(self)
        self._durable_sender = runtime.durable_sender()
        thread.nursery.start_soon(self._watch_end)

    async def _watch_end(self) -> None:
        """Fail the pending calls when the node ends, since nothing times them out then."""
        try:
            await trio.sleep_forever()
        finally:
            self._is_open = False
            calls = self._runtime.calls
            for pending in list(calls.pending.values()):
                # Only the calls of asyncio tasks have an `owner`.
                if hasattr(pending, "owner"):
                    calls.fail(pending.id, pending.peer, NodeDown(ENDED))

    @property
    def _is_direct(self) -> bool:
        """Whether the caller is in the node's thread, and the node still runs."""
        return self._is_open and self.guard.is_here

    @property
    def copier(self) -> Copier:
        """The copier for the current task. For an actor of this node, the runtime copies."""
        if in_actor.get() is self._runtime and self.guard.is_here:
            return self._no_copies
        return self._thread.copier

    # The runtime identifies a sender by its trio task, for example to detect deadlocks.

    def _owner(self) -> trio.lowlevel.Task:
        """Return the trio task of the handler that the current asyncio task works for.

        Outside of handlers this is trio's root task, which belongs to no actor.
        """
        if not self._handler_tasks:
            return self._root_task
        task = asyncio.current_task(self._loop)
        owner = self._handler_tasks.get(task)
        if owner is None and in_actor.get() is self._runtime:
            owner = waiter_of(task, self._handler_tasks)
        return owner or self._root_task

    def _sender(self) -> trio.lowlevel.Task:
        """Return the trio task that counts as the current sender; see `ThreadGuard`."""
        if not trio.lowlevel.in_trio_task():
            return self._owner()
        task = ancestor = trio.lowlevel.current_task()
        while self._senders and (nursery := ancestor.parent_nursery) is not None:
            if ancestor in self._senders:
                return self._senders[ancestor]
            ancestor = nursery.parent_task
        return task

    def _nursery(self, owner: trio.lowlevel.Task) -> trio.Nursery:
        """Return the nursery for the trio tasks of a request that `owner` makes."""
        nursery = self._thread.nursery
        if owner is self._root_task:
            return nursery
        return cast("trio.Nursery", _AttributingNursery(nursery, self._senders, owner))

    # Requests

    def callbacks(self) -> CallbackQueue:
        """Return the callback queue of the running loop; see `Bridge.callbacks`.

        The node's trio tasks also see that loop as running, so this refuses them first.
        """
        if self.guard.ours:  # the caller is a trio task of the node's thread
            raise ClusterError(IN_HANDLER)
        return super().callbacks()

    def check_loop(self) -> None:
        """Raise if another loop runs in the node's thread; see `Bridge.check_loop`."""
        if self._thread.is_stalled and self._is_direct:
            raise ConfigError(STOPPED_LOOP)
        if (
            self.driver.is_awake
            and self._is_direct
            and self._may_nest()
            and _is_nested()
        ):
            raise ConfigError(NESTED_LOOP)

    def _may_nest(self) -> bool:
        """Return whether the caller is a task of a handler that runs within trio's pass.

        A plain handler does, and so does an async one during its eager start. The tasks of
        other handlers run in a nested loop too, but they can wait for its end.
        """
        if (waiting := waiting_task.get()) is None:
            return in_actor.get() is not None
        is_branch = asyncio.current_task(self._loop) not in self._handler_tasks
        return is_branch and self.starting in waiting

    def _submit_for(self, request: BridgeRequest, waiter: RequestWaiter) -> None:
        if not self._is_direct:
            super()._submit_for(request, waiter)
            return
        if not isinstance(request, RunSync):  # that ends without the node's loop
            self.check_loop()
        self.submit(request)
        if request.is_over:  # yield anyway, or a loop of requests would starve the node
            asyncio.get_running_loop().call_soon(waiter.notify_here)
        else:
            request.on_done = waiter.notify_here

    def submit(self, request: BridgeRequest) -> None:
        """Begin a request without waiting for its outcome."""
        if self._is_direct:
            request.on_done = lambda: None
            request.advance(self._nursery(self._owner()))
        else:
            super().submit(request)

    def _try_here(self, request: RunEagerly) -> Any:
        if not self._is_direct:
            return NotImplemented
        self.check_loop()
        return request.try_now()

    def _withdraw(self, request: BridgeRequest) -> None:
        if self._is_direct:
            request.is_withdrawn = True
            request.advance(self._thread.nursery)
        else:
            super()._withdraw(request)

    # Calls

    def call(self, *message: Any) -> Coroutine[Any, Any, Any]:
        """Call an actor; see `BaseBridge.call`."""
        self.callbacks()
        return self._call_copying(*message)

    def call_actor(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float | CallOptions | None,
    ) -> Coroutine[Any, Any, Any]:
        """Call an actor for an `ActorRef`, which has checked that no trio task calls."""
        if asyncio._get_running_loop() is None:  # noqa: SLF001 - for authors of loops
            self.callbacks()  # raises
        if timeout is not None and isinstance(timeout, CallOptions):
            return self._call_durable(node, actor, event, args, kwargs, timeout)
        # The fast path itself copies what an actor sends, and encodes what leaves the node.
        if self._has_actors and in_actor.get() is not self._runtime:
            for value in (kwargs,) if kwargs else args:  # `are_immutable`, inlined
                if type(value) not in IMMUTABLE:
                    target = node, actor
                    return self._call_copying(target, event, args, kwargs, timeout)
        return self._fast_call(node, actor, event, args, kwargs, timeout)

    async def _call_durable(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        options: CallOptions,
    ) -> Any:
        """Call a durable entity; the first try takes the fast path if it can."""
        runtime, loop = self._runtime, asyncio.get_running_loop()
        if (
            (sender := self._durable_sender) is None
            or node != OWNER
            or loop is not self._thread.loop
            or options.is_post
            or options.is_probe
            or not sender.is_durable_here(actor)
            or (owner := self.ready_task()) is None
        ):
            return await self.call_generally(node, actor, event, args, kwargs, options)
        if options.timeout is not None:
            options = cast("CallOptions", checked_timeout(options))
        values = (*args, *kwargs.values()) if kwargs else args
        if is_mutable := not are_immutable(values):
            args, kwargs = self.copier.arguments(event, args, kwargs)
        call = DurableCall(runtime, actor, event, runtime.now(), options)
        queued = sender.queue_first_try(
            owner, call, args, kwargs, FirstTry, is_mutable=is_mutable
        )
        if queued is None:
            call.close()
            return await self.call_generally(node, actor, event, args, kwargs, options)
        queued.request = None  # `over` may set it during the wait
        first: FirstTry = queued
        first.bridge, first.owner, first.call = self, owner, call
        first.args, first.kwargs, first.context = args, kwargs, copy_context()
        first.future = loop.create_future()
        try:
            await first.future
        except asyncio.CancelledError:
            if first.request is not None:
                self._withdraw(first.request)
            elif first.id in runtime.calls.pending:
                runtime.calls.give_up(first)
                first.over()
            raise
        return first.value if first.request is None else first.request.outcome()

    def continue_generally(self, first: FirstTry) -> None:
        """Let a request repeat or end a durable call whose first try has failed."""
        message = (OWNER, first.actor), first.event, first.args, first.kwargs
        request = first.request = SlowCall(self._runtime, *message, None, self.copier)
        request.owner, request.sent = first.owner, (first, first.call.began)
        request.on_done = partial(resolve, first.future)
        request.advance(self._nursery(first.owner))
        request.sent = first.error = None  # breaks reference cycles

    async def _call_copying(
        self,
        target: Target,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float | None,
    ) -> Any:
        if not (self._is_open and self.guard.is_here):  # `_is_direct`, inlined
            return await super().call(target, event, args, kwargs, timeout)
        node, actor = target if type(target) is tuple else self._address(target)
        runtime = self._runtime
        if in_actor.get() is not runtime and (
            node == runtime.name or self._is_local(node, actor)
        ):
            args, kwargs = self._thread.copier.arguments(event, args, kwargs)
        return await self._fast_call(node, actor, event, args, kwargs, timeout)

    def _address(self, target: Target) -> tuple[str, str]:
        return node_and_actor(self._runtime, target)

    def _is_local(self, node: str, actor: str) -> bool:
        """Return whether the fast path would pass a call to an actor of this node."""
        runtime = self._runtime
        if node == OWNER:
            return runtime.resolver.known_node(node, actor) == runtime.name
        return node == runtime.name

    # The next five methods implement `Callers`, the interface that the fast path uses.

    def ready_task(self) -> trio.lowlevel.Task | None:
        """Return the sender's trio task; None if the call must not take the fast path."""
        if (
            self._is_open
            and self.guard.is_here
            and not self._runtime.outbound.observers
            and current_turn.get() is None
        ):
            # Within a pass of trio, a task may belong to a nested loop, which `check_loop`
            # refuses. But the task of a handler is there because it has started eagerly.
            if (tasks := self._handler_tasks) and (
                owner := tasks.get(asyncio.current_task(self._loop))
            ):
                return owner
            if not self.driver.is_awake:
                return self._owner() if tasks else self._root_task
        return None

    def make(self) -> Pending:
        """Return an empty entry for the pending calls."""
        pending = AwaitedCall()
        pending.future = None
        pending.runtime = runtime = self._runtime
        pending.copier = None if in_actor.get() is runtime else self._thread.copier
        return pending

    def park(self, task: trio.lowlevel.Task, pending: Any) -> Awaitable[None]:
        """Return the future that the caller awaits until the call has ended."""
        pending.task, pending.owner = None, task
        if pending.id not in self._runtime.calls.pending:  # the caller is cancelled
            return asyncio.sleep(0)
        loop = asyncio.get_running_loop()
        if loop is not self._thread.loop:
            self.check_loop()
        future = loop.create_future()
        pending.future = future
        return future

    def run_woken(self, wake: Callable[[Any], None], argument: Any, now: float) -> bool:
        """Call `wake(argument)`, and take the step of the task that it wakes; see `Callers`."""
        if self.as_trio is None or asyncio.get_running_loop() is not self._thread.loop:
            wake(argument)
            return False
        return self.as_trio(self._run_woken, wake, argument, now)

    async def call_generally(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float | CallOptions | None,
        sent: tuple[Pending, float] | None = None,
    ) -> Any:
        """Make a call that the fast path has declined, or finish one that failed there.

        In the second case, `sent` has the failed call and the time when it was sent.
        """
        if sent is not None and not self._may_repeat(node, sent[0]):
            sent[0].peer.dependents -= 1
            raise sent[0].take_error()
        if not self._is_direct:
            return await super().call((node, actor), event, args, kwargs, timeout)
        runtime, copier = self._runtime, self.copier
        seconds = None if timeout is None else checked_timeout(timeout)
        is_durable = isinstance(timeout, CallOptions)
        is_copied = sent is None and not is_durable and self._is_local(node, actor)
        values = (args, kwargs) if is_copied else copier.message(event, args, kwargs)
        call = SlowCall(runtime, (node, actor), event, *values, seconds, copier)
        call.owner, call.sent = self._owner(), sent
        return await self.execute(call)

    def _may_repeat(self, node: str, failed: Pending) -> bool:
        """Return whether the runtime may send a call again: to an entity, or for a handler."""
        is_refused = isinstance(failed.error, REFUSALS)
        return self._is_direct and (
            node == OWNER or (is_refused and self._owner() is not self._root_task)
        )

    # Casts

    def cast_actor(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> Coroutine[Any, Any, None]:
        """Cast to an actor for an `ActorRef`, which has checked that no trio task casts."""
        if asyncio._get_running_loop() is None:  # noqa: SLF001 - for authors of loops
            self.callbacks()  # raises
        return self._cast(((node, actor), event, args, kwargs))

    async def _cast(self, message: tuple[Any, ...]) -> None:
        if not (self._is_open and self.guard.is_here):  # `_is_direct`, inlined
            return await super()._cast(message)
        if self._must_yield and asyncio.current_task() in self._must_yield:
            await asyncio.sleep(0)
            return await self._cast(message)
        outbound = self._runtime.outbound
        target, event, args, kwargs = message  # quicker than `*message`
        if (envelope := self._try_cast(target, event, args, kwargs)) is None:
            if not next(outbound.may_go_on):
                self._yield_before_next_cast()
        elif (wait := outbound.try_send(envelope)) is not None:
            await self._send_after_wait(envelope, wait)
        # Yield now and then, and after a message that is too large for one piece.
        elif not next(outbound.may_go_on) or len(envelope.data) > MAX_WHOLE:
            self._yield_before_next_cast()
        return None

    def _yield_before_next_cast(self) -> None:
        """Make the sender yield, unless it waits by itself before it casts again.

        If it yielded now, a cancellation could raise from a cast that was sent.
        """
        self._must_yield.add(task := asyncio.current_task())
        self._loop.call_soon(self._must_yield.discard, task)

    async def _send_after_wait(self, envelope: Envelope, wait: Wait | None) -> None:
        """Wait on trio, but queue the cast in this task, so a cancelled one is not sent."""
        outbound = self._runtime.outbound
        while wait is not None:
            try:
                await self.execute(RunAsync(partial(outbound.wait, envelope, wait)))
            except asyncio.CancelledError:
                envelope.end(withdrawn())
                raise
            wait = envelope.next_wait or outbound.try_send(envelope)

    def cast_nowait(self, *message: Any) -> None:
        """Cast from the node's thread; see `ActorRef.cast_nowait`."""
        if not self._is_open:
            raise self._thread.down()
        if (envelope := self._try_cast(*message)) is not None:
            envelope.may_wait = False
            self._runtime.outbound.try_send(envelope)

    def _try_cast(
        self, target: Target, event: str, args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> Envelope | None:
        """Queue a cast on the fast path; if that declines, return the cast's envelope."""
        runtime = self._runtime
        node, actor = target if type(target) is tuple else self._address(target)
        data: bytes | None = b""
        if (quick := runtime.quick_casts) is not None and current_turn.get() is None:
            copy = None if in_actor.get() is runtime else self._thread.copier.arguments
            data = quick.try_cast(node, actor, event, args, kwargs, copy)
        if data is None:
            return None
        values = (args, kwargs) if data else self.copier.message(event, args, kwargs)
        envelope = runtime.outbound.envelope(CAST, node, actor, event, *values)
        envelope.data = data
        envelope.context = copy_context()  # it may end in another task
        return envelope


# The name in Python's warning, if the program does not await the call.
SameThreadBridge._call_durable.__qualname__ = "ActorRef.call"  # noqa: SLF001
SameThreadBridge._cast.__qualname__ = "ActorRef.cast"  # noqa: SLF001


class SameThreadReferences(AsyncioReferences):
    """Implements the methods of `ActorRef` for asyncio code in the node's own thread."""

    def __init__(self, bridge: SameThreadBridge) -> None:
        super().__init__(bridge)
        self._same_thread = bridge
        self.call = bridge.call_actor  # type: ignore[method-assign]
        self.cast = bridge.cast_actor  # type: ignore[method-assign]

    def cast_nowait(self, node: str, actor: str, *message: Any) -> None:
        """Cast without waiting; see `ActorRef.cast_nowait`."""
        if not self._same_thread.guard.is_here:
            raise self.error()
        self._same_thread.cast_nowait((node, actor), *message)


def _is_nested() -> bool:
    """Return whether a loop runs within a pass of trio. An eager task is there without one."""
    names = [frame.f_code.co_name for frame, _ in walk_stack(None)]
    return "_run_once" in takewhile(lambda name: name not in _PASSES, names)


class _AttributingNursery:
    """Wraps a nursery, so that what its tasks send is attributed to the task `owner`."""

    def __init__(
        self,
        nursery: trio.Nursery,
        table: dict[trio.lowlevel.Task, trio.lowlevel.Task],
        owner: trio.lowlevel.Task,
    ) -> None:
        self._nursery = nursery
        self._table = table
        self._owner = owner

    def start_soon(self, function: Callable[..., Awaitable[Any]], *args: Any) -> None:
        """Start a task, as a nursery does."""
        self._nursery.start_soon(self._run, function, args)

    async def _run(self, function: Callable[..., Awaitable[Any]], args: Any) -> None:
        me = trio.lowlevel.current_task()
        self._table[me] = self._owner
        try:
            await function(*args)
        finally:
            del self._table[me]


class _NoCopies(Copier):
    """Leaves the copies to the runtime, as between actors on trio."""

    def arguments(
        self, event: str, args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> tuple[Sequence[Any], Mapping[str, Any]]:
        """Return the arguments themselves."""
        return args, kwargs

    message = arguments

    def value(self, value: Any, note_size: Callable[[int], None] | None = None) -> Any:
        """Return the value itself."""
        return value
