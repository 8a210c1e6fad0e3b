"""Opens the factories of actors and entities before a node starts, and closes them after it.

Each runs in a task of its own, in the event loop of its class. So it may hold a task
group or a nursery across its `yield`. It goes on after the `yield` also if the node has
failed, so it needs no `finally`.
"""

from __future__ import annotations

import inspect
import logging
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    asynccontextmanager,
    contextmanager,
    nullcontext,
)
from math import inf
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.runner import ON_TRIO, class_of
from clusterkit.cli.run.actors import check_actor, labelled_error
from clusterkit.errors import ConfigError
from clusterkit.node import by_need, early_signals
from clusterkit.runtime.crash_barrier import collapsed_groups
from clusterkit.settings.factories import (
    Factory,
    classes_of,
    is_function,
    needs_opening,
)
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Mapping

    from clusterkit.aio.same_thread.inner_loop import InnerLoop

logger = logging.getLogger("clusterkit.cli")

CLOSE_TIME: Final = 5.0
"""Seconds that all factories together have to close."""

SLOW_TIME: Final = 5.0
"""Seconds after which the log names a factory that has not opened."""


class Factories(AsyncExitStack):
    """The open factories of one process. The end of its block closes them, the last first.

    A factory that raises while it is open cancels the block, which then raises its error.

    Attributes:
        loop: The asyncio loop in which some of them run; None if none does.
    """

    def __init__(self) -> None:
        super().__init__()
        self.loop: InnerLoop | None = None
        self._deadline = inf
        self._entities: dict[Callable[[], Any], Any] = {}

    async def options(
        self, options: dict[str, Any], places: Mapping[str, str]
    ) -> dict[str, Any]:
        """Return the options of a node, with what its factories give in their place.

        Args:
            options: As `create_options` returns them.
            places: The setting `actors`.

        Raises:
            ActorFailed: A factory has raised.
            ActorRefused: A factory has given something that the node cannot run.
        """
        actors = {
            name: await self._actor(f"actor {name} ({places[name]})", found)
            for name, found in options["actors"].items()
        }
        entities = {k: await self.entity(f) for k, f in options["entities"].items()}
        return options | {"actors": actors, "entities": entities}

    async def _actor(self, label: str, found: Any) -> Any:
        if not needs_opening(found):
            return found
        given = await self._open(label, found)
        try:
            check_actor(given)
        except ConfigError as error:
            wrong = ConfigError(f"the factory has given {given!r:.100}, but {error}")
            raise labelled_error(label, wrong) from None
        return given

    async def entity(self, found: Any) -> Any:
        """Do the same for one value of `load_entities`. Kinds share their factory."""
        if not needs_opening(found):
            return found
        function, label = found.function, f"entity ({found.place})"
        if function not in self._entities:
            self._entities[function] = await self._open(label, function)
        try:
            return _entity_factory(found, self._entities[function])
        except ConfigError as error:
            raise labelled_error(label, error) from None

    async def _open(self, label: str, function: Callable[[], Any]) -> Any:
        loop = None
        if classes_of(function)[0]._clusterkit_runner is not ON_TRIO:  # noqa: SLF001
            from clusterkit.aio.same_thread.inner_loop import InnerLoop

            loop = self.loop = self.loop or InnerLoop()
        return await self.enter_async_context(self._held(label, function, loop))

    @asynccontextmanager
    async def _held(
        self, label: str, function: Callable[[], Any], loop: InnerLoop | None
    ) -> AsyncIterator[Any]:
        with collapsed_groups():
            async with trio.open_nursery() as nursery:
                task = _Task(function, nursery, loop)
                try:
                    await _until_open(label, task)
                    yield task.result
                except SystemExit:  # a second signal
                    self._deadline = -inf
                    raise
                finally:
                    await self._close(label, task)
        if isinstance(task.failure, KeyboardInterrupt):
            raise task.failure
        if task.failure is not None:
            raise labelled_error(label, task.failure) from task.failure

    async def _close(self, label: str, task: _Task) -> None:
        try:
            if (
                task.ended.is_set()
                or not task.opened.is_set()
                or self._deadline == -inf
            ):
                return
            if early_signals.held is not None:
                early_signals.held.note_ending()
            self._deadline = min(self._deadline, trio.current_time() + CLOSE_TIME)
            task.closing.set()
            with trio.move_on_at(self._deadline, shield=True):
                await task.ended.wait()
            if task.error is not None or not task.ended.is_set():
                late = None if task.error else f"it has not ended in {CLOSE_TIME:g} s"
                fields = {"factory": label, "error": late}
                log(logger, logging.ERROR, "factory_not_closed", task.error, **fields)
        finally:
            task.cancel()


async def _until_open(label: str, task: _Task) -> None:
    with trio.move_on_after(SLOW_TIME):
        await task.opened.wait()
    if not task.opened.is_set():
        remedy = (
            "the node starts when it has returned or yielded; see what it waits for"
        )
        log(logger, logging.WARNING, "factory_slow", factory=label, remedy=remedy)
        await task.opened.wait()


class _Task:
    """Opens a factory, and closes it when `closing` is set.

    Args:
        function: The factory.
        nursery: Runs the task on trio. It is cancelled if the factory ends too early.
        loop: Runs the task instead, if the factory is written for asyncio.

    Attributes:
        result: What the factory has given, once `opened` is set.
        error: What it has raised.
        failure: Why it has ended before `closing`.
    """

    def __init__(
        self, function: Callable[[], Any], nursery: trio.Nursery, loop: InnerLoop | None
    ) -> None:
        self.opened, self.ended = trio.Event(), trio.Event()
        self.result: Any = None
        self.error: BaseException | None = None
        self.failure: BaseException | None = None
        self._block = nursery.cancel_scope
        self._scope = trio.CancelScope(shield=True)  # it has to outlast the node
        self._on_asyncio = None
        if loop is None:
            self.closing: Any = trio.Event()
            nursery.start_soon(self._run, function)
        else:
            import asyncio  # noqa: TID251 - only for actors on asyncio

            self.closing = asyncio.Event()
            self._on_asyncio = loop.create_task(self._run(function))

    def cancel(self) -> None:
        """End the task, unless it has ended."""
        self.closing.set()
        (self._on_asyncio or self._scope).cancel()

    async def _run(self, function: Callable[[], Any]) -> None:
        try:
            with nullcontext() if self._on_asyncio else self._scope, collapsed_groups():
                async with AsyncExitStack() as stack:
                    self.result = await _entered(stack, function)
                    self.opened.set()
                    await self.closing.wait()
        except BaseException as error:  # noqa: BLE001 - `Factories` reports it
            self.error = error
        self.ended.set()
        if not self.closing.is_set():
            self.failure = self.error or RuntimeError("it has ended before the node")
            self._block.cancel()


@trio.lowlevel.disable_ki_protection  # Ctrl-C must reach one that blocks the asyncio loop
async def _entered(stack: AsyncExitStack, function: Callable[[], Any]) -> Any:
    """Return what a factory returns or yields."""
    called = function()
    if inspect.iscoroutine(called):
        return await called
    if inspect.isasyncgen(called):
        return await stack.enter_async_context(asynccontextmanager(lambda: called)())
    if inspect.isgenerator(called):
        return stack.enter_context(contextmanager(lambda: called)())
    if isinstance(called, AbstractAsyncContextManager):
        return await stack.enter_async_context(called)
    if isinstance(called, AbstractContextManager):
        return stack.enter_context(called)
    return called


def _entity_factory(found: Factory, given: Any) -> Any:
    """Return the part of a factory's result that makes the entities of one class.

    Raises:
        ConfigError: The result does not fit the factory's annotation.
    """
    classes, cls = classes_of(found.function), class_of(found)
    name = cls.__name__
    parts = given if isinstance(given, tuple | list) else [given]
    if len(parts) != len(classes):
        names = ", ".join(each.__name__ for each in classes)
        raise ConfigError(
            f"the factory's annotation names {names}, but it has given {given!r:.100}; "
            "give a tuple with one item for each class"
        )
    part = parts[classes.index(cls)]
    if is_function(part):
        part = Factory(cls, part, found.place)
    if class_of(part) is not cls:
        raise ConfigError(
            f"the factory has given {part!r:.100}, but each key needs a {name} of its "
            f"own; give partial({name}, …)"
        )
    by_need.parts.checked_entities({name: part})
    return part
