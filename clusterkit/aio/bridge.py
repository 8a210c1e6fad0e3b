"""`Bridge`: takes what asyncio tasks ask of a node to the node's thread."""

from __future__ import annotations

import asyncio
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any

from clusterkit.aio.loops import Mail, Waiter
from clusterkit.aio.streams import AioStream
from clusterkit.bridge.requests import Ask, Call, Cast, Request, Task
from clusterkit.bridge.thread import GRACE
from clusterkit.errors import CallTimeout, ClusterError
from clusterkit.names import Duration, check_timeout
from clusterkit.runtime.elsewhere import Elsewhere

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence

    from clusterkit.bridge.requests import Target
    from clusterkit.bridge.thread import NodeThread

IN_HANDLER = (
    "this is the node's own thread, which runs on trio: use self.node, and references "
    "as they are"
)
NO_LOOP = (
    "no asyncio loop runs in this thread: use the node's `blocking`, or the client's, "
    "which has the same methods"
)


class Bridge:
    """Takes requests from asyncio tasks, of any loop, to a node's thread.

    Args:
        thread: The node's thread.

    Attributes:
        thread: The same.
    """

    def __init__(self, thread: NodeThread) -> None:
        self.thread = thread
        self._mails: dict[asyncio.AbstractEventLoop, Mail] = {}

    def __repr__(self) -> str:
        return f"<Bridge to {self.thread!r}>"

    @property
    def node(self) -> Any:
        """The `ClusterNode` or `ClusterClient`."""
        return self.thread.node

    def mail(self) -> Mail:
        """Return what leads back to the running loop.

        Raises:
            ClusterError: No asyncio loop runs in this thread.
        """
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            text = IN_HANDLER if self.thread.is_current else NO_LOOP
            raise ClusterError(text) from None
        mail = self._mails.get(loop)
        if mail is None:
            for old in tuple(self._mails):
                if old.is_closed():
                    self._mails.pop(old, None)
            mail = self._mails[loop] = Mail(loop)
        return mail

    async def carry(
        self,
        request: Request,
        timeout: float = inf,
        undo: Callable[[Any], Awaitable[object]] | None = None,
    ) -> Any:
        """Post a request and wait for its outcome.

        Args:
            request: The request.
            timeout: Seconds after which the node's thread ends it. If that thread is
                held up, this raises `CallTimeout` soon after.
            undo: Takes the result back, in the node's thread, if this task is cancelled
                when there is one. Without it a cancelled task does not wait for the
                node's thread.
        """
        mail = self.mail()
        waiter = Waiter(mail)
        request.tell = waiter.tell
        self.thread.post(request)
        timer = None
        if timeout != inf:
            timer = mail.loop.call_later(timeout + GRACE, waiter.give_up)
        try:
            await waiter.wait()
        except asyncio.CancelledError:
            self._withdraw(request)
            if undo is not None:
                await waiter.wait_through()
                if request.error is None:
                    await self.through(partial(undo, request.value))
            raise
        finally:
            if timer is not None:
                timer.cancel()
        if not request.is_over:
            self._withdraw(request)
            raise CallTimeout(
                f"no answer within {timeout:g} s, since a handler holds the node's thread"
            )
        return request.outcome()

    def _withdraw(self, request: Request) -> None:
        request.is_withdrawn = True
        self.thread.post(request)

    async def through(self, function: Callable[[], Awaitable[object]]) -> None:
        """Run an async function in the node's thread, to its end.

        If this task is cancelled meanwhile, it learns that at the end.
        """
        waiter, request = Waiter(self.mail()), Task(function)
        request.tell = waiter.tell
        self.thread.post(request)
        if await waiter.wait_through():
            raise asyncio.CancelledError
        request.outcome()

    def post(self, request: Request) -> None:
        """Post a request whose outcome does not matter."""
        request.tell = _nothing
        self.thread.post(request)

    async def ask(
        self, function: Callable[..., Any], /, *args: Any, **kwargs: Any
    ) -> Any:
        """Call a function in the node's thread."""
        args_, kwargs = self.thread.copier.for_method(args, kwargs)
        return await self.carry(Ask(partial(function, *args_, **kwargs)))

    async def run(
        self,
        function: Callable[..., Awaitable[Any]],
        /,
        *args: Any,
        **kwargs: Any,
    ) -> Any:
        """Run an async function in the node's thread."""
        args_, kwargs = self.thread.copier.for_method(args, kwargs)
        return await self.carry(Task(partial(function, *args_, **kwargs)))

    # Not `async def`, so that they raise at once in a thread without a loop. There
    # nobody would await the coroutine, and nothing would be sent.

    def call(
        self,
        target: Target,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: Duration | None,
    ) -> Coroutine[Any, Any, Any]:
        """Call an actor."""
        self.mail()
        return self._call(target, event, args, kwargs, timeout)

    async def _call(
        self,
        target: Target,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: Duration | None,
    ) -> Any:
        thread = self.thread
        if timeout is None:
            timeout = thread.runtime.config.call_timeout
        else:
            timeout = check_timeout(timeout)
        copier = thread.copier
        args, kwargs = copier.arguments(event, args, kwargs)
        call = Call(thread.runtime, target, event, args, kwargs, timeout, copier)
        return await self.carry(call, timeout)

    def cast(
        self,
        target: Target,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> Coroutine[Any, Any, None]:
        """Cast to an actor."""
        self.mail()
        return self._cast(target, event, args, kwargs)

    async def _cast(
        self,
        target: Target,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> None:
        thread = self.thread
        args, kwargs = thread.copier.arguments(event, args, kwargs)
        await self.carry(Cast(thread.runtime, target, event, args, kwargs))


def _nothing() -> None:
    """Tell nobody."""


class OnAsyncio(Elsewhere):
    """Makes references work in asyncio tasks.

    Args:
        bridge: Leads to the node's thread.
    """

    def __init__(self, bridge: Bridge) -> None:
        super().__init__(bridge.thread.runtime.thread)
        self._bridge = bridge

    def error(self) -> ClusterError:
        """Return the error for `cast_nowait`, which returns nothing to await."""
        if self._thread.copied:
            return super().error()
        return ClusterError("cast_nowait works on trio only: await ref.cast(…) instead")

    def call(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float | None,
    ) -> Coroutine[Any, Any, Any]:
        """Call an actor; see `ActorRef.call`."""
        return self._bridge.call((node, actor), event, args, kwargs, timeout)

    def cast(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> Coroutine[Any, Any, None]:
        """Cast to an actor; see `ActorRef.cast`."""
        return self._bridge.cast((node, actor), event, args, kwargs)

    def stream(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float | None,
    ) -> AioStream[Any]:
        """Return a stream; see `ActorRef.stream`."""
        bridge = self._bridge
        bridge.mail()
        args, kwargs = bridge.thread.copier.arguments(event, args, kwargs)
        stream = bridge.thread.runtime.stream
        return AioStream(
            bridge, partial(stream, node, actor, event, args, kwargs, timeout)
        )
