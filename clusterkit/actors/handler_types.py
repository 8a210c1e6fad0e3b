"""The static types of decorated methods; nothing imports this at run time.

`@call` returns a `CallHandler`, whose `__get__` gives the handler on the class and the
bound method on an instance. For a type checker it returns a `CallMethod` with the same
`__get__`. That is covariant in the actor and in the whole type of the method, so that a
subclass may override a handler under the rules for any other method.

Python's types cannot map the methods of a class, so proxies reuse these two types. An
async proxy is typed as an instance, where the result of a plain handler can be awaited.
A blocking proxy is typed as the class, where a handler can be called without an actor.
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Generic,
    ParamSpec,
    TypeVar,
    overload,
)

from clusterkit.actors.handlers import CallHandler, CastHandler, R_co, S_contra

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Generator

    from clusterkit.actors.server import GenServer
    from clusterkit.actors.stream import Stream
    from clusterkit.actors.stream_handlers import GeneratorHandler, StreamHandler

    _Anything = Any
else:
    _Anything = object  # the metaclass of `Any` conflicts with that of `Awaitable`

G = TypeVar("G")
P = ParamSpec("P")
R = TypeVar("R")
Y = TypeVar("Y")
S = TypeVar("S", bound="GenServer")
S_co = TypeVar("S_co", bound="GenServer", covariant=True)
F_co = TypeVar("F_co", covariant=True)


class PlainResult(Awaitable[R_co], _Anything):  # type: ignore[misc]
    """What a plain handler returns: the value on an actor, an awaitable on a proxy.

    It stands in a union with `Any`, so that it can also be None, or be assigned to.
    """

    def __await__(self) -> Generator[Any, None, R_co]:
        raise NotImplementedError


class _OnClass(Generic[S_contra, P, R_co, F_co]):
    """A handler on its class: `Base.add(self, 5)`, or `add(5)` of a blocking proxy."""

    @overload
    def __call__(
        self, actor: S_contra, /, *args: P.args, **kwargs: P.kwargs
    ) -> F_co: ...
    @overload
    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R_co: ...
    def __call__(self, /, *args: Any, **kwargs: Any) -> Any: ...


class ClassCall(_OnClass[S_contra, P, R_co, F_co], CallHandler[S_contra, P, R_co]):  # type: ignore[misc]
    """A method with `@call`, on its class; `F` is what the function returns."""


class ClassCast(_OnClass[S_contra, P, None, F_co], CastHandler[S_contra, P]):  # type: ignore[misc]
    """A method with `@cast`, on its class; `F` is what the function returns."""


class CallMethod(Generic[S_co, F_co]):
    """A method decorated with `@call`."""

    @overload
    def __get__(
        self: CallMethod[S, Callable[P, Coroutine[Any, Any, R]]],
        instance: None,
        owner: type[Any],
    ) -> ClassCall[S, P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def __get__(
        self: CallMethod[S, Callable[P, R]], instance: None, owner: type[Any]
    ) -> ClassCall[S, P, R, R]: ...
    @overload
    def __get__(
        self: CallMethod[Any, Callable[P, Coroutine[Any, Any, R]]],
        instance: GenServer,
        owner: type[Any],
    ) -> Callable[P, Coroutine[Any, Any, R]]: ...
    @overload
    def __get__(
        self: CallMethod[Any, Callable[P, R]], instance: GenServer, owner: type[Any]
    ) -> Callable[P, PlainResult[R] | Any]: ...
    def __get__(self, instance: object, owner: type[Any]) -> Any:
        """Return the handler on the class, the bound method on an instance."""


class CastMethod(Generic[S_co, F_co]):
    """A method decorated with `@cast`."""

    @overload
    def __get__(
        self: CastMethod[S, Callable[P, Coroutine[Any, Any, None]]],
        instance: None,
        owner: type[Any],
    ) -> ClassCast[S, P, Coroutine[Any, Any, None]]: ...
    @overload
    def __get__(
        self: CastMethod[S, Callable[P, None]], instance: None, owner: type[Any]
    ) -> ClassCast[S, P, None]: ...
    @overload
    def __get__(
        self: CastMethod[Any, Callable[P, Coroutine[Any, Any, None]]],
        instance: GenServer,
        owner: type[Any],
    ) -> Callable[P, Coroutine[Any, Any, None]]: ...
    @overload
    def __get__(
        self: CastMethod[Any, Callable[P, None]], instance: GenServer, owner: type[Any]
    ) -> Callable[P, PlainResult[None] | Any]: ...
    def __get__(self, instance: object, owner: type[Any]) -> Any:
        """Return the handler on the class, the bound method on an instance."""


class StreamMethod(Generic[S_co, F_co]):
    """A method decorated with `@stream`."""

    @overload
    def __get__(
        self: StreamMethod[S, Callable[Concatenate[Stream, P], Coroutine[Any, Any, R]]],
        instance: None,
        owner: type[Any],
    ) -> StreamHandler[S, P, R]: ...
    @overload
    def __get__(self, instance: GenServer, owner: type[Any]) -> F_co: ...
    def __get__(self, instance: object, owner: type[Any]) -> Any:
        """Return the handler on the class, the bound method on an instance."""


class GeneratorMethod(Generic[S_co, F_co]):
    """A method that yields, decorated with `@stream`."""

    @overload
    def __get__(
        self: GeneratorMethod[S, Callable[P, Generator[Y, None, R]]],
        instance: None,
        owner: type[Any],
    ) -> GeneratorHandler[S, P, R, Generator[Y, None, R]]: ...
    @overload
    def __get__(
        self: GeneratorMethod[S, Callable[P, G]], instance: None, owner: type[Any]
    ) -> GeneratorHandler[S, P, None, G]: ...
    @overload
    def __get__(self, instance: GenServer, owner: type[Any]) -> F_co: ...
    def __get__(self, instance: object, owner: type[Any]) -> Any:
        """Return the handler on the class, the bound method on an instance."""
