"""What other threads ask of a node's thread, and how each request ends."""

from __future__ import annotations

from contextvars import copy_context
from functools import partial
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.actors.addressing import parse_target
from clusterkit.errors import ClusterError, Moved, NodeDown
from clusterkit.names import OWNER
from clusterkit.runtime.middleware.outcome import Withdrawn
from clusterkit.runtime.send.entity_router import has_not_run
from clusterkit.runtime.send.pending_calls import Pending

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence
    from typing import TypeAlias

    from clusterkit.bridge.copies import Copier
    from clusterkit.runtime.runtime import Runtime

    Target: TypeAlias = "tuple[str, str] | str"
    """Names of the node and the actor, or a text as for `ClusterNode.call`."""


class Request:
    """Something that another thread asks of the node's thread.

    It ends exactly once. All methods but `__init__` and `outcome` run in the node's
    thread, unless that has ended.

    Attributes:
        tell: Called at the end, in the node's thread. Set it before the request is
            posted.
        value: The result.
        error: The error, if there is no result.
        is_over: Whether it has ended.
        is_withdrawn: Whether its caller no longer waits. To withdraw a request, set
            this and post it again.
    """

    __slots__ = ("_begun", "error", "is_over", "is_withdrawn", "tell", "value")

    tell: Callable[[], object]

    def __init__(self) -> None:
        self.value: Any = None
        self.error: BaseException | None = None
        self.is_over = self.is_withdrawn = self._begun = False

    def __repr__(self) -> str:
        state = "over" if self.is_over else "open"
        return f"<{type(self).__name__} {state}>"

    def take_turn(self, nursery: trio.Nursery) -> None:
        """Begin, or stop if the caller has withdrawn the request."""
        if self.is_over:
            return
        if self.is_withdrawn:
            if self._begun:
                self.stop()
            else:
                self.end(error=withdrawn())
            return
        self._begun = True
        try:
            self.begin(nursery)
        except Exception as error:  # noqa: BLE001 - the caller raises it
            self.end(error=error)

    def begin(self, nursery: trio.Nursery) -> None:
        """Do what was asked, or start it. What this raises ends the request."""
        raise NotImplementedError

    def stop(self) -> None:
        """Stop what `begin` has started, since nobody waits for it any more."""

    def end(self, value: Any = None, error: BaseException | None = None) -> None:
        """End the request, unless it has ended, and tell its caller."""
        if not self.is_over:
            self.value, self.error = value, error
            self.is_over = True
            self.tell()

    def outcome(self) -> Any:
        """Return the result, or raise the error."""
        if self.error is not None:
            # The object itself: its traceback then reads through both threads.
            raise self.error
        return self.value


def withdrawn() -> ClusterError:
    """Return what a request ends with that was stopped for its caller."""
    return Withdrawn("the caller has withdrawn this")


class Ask(Request):
    """Calls a function in the node's thread.

    Args:
        function: The function.
    """

    __slots__ = ("_function",)

    def __init__(self, function: Callable[[], Any]) -> None:
        super().__init__()
        self._function = function

    def begin(self, nursery: trio.Nursery) -> None:
        """Call the function."""
        self.end(self._function())


class Task(Request):
    """Runs an async function in a trio task, which has the caller's context variables.

    Args:
        function: The function.
    """

    __slots__ = ("_context", "_function", "_scope")

    def __init__(self, function: Callable[[], Awaitable[Any]]) -> None:
        super().__init__()
        self._function = function
        self._context = copy_context()
        self._scope: trio.CancelScope | None = None

    def begin(self, nursery: trio.Nursery) -> None:
        """Start the task."""
        self._scope = trio.CancelScope()
        self._context.run(nursery.start_soon, self._run, self._scope)

    async def _run(self, scope: trio.CancelScope) -> None:
        try:
            with scope:
                self.end(await self._function())
        except Exception as error:  # noqa: BLE001 - the caller raises it
            self.end(error=error)
        finally:  # cancelled by the caller, or with the node
            if not self.is_over:
                self.end(
                    error=withdrawn() if scope.cancelled_caught else NodeDown(ENDED)
                )

    def stop(self) -> None:
        """Cancel the task."""
        if self._scope is not None:
            self._scope.cancel()


ENDED = "this node or client has ended"


class _Message(Task):
    """Sends a message to an actor, in a task only if it has to wait."""

    __slots__ = ("_args", "_event", "_kwargs", "_runtime", "_target")

    def __init__(
        self,
        runtime: Runtime,
        target: Target,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> None:
        Request.__init__(self)
        self._runtime = runtime
        self._target = target
        self._event = event
        self._args = args
        self._kwargs = kwargs
        self._scope = None
        self._context = copy_context()  # the caller's, for middleware

    def _address(self) -> tuple[str, str]:
        """Return the names of the node and the actor."""
        if isinstance(self._target, tuple):
            return self._target
        actor, node = parse_target(self._runtime.kernel, self._target)
        return node, actor

    def _begin_task(
        self, nursery: trio.Nursery, function: Callable[[], Awaitable[Any]]
    ) -> None:
        self._function = function
        super().begin(nursery)


class _PendingCall(Pending):
    """A call of another thread, in its place among those that wait for an answer."""

    __slots__ = ("request",)

    request: Call

    def over(self) -> None:
        """Hand the answer over."""
        self.peer.dependents -= 1
        self.request.answered(self)


class Call(_Message):
    """Calls an actor.

    Args:
        runtime: The node's.
        target: The actor.
        event: The event.
        args: Copies of the arguments.
        kwargs: Copies of the keyword arguments.
        timeout: Seconds until the call times out.
        copier: Copies an answer that an actor of this node may still change.
    """

    __slots__ = ("_copier", "_leave_hooks", "_pending", "_retry", "_timeout")

    _leave_hooks: Callable[..., None] | None  # from `_make` on

    def __init__(
        self,
        runtime: Runtime,
        target: Target,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float,
        copier: Copier,
    ) -> None:
        super().__init__(runtime, target, event, args, kwargs)
        self._timeout = timeout
        self._copier = copier
        self._pending: Pending | None = None
        self._retry: tuple[trio.Nursery, str, float] | None = None

    def begin(self, nursery: trio.Nursery) -> None:
        """Send the call; in a task if the link to the actor's node is busy."""
        message = (*self._address(), self._event, self._args, self._kwargs)
        runtime, timeout = self._runtime, self._timeout
        if message[0] == OWNER:
            self._call_entity(nursery, message[1])
            return
        send = self._open_observed if runtime.middleware.outgoing else runtime.open_call
        self._pending = send(*message, timeout, self._make)
        if self._pending is None:
            self._begin_task(nursery, partial(runtime.call, *message, timeout))

    def _open_observed(self, *call: Any) -> Pending | None:
        """Send the call with the caller's context variables, for middleware."""
        # A copy, since an answer that comes at once may enter the context again.
        return self._context.copy().run(self._runtime.open_call, *call)

    def _call_entity(self, nursery: trio.Nursery, name: str) -> None:
        """Send the call to the owner of a key. Only a wait or a retry needs a task."""
        runtime, owner = self._runtime, self._runtime.router.owner(name)
        message = name, self._event, self._args, self._kwargs, self._timeout
        self._retry = retry = nursery, name, runtime.now() + self._timeout
        send = self._open_observed if runtime.middleware.outgoing else runtime.open_call
        if owner is not None:
            try:
                pending = send(owner, *message, self._make)
            except ClusterError as error:
                if not has_not_run(error):
                    raise
                self._call_again(*retry, error)
                return
            if pending is None:  # the link is busy; a redirect is followed at once
                self._call_again(*retry, Moved(owner))
            elif self._scope is None:  # otherwise it has failed while it was sent
                self._pending = pending
        elif runtime.kernel.home == runtime.name:
            self._call_again(*retry, None)
        else:  # a client: it first waits for a node, and says why it reaches none
            self._begin_task(nursery, partial(runtime.call, OWNER, *message))

    def _call_again(
        self,
        nursery: trio.Nursery,
        name: str,
        deadline: float,
        failure: BaseException | None,
    ) -> None:
        self._pending = None
        again = self._runtime.router.call_again
        message = name, self._event, self._args, self._kwargs
        once = partial(self._try_at, nursery)
        self._begin_task(nursery, partial(again, *message, deadline, failure, once))

    async def _try_at(
        self,
        nursery: trio.Nursery,
        node: str,
        name: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float,
    ) -> Any:
        """Make one further try to call an entity."""
        runtime = self._runtime
        if node != runtime.name:
            return await runtime.outbound.call(node, name, event, args, kwargs, timeout)
        # A request copies the answer before the entity's next message can change it.
        await trio.lowlevel.checkpoint_if_cancelled()
        call = Call(runtime, (node, name), event, args, kwargs, timeout, self._copier)
        over = trio.Event()
        call.tell = over.set
        call.begin(nursery)
        try:
            await over.wait()
        finally:
            if not call.is_over:
                call.stop()
        return call.outcome()

    def _make(self, leave_hooks: Callable[..., None] | None = None) -> Pending:
        self._leave_hooks = leave_hooks
        pending = _PendingCall()
        pending.request = self
        return pending

    def answered(self, pending: Pending) -> None:
        """End with what the call has ended with."""
        if self._leave_hooks is not None:
            self._leave_hooks(pending.error)
        if pending.error is not None:
            if self._retry is not None and has_not_run(pending.error):
                self._call_again(*self._retry, pending.error)
            else:
                self.end(error=pending.error)
        elif pending.peer is not self._runtime.here:
            self.end(pending.value)  # nobody else has it
        else:
            try:
                self.end(self._copier.value(pending.value))
            except ClusterError as error:
                self.end(error=error)

    def stop(self) -> None:
        """Withdraw the call."""
        pending = self._pending
        if pending is None:
            super().stop()
            return
        pending.peer.dependents -= 1
        self._runtime.calls.give_up(pending)
        if self._leave_hooks is not None:
            self._leave_hooks(withdrawn())
        self.end(error=withdrawn())


class Cast(_Message):
    """Casts to an actor."""

    __slots__ = ()

    def begin(self, nursery: trio.Nursery) -> None:
        """Send the cast; in a task if there is no room for it."""
        message = (*self._address(), self._event, self._args, self._kwargs)
        runtime = self._runtime
        if self._context.run(runtime.cast_if_room, *message):
            self.end()
        else:
            self._begin_task(nursery, partial(runtime.cast, *message))
