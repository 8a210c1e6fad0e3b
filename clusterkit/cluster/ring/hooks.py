"""Hooks that run after each change of the ring, one change after another.

While a hook runs, further commands that change the ring wait, unless they are forced.
"""

from __future__ import annotations

import logging
from collections import deque
from contextvars import ContextVar
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.actors.callables import result_of
from clusterkit.runtime.crash_barrier import is_crash
from clusterkit.runtime.process.instance_end import on_instance_end
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.core import HashRing

    Hook = Callable[[HashRing, HashRing], Awaitable[object] | object]

logger = logging.getLogger("clusterkit.cluster")

_FORCE: Final = (
    "if the hook waits for this command, or for the actor that gives it, "
    "pass force=True to the command"
)

_hook_run: ContextVar[object] = ContextVar("clusterkit_hook_run", default=None)
"""The hook run to which the current task belongs. Tasks inherit it from the task that
started them, so a hook may use a nursery."""


class ProcessHooks:
    """The hooks of one ring, and the changes that they have not processed yet."""

    def __init__(self) -> None:
        self._hooks: dict[int, Hook] = {}
        self._changes: deque[tuple[HashRing, HashRing]] = deque()
        self._changed = trio.lowlevel.ParkingLot()
        self._running = self._is_closed = False
        self._current_run: object = None
        self._scopes: dict[int, trio.CancelScope] = {}  # of the running hook
        self._keys = count()

    def __repr__(self) -> str:
        return f"<ProcessHooks {len(self._hooks)} busy={self.busy}>"

    @property
    def busy(self) -> bool:
        """Whether there are changes that have not been processed."""
        return self._running or bool(self._changes)

    def add(self, hook: Hook) -> None:
        """Run `hook(old, new)` after each later change."""
        self._hooks[key := next(self._keys)] = hook
        on_instance_end(hook, partial(self._remove, key))

    def _remove(self, key: int) -> None:
        del self._hooks[key]
        if key in self._scopes:
            self._scopes[key].cancel()

    def put(self, old: HashRing, new: HashRing) -> None:
        """Queue a change for the hooks; drop it if there are none."""
        if self._hooks:
            self._changes.append((old, new))
            self._changed.unpark_all()

    @property
    def inside(self) -> bool:
        """Whether the current task is the running hook, or was started by it."""
        return self._current_run is not None and _hook_run.get() is self._current_run

    async def idle(self) -> None:
        """Wait until all changes are processed; a hook does not wait for itself."""
        while self.busy and not self._is_closed and not self.inside:
            await self._changed.park()

    async def delay_command(self, patience: float) -> None:
        """Wait as `idle` does, and log the running hook if that takes longer than `patience`.

        The node cannot tell whether that hook is slow, or is itself waiting for the command.
        """
        with trio.move_on_after(patience):
            await self.idle()
            return
        for hook in map(_name_of, filter(None, map(self._hooks.get, self._scopes))):
            log(logger, logging.WARNING, "ring_command_waits", hook=hook, remedy=_FORCE)
        await self.idle()

    def close(self) -> None:
        """Start no further hook, and let nobody wait for the running one."""
        self._is_closed = True
        self._changed.unpark_all()

    async def run(self) -> None:
        """Run hooks until cancelled; log and skip a hook that raises."""
        while True:
            while not self._changes:
                self._running = False
                self._changed.unpark_all()
                await self._changed.park()
            self._running = True
            old, new = self._changes.popleft()
            for key in list(self._hooks):
                if key in self._hooks and not self._is_closed:
                    with trio.CancelScope() as self._scopes[key]:
                        await self._run(self._hooks[key], old, new)
                    del self._scopes[key]

    async def _run(self, hook: Hook, old: HashRing, new: HashRing) -> None:
        self._current_run = object()
        _hook_run.set(self._current_run)
        try:
            await result_of(hook(old, new))
        except BaseException as error:  # the application's code must not stop the ring
            if not is_crash(error):
                raise
            log(
                logger, logging.ERROR, "process_hook_failed", error, hook=_name_of(hook)
            )
        finally:
            self._current_run = None


def _name_of(hook: object) -> str:
    """Return a hook's name for the log. Its `repr` could show a secret that is bound to it."""
    function = hook.func if isinstance(hook, partial) else hook
    return str(getattr(function, "__qualname__", type(function).__qualname__))
