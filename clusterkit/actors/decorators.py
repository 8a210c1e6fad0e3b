"""The decorators `@call` and `@cast`, which mark the methods of an actor as handlers.

`handlers.py` has the descriptors that they return.
"""

from __future__ import annotations

from functools import partial
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    ParamSpec,
    Protocol,
    TypeVar,
    overload,
)

from clusterkit.actors.handlers import CallHandler, CastHandler

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from clusterkit.actors.handler_types import CallMethod, CastMethod
    from clusterkit.actors.server import GenServer
    from clusterkit.names import Duration

P = ParamSpec("P")
Nothing = TypeVar("Nothing", bound="Coroutine[Any, Any, None] | None")
S = TypeVar("S", bound="GenServer")
R = TypeVar("R")


class _CallDecorator(Protocol):
    def __call__(
        self, function: Callable[Concatenate[S, P], Coroutine[Any, Any, R]], /
    ) -> CallMethod[S, Callable[P, Coroutine[Any, Any, R]]]: ...


class _PlainOrAsyncCallDecorator(Protocol):
    def __call__(
        self, function: Callable[Concatenate[S, P], R], /
    ) -> CallMethod[S, Callable[P, R]]: ...


class _CastDecorator(Protocol):
    def __call__(
        self, function: Callable[Concatenate[S, P], Coroutine[Any, Any, None]], /
    ) -> CastMethod[S, Callable[P, Coroutine[Any, Any, None]]]: ...


@overload
def call(
    function: Callable[Concatenate[S, P], R], /
) -> CallMethod[S, Callable[P, R]]: ...
@overload
def call(*, read_only: bool) -> _PlainOrAsyncCallDecorator: ...
@overload
def call(
    *,
    concurrent: bool | int = False,
    cancellable: bool = False,
    time_limit: Duration | None = None,
    read_only: bool = False,
) -> _CallDecorator: ...
def call(
    function: Any = None,
    /,
    *,
    concurrent: bool | int = False,
    cancellable: bool = False,
    time_limit: Duration | None = None,
    read_only: bool = False,
) -> Any:
    """Mark a method as a handler that answers calls.

        @call
        async def add(self, n: int) -> int:
            self.value += n
            return self.value

    The caller writes `await ref.call(Counter.add, 5)`, and gets what the method returns.
    To refuse a call, raise `Rejected`. Any other exception crashes the actor.

    An actor runs one handler at a time, in the order in which messages arrive, unless
    the arguments below say otherwise. A handler sees the context variables of `init`. Those
    that it sets end with its message.

    A handler that need not wait may be a plain `def`. It must not block. It sends with
    `cast_nowait`; to call another actor it needs `async def`.

    Args:
        function: The method. Its name is the name of the message, also called the **event**.
        concurrent: Run it concurrently with other handlers, as a task in the actor's
            nursery. While it runs it counts as a message in the mailbox. It is cancelled
            when its caller gives up, when the actor crashes, and `drain_timeout` after the
            actor was asked to stop. With a number of 2 or more, only that many calls run at
            once, and the others wait in order. Choose the size of the resource that the
            handler waits for, such as a pool of connections. Only with such a number can an
            overloaded actor refuse those calls to this handler that it would answer too
            late. `1` means the same as `True`.
        cancellable: Cancel it when its caller gives up, by a timeout or because it is
            cancelled itself. If the caller's node is killed or cut off, that happens
            `down_after` after the call's timeout, and never without a timeout. Any other
            handler runs to its end, so that no caller can interrupt a change of the actor's
            state half-way.
        time_limit: Seconds, or a `timedelta`, from its start until it is cancelled. The
            actor then crashes with a `TimeoutError`, since its state may be half changed.
            Until that time is up, the log does not report the handler as stuck. So use
            `math.inf` for a handler that is meant to wait for a long time.
        read_only: Promise that this handler of a `DurableEntity` changes nothing. The
            entity then does not encode its state after the handler, so a large state does
            not slow the handler down. It still answers only with committed data, and it
            never creates the state of a new key. A post, a reminder, `delete`, a task's
            `start` and `cancel`, a log's `append` and `trim`, and an assignment to
            `self.state` raise a `RuntimeError` in it. It may call, cast and publish. The
            simulator also undoes a change in place, and fails that call. A real node does
            so for a sample of the calls. In a `StatefulEntity`, the option only skips
            the encoding of the state.

    Raises:
        ConfigError: The method is a generator. Or it is not async, but has an option other
            than `read_only`. Or its name is private, or one that `GenServer` uses. Or it is
            read-only, and its class has no typed `state`. Or `concurrent` is negative, a
            fraction or a string.
    """
    decorate = partial(
        CallHandler,
        concurrent=concurrent,
        cancellable=cancellable,
        time_limit=time_limit,
        read_only=read_only,
    )
    return decorate if function is None else decorate(function)


@overload
def cast(
    function: Callable[Concatenate[S, P], Nothing], /
) -> CastMethod[S, Callable[P, Nothing]]: ...
@overload
def cast(
    *, concurrent: bool | int = False, time_limit: Duration | None = None
) -> _CastDecorator: ...
def cast(
    function: Any = None,
    /,
    *,
    concurrent: bool | int = False,
    time_limit: Duration | None = None,
) -> Any:
    """Mark a method as a handler for casts: messages whose sender waits for no answer.

        @cast
        def reset(self) -> None:
            self.value = 0

    The sender writes `await ref.cast(Counter.reset)`. If in doubt, use `call`, which also
    tells the sender about errors. If the handler raises `Rejected`, the cast is dropped and
    logged. Any other exception crashes the actor.

    A plain `def` is faster than an `async def`.

    **Waiting casts can cause a deadlock.** Say that a handler with `concurrent=4` is
    running four casts, and each waits until somebody calls the concurrent handler
    `release`. If a fifth cast arrives first, the call of `release` waits behind it, and
    no cast can ever finish. So if a handler unblocks or reports on other handlers, do not
    make that handler concurrent. An actor's calls to itself overtake the waiting casts,
    even through other actors on the same node, but not through another node.

    Args:
        function: The method. Its name is the name of the message, also called the **event**.
        concurrent: Run it concurrently with other handlers, as with `call`. With a number,
            only so many casts run at once. The others wait, and none is refused. The
            actor's later concurrent casts wait behind them, and so do concurrent calls from
            the node that sent those casts. So all these messages begin in the order in
            which they were sent.
        time_limit: Cancel it after this time and crash the actor, as with `call`.

    Raises:
        ConfigError: As for `call`.
    """
    decorate = partial(CastHandler, concurrent=concurrent, time_limit=time_limit)
    return decorate if function is None else decorate(function)
