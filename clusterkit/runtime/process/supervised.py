"""The process of an actor that has children, or a supervisor."""

from __future__ import annotations

import logging
from math import inf
from traceback import walk_tb
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast as typed

import trio

from clusterkit.actors.classes.class_options import setting
from clusterkit.actors.secrecy import as_logged
from clusterkit.actors.supervisor import Supervisor
from clusterkit.actors.time_limits import raising_line
from clusterkit.errors import ActorDown, RemoteFault
from clusterkit.runtime.faults import describe, text_of
from clusterkit.runtime.process.crash_log import handler_of
from clusterkit.runtime.process.crashes import crash_with_group
from clusterkit.runtime.process.mailbox import count
from clusterkit.runtime.process.named import NamedProcess
from clusterkit.runtime.process.restart_strategy import Children
from clusterkit.structured_logging import log
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine

    from clusterkit.actors.ref import ActorRef
    from clusterkit.actors.server import GenServer
    from clusterkit.errors import ChildGaveUp
    from clusterkit.runtime.local_peer import Origin
    from clusterkit.runtime.process.lifecycle import StopRequest
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime

R = TypeVar("R")

logger = logging.getLogger("clusterkit.actors")

HANDLER_SHARE: Final = 0.8
"""Share of an actor's time limit for stopping in which its current handler, and then its
children, may finish. The rest is for `terminate`."""


class SupervisedProcess(NamedProcess):
    """One actor of a supervision tree, across restarts.

    Args:
        runtime: The node's.
        factory: As for `NamedProcess`.
        server: The first instance.
        siblings: The children of its supervisor, this one included; None for a root.

    Attributes:
        children: The children of the present run; None if it is no supervisor.
        siblings: As given.
        runs: Whether an instance exists, from before its `init` until after its
            `terminate`.
        due: When a pause before a restart ends.
    """

    __slots__ = (
        "_ends_at",
        "_restarts_with_others",
        "_scope",
        "_terminates",
        "children",
        "due",
        "runs",
        "siblings",
    )

    def __init__(
        self,
        runtime: Runtime,
        factory: Callable[[], GenServer] | None,
        server: GenServer,
        siblings: Children | None,
    ) -> None:
        super().__init__(runtime, factory, server)
        self.siblings = siblings
        self.children: Children | None = None
        self.runs = True
        self._restarts_with_others = self._terminates = False
        self.due = 0.0
        self._ends_at = inf
        self._scope = trio.CancelScope()

    @property
    def supervisor(self) -> str:
        """Name of the actor's supervisor, "" without one."""
        return self.siblings.supervisor.name if self.siblings is not None else ""

    @property
    def is_leaving(self) -> bool:
        """Whether the actor was asked to end, for good or for a restart."""
        return self.stop_request is not None or self._ends_at < inf

    @property
    def takes_calls(self) -> bool:
        """Whether it would answer a call; a supervisor does while its children end."""
        has_children = self.children is not None and not self.children.have_ended()
        return has_children or super().takes_calls

    def has_in_tree(self, task: trio.lowlevel.Task | None) -> bool:
        """Return whether a task belongs to the actor or to one below it."""
        below = self.children.members if self.children is not None else ()
        return self.owns(task) or any(child.has_in_tree(task) for child in below)

    def abort_drain(self) -> None:
        """Let the actor and those below it stop without waiting for answers."""
        for child in self.children.members if self.children is not None else ():
            child.abort_drain()
        super().abort_drain()

    def request_stop(self) -> StopRequest:
        """Ask the actor to stop, and wake the tasks that wait for it or its children."""
        request = super().request_stop()
        if self.siblings is not None and not request.done.is_set():
            self.siblings.stops(self)
        if self.children is not None:
            self.children.proceed()
        return request

    async def start_child(
        self, name: str | None, server: Any, args: tuple[Any, ...], kwargs: Any
    ) -> ActorRef[Any]:
        """Start a child of this supervisor; see `Supervisor.start_child`."""
        return await self.runtime.start_process(
            name, server, args, kwargs, siblings=self.children
        )

    def survives(
        self, error: BaseException, record: list[Any], origin: Origin | None
    ) -> bool:
        """Fail only the message whose `start_child` has failed; the children go on."""
        if super().survives(error, record, origin):
            return True
        if self.children is None or not _is_failed_start(error):
            return False
        is_call = record[m.KIND] in m.ASKS
        handler = handler_of(record)
        raised = as_logged(error, type(self.server), handler)
        if is_call:
            origin = typed("Origin", origin)
            fault = RemoteFault(type(error).__name__, text_of(raised))
            self.runtime.inbound_calls.fail(origin, record, fault)
            origin.flush()
        level = logging.WARNING if is_call else logging.ERROR  # no caller learns of it
        fields = {
            "actor": self.name,
            "error": describe(raised),
            "at": raising_line(error),
            "handler": handler,
        }
        log(logger, level, "child_not_started", raised, **fields)
        return True

    # End within a limited time.

    def end_run_within(self, seconds: float) -> None:
        """End the present run, to begin another one; do nothing if it is ending."""
        if self._ends_at == inf:
            self.limit(trio.current_time() + seconds)
            self.exit("shutdown")

    def limit(self, until: float) -> None:
        """Cancel the actor if it still runs at `until`; cancel its children earlier."""
        if until < self._ends_at:
            self._ends_at = until
            self._scope.deadline = until if self._terminates else _share_of(until)
            self._limit_children(_share_of(until))

    def _limit_children(self, until: float) -> None:
        """Cancel the children at `until`, and ask all of them to stop well before then."""
        if self.children is not None and not self.children.have_ended():
            self.children.limit(until)
            self.runtime.spawn(self.children.hurry, _share_of(until), name=self.name)

    def limit_children(self, deadline: float) -> None:
        """Cancel children before the node ends, where a `terminate` waits for them."""
        if type(self.server).terminate is not Supervisor.terminate:
            self._limit_children(_share_of(deadline))
        elif self.children is not None:
            for child in self.children.members:
                child.limit_children(deadline)

    async def hurry_children(self, until: float) -> None:
        """Ask all its children to stop by a time; see `Children.hurry`."""
        if self.children is not None:
            await self.children.hurry(until)

    def apart_from(self, task: trio.lowlevel.Task) -> list[Process]:
        """Return the largest supervision subtrees that can stop while `task` keeps running."""
        if (whole := super().apart_from(task)) or self.children is None:
            return whole
        latest_first = reversed(self.children.members)
        return [each for child in latest_first for each in child.apart_from(task)]

    async def _begin(self) -> str | None:
        server = self.server
        if isinstance(server, Supervisor):
            self.children = Children(self, server)
            if self._ends_at < inf:  # it was asked to end before it began
                self._limit_children(_share_of(self._ends_at))
        reason = await self._within_limit(super()._begin())
        if reason is not None:
            if self.startup is not None and self.crash is None:
                self.crash = ActorDown(
                    f"{self.name} had to end before its init had returned; start it "
                    "again"
                )
            await self._end_children(reason)
        elif self.siblings is not None:
            self.siblings.began(self)
        return reason

    def handle_messages(self) -> Coroutine[Any, Any, str]:
        """Handle messages as `Loop` does, within the actor's time limit for stopping."""
        return self._within_limit(super().handle_messages())

    async def _within_limit(self, step: Awaitable[R]) -> R | str:
        """Run a step of the actor, within its time limit for stopping.

        Returns:
            What the step returns, or why the run ends if the step was cancelled.
        """
        try:
            with trio.CancelScope(deadline=self._scope.deadline) as self._scope:
                return await step
        except BaseExceptionGroup as group:  # it crashed while it was cancelled
            return crash_with_group(self, group)
        log(logger, logging.WARNING, "actor_cut", actor=self.name)
        self.drain_aborted = True
        return "shutdown"

    async def _terminate(self, reason: str) -> None:
        self._terminates = True
        with trio.CancelScope(deadline=self._ends_at) as self._scope:
            await super()._terminate(reason)

    # End the children first.

    async def _drain(self, reason: str) -> str:
        if self.siblings is not None:
            self.siblings.went_down(self)
        await self._end_children(reason)
        return await super()._drain(self._reason(reason))

    async def _end_children(self, reason: str) -> None:
        """End all children. Meanwhile answer calls, unless the actor has crashed."""
        children = self.children
        if children is None or children.have_ended():
            return
        self.runtime.spawn(self._run_end_of, children, name=self.name)
        while self.crash is None and not self.drain_aborted:
            self.exit_reason = None
            await self.handle_messages()
            if children.have_ended():
                return
        self.end_run()
        self.runtime.restart_casts.return_queued(self)
        self._lose(count(self.ended or ()), self._reason(reason))
        self.ended = []
        await self._wait(lambda: 0.0 if children.have_ended() else inf)

    def _reason(self, reason: str) -> str:
        """Return why the run ends, given why it would have ended without a crash."""
        return reason if self.crash is None else type(self.crash).__name__

    async def _run_end_of(self, children: Children) -> None:
        await children.end(restarts=self.stop_request is None)
        self.exit("shutdown")

    # Begin again in order.

    async def run(self) -> None:
        """Run the actor, and restart it as often as it is allowed."""
        try:
            await super().run()
        finally:
            if self.siblings is not None:
                self.siblings.remove(self)

    def _clean_up(self, reason: str) -> None:
        super()._clean_up(reason)
        self.runs = self._terminates = False
        self._ends_at = inf
        self._scope = trio.CancelScope()
        if self.siblings is not None:
            self.siblings.went_down(self)  # an exception group skips `_drain`
            self._restarts_with_others = self.siblings.restarts_with_others(self)

    def _wants_restart(self, crash: BaseException | None) -> bool:
        if self._restarts_with_others:
            return bool(setting(self.server, "restart") != "temporary")
        return super()._wants_restart(crash)

    def _pause_after(self, why: str) -> float | None:
        return 0.0 if self._restarts_with_others else super()._pause_after(why)

    async def _may_begin(self, pause: float, why: str) -> bool:
        siblings = self.siblings
        if siblings is None:
            may = await super()._may_begin(pause, why)
        else:
            if pause:
                self._report_pause(pause, why)
            self.runs = False
            self.due = trio.current_time() + pause
            if self._restarts_with_others:
                self._restarts_with_others = False
                siblings.ended(self)
            else:
                siblings.crashed(self)
            await self._wait(lambda: self._next_look(siblings))
            may = self.stop_request is None
        self.runs = may
        return may

    def _next_look(self, siblings: Children) -> float:
        """Return when to check again whether it is the turn of this child."""
        if self.stop_request is not None:
            return 0.0
        if self.due > trio.current_time() or siblings.is_turn_of(self):
            return self.due
        return inf

    def _give_up(self, why: str) -> None:
        siblings = self.siblings
        if (
            siblings is None
            or siblings.are_ending
            or self.stop_request is not None
            or setting(self.server, "restart") == "temporary"
        ):
            super()._give_up(why)
        else:
            siblings.gave_up(self, f"{why} ({self._limit()})")

    def fail_with(self, error: ChildGaveUp) -> None:
        """Crash this supervisor after its present message."""
        if self.crash is None and self.stop_request is None:
            self.end_run()
            self.exit(self.report_crash(error, None))


def _is_failed_start(error: BaseException) -> bool:
    """Return whether `start_child` has raised an error, or all errors of a group."""
    start = SupervisedProcess.start_child.__code__
    if any(frame.f_code is start for frame, _ in walk_tb(error.__traceback__)):
        return True
    return isinstance(error, BaseExceptionGroup) and all(
        map(_is_failed_start, error.exceptions)
    )


def _share_of(until: float) -> float:
    """Return when the handler and the children of an actor have to end.

    Args:
        until: When the actor itself has to end.
    """
    now = trio.current_time()
    return now + HANDLER_SHARE * max(until - now, 0.0)
