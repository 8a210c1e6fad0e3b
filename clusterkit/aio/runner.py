"""`AioRunner`: runs the methods of an actor on asyncio.

The classes keep their functions as they were written, so `self.other()`, `super()` and
unit tests call them directly. Only the node enters them through here.

The actor itself stays a trio task, with the same mailbox and loop as any other.

- `adapt` wraps each handler when the class is made.
- `run_method` runs an async handler, or a hook such as `init`, as an asyncio task
  (`method_task`). That task has a copy of the actor's context variables, and its
  changes are copied back.
- `call_method` runs plain code at once, while trio's current task is hidden.
- `ask` runs `save`, `remind` or `start_child` on trio, while the asyncio task waits.

A base class that uses only these ways needs no code for its asyncio version.
`aio.Entity` just inherits from `aio.GenServer` and `Entity`.
"""

from __future__ import annotations

from copy import copy
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, TypeVar

from clusterkit.actors.handlers import Handler
from clusterkit.actors.runner import Runner
from clusterkit.actors.server import GenServer
from clusterkit.actors.time_limits import within
from clusterkit.aio.handler_stream import HandlerStream
from clusterkit.aio.home import home_of
from clusterkit.aio.inner_loop import start_loop
from clusterkit.aio.method_task import CAN_HIDE_TRIO, MethodTask, as_callback, on_trio
from clusterkit.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.aio.home import Home
    from clusterkit.runtime.runtime import Runtime

R = TypeVar("R")


def home_for(server: GenServer) -> Home:
    """Return the home of the node that runs an actor."""
    home: Home = server._clusterkit_process.runtime.home  # noqa: SLF001
    return home


class AioRunner(Runner):
    """Runs the methods of an actor in the asyncio loop of its node."""

    def check(self, cls: type[GenServer], runtime: Runtime) -> None:
        """Raise a `ConfigError` if the node has no asyncio loop, and may start none."""
        if home_of(runtime) is None and not start_loop(runtime):
            raise ConfigError(
                f"{cls.__name__} runs on asyncio, but this node has no asyncio loop in "
                'its thread; create the node with aio.create_cluster(…, run_in="loop")'
            )

    def factory_for(
        self, cls: type[GenServer], factory: Callable[[], R], runtime: Runtime
    ) -> Callable[[], R]:
        """Return a factory under which `__init__` sees the loop."""
        self.check(cls, runtime)
        return partial(as_callback, runtime.home.loop, factory)

    def adapt(self, handler: Handler) -> Handler:
        """Return a handler that runs the function on asyncio."""
        return AioHandler(handler)

    def run(
        self, server: GenServer, method: Callable[..., Any], /, *args: Any
    ) -> Awaitable[Any]:
        """Run a method as an asyncio task, for which the current trio task waits."""
        if getattr(method, "__func__", None) is GenServer.init:  # which does nothing
            return super().run(server, method)
        return _run(server, super().run, server, method, *args)

    def call(self, server: GenServer, method: Callable[..., R], /, *args: Any) -> R:
        """Call a method as if the loop did."""
        return as_callback(home_for(server).loop, method, *args)

    def ask(
        self, server: GenServer, function: Callable[..., Awaitable[R]], /, *args: Any
    ) -> Awaitable[R]:
        """Run a function on trio; a cancellation goes there, and waits for its end."""
        return on_trio(home_for(server), function, *args)


def _run(
    server: GenServer, function: Callable[..., Awaitable[Any]], /, *args: Any
) -> Awaitable[Any]:
    process = server._clusterkit_process  # noqa: SLF001
    return MethodTask(process.runtime, process.name, function, args).outcome()


def _made_async(plain: Handler) -> Handler:
    @wraps(plain.function)
    async def function(*args: Any, **kwargs: Any) -> Any:
        return plain.function(*args, **kwargs)

    return Handler(function, plain.event, is_call=plain.is_call, bound=plain.bound)


class AioHandler(Handler):
    """A handler whose function runs on asyncio.

    Args:
        handler: The handler as it would run on trio.
    """

    __slots__ = ("_direct",)

    def __init__(self, handler: Handler) -> None:
        if handler.is_plain and not CAN_HIDE_TRIO:
            handler = _made_async(handler)
        for name in Handler.__slots__:
            setattr(self, name, getattr(handler, name))
        self.checked = None
        self._direct = copy(handler)
        self._direct.time_limit = None  # it is a matter of the trio task
        if not (self.bound or self.is_stream):
            self.function = self._for_shortcuts()

    async def run(
        self, server: GenServer, args: list[Any], kwargs: dict[str, Any]
    ) -> Any:
        """Run the function for an actor."""
        if self.is_plain:
            given = args if self.bound else (server, *args)
            method = partial(self._direct.function, *given, **kwargs)
            return as_callback(home_for(server).loop, method)
        if self.is_stream:
            args = [HandlerStream(args[0], home_for(server)), *args[1:]]
        work = _run(server, self._direct.run, server, args, kwargs)
        if self.time_limit is None:
            return await work
        return await within(self.time_limit, f"handler {self.event!r}", work)

    def _for_shortcuts(self) -> Callable[..., Any]:
        """Return the function that shortcuts run in place of the handler's."""
        function = self.function

        def plain(server: GenServer, *args: Any) -> Any:
            return as_callback(home_for(server).loop, function, server, *args)

        async def in_task(server: GenServer, *args: Any) -> Any:
            return await _run(server, function, server, *args)

        return wraps(function)(plain if self.is_plain else in_task)
