"""Providers: nodes that offer a service, each set up by hooks before it is used.

The hooks of a service run one after another. A hook that fails runs again after a
pause.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import trio

from clusterkit.actors.callables import result_of
from clusterkit.events import ServiceFailed
from clusterkit.frozen import frozen
from clusterkit.runtime.crash_barrier import is_crash
from clusterkit.runtime.faults import text_of
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.runtime.runtime import Runtime

logger = logging.getLogger("clusterkit.cluster")

FIRST_PAUSE: Final = 1.0
"""Seconds before a hook that failed runs again. The pause doubles with each failure."""

MAX_PAUSE: Final = 30.0
"""The longest pause before a hook that failed runs again, in seconds."""

SetUp: TypeAlias = "Callable[[Service], Awaitable[object]]"
"""Sets a provider up: an async function of a `Service`."""


@frozen
class Service:
    """A service that a node provides.

    Attributes:
        name: The service's name.
        node: The node that provides it.
        info: A copy of what the node advertises about it.
    """

    name: str
    node: str
    info: Any


class SetupRun:
    """The hooks' progress with one announcement of a provider.

    Attributes:
        service: The service as announced.
        done: How many hooks have succeeded.
        scope: Cancels the task that runs the hooks; None while there is no such task.
    """

    def __init__(self, service: Service) -> None:
        self.service = service
        self.done = 0
        self.scope: trio.CancelScope | None = None

    def __repr__(self) -> str:
        return f"<Run {self.service} done={self.done}>"


class Provider:
    """One node's offer of a service.

    Args:
        hooks: Returns the hooks of a service.
        decoded: Returns a stored service with its info decoded, to pass to a hook.
        on_change: Called with the previous and the present `active` service, when that
            may have changed or a hook has run.
        incarnation: The node's incarnation.
        lock: Held while hooks run for this node, in any of its incarnations.

    Attributes:
        active: The service as last set up; None if it has not been set up.
        incarnation: The node's incarnation.
    """

    def __init__(
        self,
        runtime: Runtime,
        hooks: Callable[[str], list[SetUp]],
        decoded: Callable[[Service], Service],
        on_change: Callable[[Service | None, Service | None], None],
        incarnation: int,
        lock: trio.Lock,
    ) -> None:
        self.active: Service | None = None
        self.incarnation = incarnation
        self._runtime = runtime
        self._hooks = hooks
        self._decoded = decoded
        self._on_change = on_change
        self._lock = lock
        self._run: SetupRun | None = None

    def __repr__(self) -> str:
        return f"<Provider {self._run} up={self.active is not None}>"

    @property
    def is_ready(self) -> bool:
        """Whether all hooks have run for the active service.

        A provider with a new announcement stays ready while that announcement is being set up.
        """
        run = self._run
        if run is None or self.active is None:
            return False
        return self.active is not run.service or self._has_finished(run)

    def set_up(self, service: Service) -> None:
        """Set the provider up with a new announcement, from the first hook on."""
        self._stop()
        self._run = SetupRun(service)
        self.run_pending_hooks()

    def run_pending_hooks(self) -> None:
        """Run the hooks that have not run yet, if any; then the provider is active."""
        run = self._run
        if run is None or run.scope is not None:
            return
        if self._has_finished(run):
            self._set_active(run.service)
        else:
            run.scope = trio.CancelScope()
            self._runtime.spawn(self._run_in_turn, run, run.scope)

    def skip_hook(self, index: int) -> None:
        """Go on without a hook that was removed; cancel it if it runs."""
        run = self._run
        if run is not None and index < run.done:
            run.done -= 1
        elif run is not None and index == run.done:
            self._stop()
            self._run = SetupRun(run.service)
            self._run.done = run.done
            self.run_pending_hooks()

    def end(self) -> None:
        """Stop the hooks: the node no longer provides the service."""
        self._stop()
        self._set_active(None)

    def _has_finished(self, run: SetupRun) -> bool:
        return run.done >= len(self._hooks(run.service.name))

    def _stop(self) -> None:
        run, self._run = self._run, None
        if run is not None and run.scope is not None:
            run.scope.cancel()

    def _set_active(self, now: Service | None) -> None:
        before, self.active = self.active, now
        self._on_change(before, now)

    async def _run_in_turn(self, run: SetupRun, scope: trio.CancelScope) -> None:
        """Run the hooks, once an earlier run that was cancelled has finished."""
        with scope:
            async with self._lock:
                await self._run_hooks(run)
        if self._run is run:
            run.scope = None
            self._set_active(run.service)

    async def _run_hooks(self, run: SetupRun) -> None:
        """Run the pending hooks until all have succeeded, or the run is stopped."""
        pause = FIRST_PAUSE
        while self._run is run and not self._has_finished(run):
            if await self._run_hook(
                self._hooks(run.service.name)[run.done], run.service
            ):
                run.done += 1
                pause = FIRST_PAUSE
            elif self._run is run:
                self._set_active(None)
                await trio.sleep(pause)
                pause = min(2 * pause, MAX_PAUSE)

    async def _run_hook(self, hook: SetUp, service: Service) -> bool:
        """Run one hook; return whether it succeeded."""
        try:
            await result_of(hook(self._decoded(service)))
        except BaseException as error:  # the application's code must not stop the node
            if not is_crash(error):
                raise
            fields = {"peer": service.node, "service": service.name, "hook": hook}
            log(logger, logging.ERROR, "service_failed", error, **fields)
            text = f"{type(error).__name__}: {text_of(error)}"
            self._runtime.notify(ServiceFailed(service.name, service.node, text))
            return False
        return True
