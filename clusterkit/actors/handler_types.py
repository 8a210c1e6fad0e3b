"""What type checkers take decorated methods for; nothing imports this at run time.

`@call` returns a `CallHandler`, whose `__get__` gives the handler on the class and the
bound method on an instance. For a type checker it returns a `CallMethod` with the same
`__get__`. That is covariant in the actor and in the whole type of the method, so that a
subclass may override a handler under the rules for any other method.
"""

from __future__ import annotations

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

G = TypeVar("G")
P = ParamSpec("P")
R = TypeVar("R")
Y = TypeVar("Y")
S = TypeVar("S", bound="GenServer")
S_co = TypeVar("S_co", bound="GenServer", covariant=True)
F_co = TypeVar("F_co", covariant=True)


class PlainCallHandler(CallHandler[S_contra, P, R_co]):
    """A plain `def` with `@call`, on its class."""

    def __call__(  # type: ignore[override]
        self, actor: S_contra, /, *args: P.args, **kwargs: P.kwargs
    ) -> R_co:
        """Call the method of an actor; there is nothing to await."""
        raise NotImplementedError


class PlainCastHandler(CastHandler[S_contra, P]):
    """A plain `def` with `@cast`, on its class."""

    def __call__(  # type: ignore[override]
        self, actor: S_contra, /, *args: P.args, **kwargs: P.kwargs
    ) -> None:
        """Call the method of an actor; there is nothing to await."""


class CallMethod(Generic[S_co, F_co]):
    """A method decorated with `@call`."""

    @overload
    def __get__(
        self: CallMethod[S, Callable[P, Coroutine[Any, Any, R]]],
        instance: None,
        owner: type[Any],
    ) -> CallHandler[S, P, R]: ...
    @overload
    def __get__(
        self: CallMethod[S, Callable[P, R]], instance: None, owner: type[Any]
    ) -> PlainCallHandler[S, P, R]: ...
    @overload
    def __get__(self, instance: GenServer, owner: type[Any]) -> F_co: ...
    def __get__(self, instance: object, owner: type[Any]) -> Any:
        """Return the handler on the class, the bound method on an instance."""


class CastMethod(Generic[S_co, F_co]):
    """A method decorated with `@cast`."""

    @overload
    def __get__(
        self: CastMethod[S, Callable[P, Coroutine[Any, Any, None]]],
        instance: None,
        owner: type[Any],
    ) -> CastHandler[S, P]: ...
    @overload
    def __get__(
        self: CastMethod[S, Callable[P, None]], instance: None, owner: type[Any]
    ) -> PlainCastHandler[S, P]: ...
    @overload
    def __get__(self, instance: GenServer, owner: type[Any]) -> F_co: ...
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
