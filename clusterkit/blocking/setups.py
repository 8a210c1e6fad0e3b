"""What a program has set up on a `process_node` or `process_client`.

A server such as `gunicorn --preload` imports the program once, and then forks. Each
child gets a new node, and repeats on it the calls that have a lasting effect, such as
`channels.join`. So it ends up like a process that has imported the program itself.

The decorators here mark those calls, and the others that do more on such a node.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Iterator
from functools import partial, wraps
from inspect import unwrap
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar, cast

from clusterkit.introspection import signature_of
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable

logger = logging.getLogger("clusterkit.bridge")

M = TypeVar("M", bound="Callable[..., Any]")

Key: TypeAlias = tuple[object, ...]
"""The kind of a setup, then what tells it from others: `("channel", "news")`."""

FEW: Final = 64
"""How many setups may accumulate before those that have ended are dropped."""

C = TypeVar("C", bound=type)
Method: TypeAlias = "Callable[..., Any]"


def decorated(**decorators: Callable[[Method], Method]) -> Callable[[C], C]:
    """Return a decorator for a class that decorates its inherited methods, by name."""

    def decorate(cls: C) -> C:
        for name, decorator in decorators.items():
            setattr(cls, name, decorator(getattr(cls, name)))
        return cls

    return decorate


def includes_start(forwarded: Method) -> Method:
    """Let the `timeout` of a forwarded async method include the node's start."""
    method = unwrap(forwarded)
    default = method.__kwdefaults__["timeout"]

    @wraps(method)
    def timed(facade: Any, /, *args: Any, **kwargs: Any) -> Any:
        bridge, left = facade._bridge.within(kwargs.get("timeout", default))  # noqa: SLF001
        wrapped = facade._find(bridge.node)  # noqa: SLF001
        return bridge.run(method, wrapped, *args, **kwargs | {"timeout": left})

    return timed


class Setup:
    """A call with a lasting effect.

    Args:
        again: Makes the call again.
        result: What the call has returned.
        lasts: Returns whether the effect still lasts, given the result; None if only
            another call ends it.

    Attributes:
        result: What the call has returned in this process.
    """

    def __init__(
        self,
        again: Callable[[], object],
        result: Any,
        lasts: Callable[[Any], bool] | None,
    ) -> None:
        self.again = again
        self.result = result
        self.lasts = lasts
        self.process = os.getpid()

    def __repr__(self) -> str:
        return f"<Setup {self.again!r}>"


class Setups:
    """The setups of one node or client, oldest first.

    It takes no lock, since a fork could copy one while it is held.
    """

    def __init__(self) -> None:
        self._all: dict[Key, Setup] = {}
        self._most = FEW

    def __repr__(self) -> str:
        return f"<Setups {list(self._all)}>"

    def __len__(self) -> int:
        return len(self._all)

    def add(
        self,
        key: Key,
        again: Callable[[], object],
        result: object = None,
        lasts: Callable[[Any], bool] | None = None,
    ) -> Setup:
        """Keep a call that has succeeded, in place of one with the same key."""
        if len(self._all) >= self._most:
            self.tidy()
        setup = self._all[key] = Setup(again, result, lasts)
        return setup

    def drop(self, key: Key) -> None:
        """Forget a call, if it is kept."""
        self._all.pop(key, None)

    def inherited(self, key: Key) -> Setup | None:
        """Return a setup if a parent of this process has made it."""
        setup = self._all.get(key)
        return setup if setup is not None and setup.process != os.getpid() else None

    def tidy(self) -> None:
        """Drop the setups that have ended by themselves, as an actor may."""
        for key, setup in list(self._all.items()):
            if setup.lasts is not None and not setup.lasts(setup.result):
                self.drop(key)
        self._most = FEW + 2 * len(self._all)

    def repeat(self) -> None:
        """Make all calls again. Log those that fail: no caller could handle that."""
        for key, setup in list(self._all.items()):
            try:
                setup.result = setup.again()
            except Exception as error:  # noqa: BLE001 - the others still count
                what = " ".join(part for part in key if isinstance(part, str))
                fields = {"setup": what, "error": error}
                log(logger, logging.ERROR, "setup_failed", error, **fields)


def sets_up(
    kind: str,
    *,
    by: int | None = 1,
    again: Callable[..., object] | None = None,
    undo: Callable[..., object] | None = None,
    adds: bool = False,
) -> Callable[[M], M]:
    """Return a decorator for a facade's method whose calls a forked process repeats.

    Args:
        kind: What it sets up.
        by: How many of its first arguments tell one setup from another; None for all.
        again: The method that repeats it, if that is another one.
        undo: Ends the setup, given these arguments, so that a child can take it over.
        adds: Whether a second call would add its hook a second time.
    """

    def decorate(method: M) -> M:
        @wraps(method)
        def kept(facade: Any, /, *given: Any, **options: Any) -> Any:
            bridge = facade._bridge  # noqa: SLF001
            setups = bridge.setups
            if setups is None:
                return method(facade, *given, **options)
            args, kwargs = reusable(given, options)
            which = _first(method, by, facade, args, kwargs)
            key = _key(kind, which)
            old = bridge.inherited(key) if undo or adds else None
            if old is not None and undo is not None:
                undo(facade, *which)
            result = old.result if old and adds else method(facade, *args, **kwargs)
            if not any(map(callable, (*args, *kwargs.values()))):
                # The program may change a value after the call.
                args, kwargs = bridge.thread.copier.for_method(args, kwargs)
            setups.add(key, partial(again or method, facade, *args, **kwargs), result)
            return result

        return cast("M", kept)

    return decorate


def undoes(kind: str, *, by: int = 1) -> Callable[[M], M]:
    """Return a decorator for a method that ends what `sets_up` has kept; see there."""

    def decorate(method: M) -> M:
        @wraps(method)
        def dropped(facade: Any, /, *args: Any, **kwargs: Any) -> Any:
            result = method(facade, *args, **kwargs)
            setups = facade._bridge.setups  # noqa: SLF001
            if setups is not None:
                setups.drop(_key(kind, _first(method, by, facade, args, kwargs)))
            return result

        return cast("M", dropped)

    return decorate


def reusable(
    args: tuple[Any, ...], kwargs: dict[str, Any]
) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Return arguments with lists in place of iterators, which one use would empty."""

    def listed(value: object) -> object:
        return list(value) if isinstance(value, Iterator) else value

    return tuple(map(listed, args)), {key: listed(v) for key, v in kwargs.items()}


def _first(
    method: Callable[..., object], n: int | None, facade: object, args: Any, kwargs: Any
) -> tuple[Any, ...]:
    """Return the first arguments of a call, also if they were given by keyword."""
    return signature_of(method).bind(facade, *args, **kwargs).args[1:][:n]


def _key(kind: str, values: tuple[Any, ...]) -> Key:
    return kind, *map(_hashable, values)


def _hashable(value: object) -> object:
    if type(value).__hash__ is not None:
        return value
    return id(value) if callable(value) else repr(value)
