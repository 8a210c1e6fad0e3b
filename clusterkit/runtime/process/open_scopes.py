"""The nurseries and cancel scopes that an actor keeps open from one method to the next.

trio wants a task to close its scopes in the reverse order of their opening. But the node has
scopes of its own around `init`, the message loop and `terminate`. So after each of these it
takes the actor's scopes off the task, and puts them back inside its own next scope. The tasks
in the actor's nurseries run on meanwhile. A cancellation of the actor's scopes thus reaches
only the actor's code, as a crash.

After a crash, `terminate` runs outside of these scopes, since they may be cancelled. It can
still close them: trio lets a task close a scope that is marked as abandoned.

trio has no public API to move scopes. If the private API fails its probe at import, the
scopes stay where they are, and `FAILED` says so.

`timed_scopes` reads the same private records, to find the timers of a durable task.
"""

# ruff: noqa: SLF001

from __future__ import annotations

from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from weakref import ref

import trio
from trio.lowlevel import Task, current_task

from clusterkit.runtime.crash_barrier import is_crash, leaves
from clusterkit.runtime.process.crash_hints import WHERE_TO_OPEN
from clusterkit.trio_internals import FAILED, Interrupted, expect, failure_of, interrupt

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sized

    from clusterkit.runtime.process.loop import Loop


class OpenScopes:
    """Detaches the scopes that a task has opened since `innermost` returned `outer`."""

    def __init__(self, task: Any, outer: Any) -> None:
        self._task = task
        self._nurseries = _nurseries_in(task, outer)
        for nursery in self._nurseries:
            task._child_nurseries.remove(nursery)
        self._statuses: list[Any] = []  # trio's record of each scope, innermost first
        status = task._cancel_status
        while status is not outer and status is not None:
            self._statuses.append(status)
            status = status.parent
        task._activate_cancel_status(outer)
        if self._statuses:
            self._statuses[-1].parent = task.parent_nursery._cancel_status

    def put_back(self) -> None:
        """Make the detached scopes the innermost scopes of the task."""
        self._task._child_nurseries.extend(self._nurseries)
        if self._statuses:
            self._statuses[-1].parent = self._task._cancel_status
            self._task._activate_cancel_status(self._statuses[0])

    @property
    def is_cancelled(self) -> bool:
        """Whether one of the scopes is cancelled."""
        return any(status._scope.cancel_called for status in self._statuses)

    @contextmanager
    def closable(self) -> Iterator[None]:
        """Let a block close the scopes from outside; then put back those still open."""
        task = self._task
        task._child_nurseries.extend(self._nurseries)
        for status in self._statuses:
            status.abandoned_by_misnesting = True
        try:
            yield
        finally:
            for status in reversed(self._statuses):
                if status._scope._cancel_status is status:
                    status.abandoned_by_misnesting = False
                    status.parent = task._cancel_status
                    task._activate_cancel_status(status)

    def cause_of(self, crash: BaseException) -> BaseException:
        """Return the error that has cancelled the scopes if `crash` is a cancellation.

        Without such an error, return a `RuntimeError`. Any other crash is returned unchanged.
        """
        if not any(isinstance(one, trio.Cancelled) for one in leaves(crash)):
            return crash
        raised = [e for nursery in self._nurseries for e in nursery._pending_excs]
        for error in (one for each in (*raised, crash) for one in leaves(each)):
            if not isinstance(error, trio.Cancelled):
                return error
        text = "a nursery or cancel scope that the actor keeps open was cancelled"
        return RuntimeError(f"{text}; {WHERE_TO_OPEN}")

    async def close(self) -> RuntimeError:
        """Cancel the scopes and wait for their tasks; return the error to report."""
        error = RuntimeError(
            f"a nursery or cancel scope was left open; {WHERE_TO_OPEN}"
        )
        self.put_back()
        for status in self._statuses:
            status._scope.cancel()
        for nursery in reversed(self._nurseries):
            if group := await nursery._nested_child_finished(None):
                error.__cause__ = group.split(trio.Cancelled)[1] or error.__cause__
        for status in self._statuses:
            status._scope.__exit__(None, None, None)
        return error


def _nurseries_in(task: Any, outer: object) -> list[Any]:
    return [n for n in task._child_nurseries if not n._cancel_status.encloses(outer)]


class _GuardedNurseries(list[Any]):
    """Replaces trio's list of a task's nurseries, so that each new one ends in `_leave`."""

    __slots__ = ()

    def append(self, nursery: Any) -> None:
        # A cycle would hold the task, and keep an entity from hibernating.
        nursery._nested_child_finished = partial(_leave, ref(nursery))
        super().append(nursery)


async def _leave(reference: ref[Any], error: BaseException | None) -> Any:
    """End the block of a nursery, but only if it is the current task's innermost nursery.

    Anything else would corrupt trio's scheduler. The garbage collector tries it when it
    closes the generator of a forgotten context manager.
    """
    nursery: Any = reference()
    if current_task().child_nurseries[-1:] != [nursery]:
        nursery.cancel_scope.cancel()
        raise error or RuntimeError(
            f"this nursery cannot be closed here; {WHERE_TO_OPEN}"
        )
    return await type(nursery)._nested_child_finished(nursery, error)


def innermost(task: Task) -> object:
    """Return the innermost scope of a task, for `take_off`; guard its later nurseries."""
    if not CAN_READ:
        return None
    if type(task._child_nurseries) is list:
        task._child_nurseries = _GuardedNurseries(task._child_nurseries)
    return task._cancel_status


def take_off(task: Task, outer: object) -> OpenScopes | None:
    """Take the scopes inside `outer` off the current task; None if there are none."""
    if outer is None or (
        task._cancel_status is outer
        and not (task._child_nurseries and _nurseries_in(task, outer))
    ):
        return None
    return OpenScopes(task, outer)


def enter_scopes(loop: Loop, task: Task) -> object:
    """Put the scopes of an actor back on its task; return `outer` for `take_off`."""
    outer = innermost(task)
    if loop.scopes is not None:
        loop.scopes.put_back()
    loop.open_nurseries = len(nurseries_of(task))
    return outer


@contextmanager
def in_scopes(loop: Loop) -> Iterator[None]:
    """Run `init` or `terminate` inside the scopes of the actor; after a crash, outside."""
    task, scopes = current_task(), loop.scopes
    around: AbstractContextManager[None] = nullcontext()
    if scopes is not None and (loop.crash is not None or scopes.is_cancelled):
        outer, around = innermost(task), _outside(scopes, loop)
    else:
        outer = enter_scopes(loop, task)
    try:
        with around:
            yield
    except BaseException as error:
        loop.scopes = take_off(task, outer)
        if loop.scopes is None or not is_crash(error):
            raise
        raise loop.scopes.cause_of(error)  # noqa: B904 - it keeps its own cause
    loop.scopes = take_off(task, outer)


@contextmanager
def _outside(scopes: OpenScopes, loop: Loop) -> Iterator[None]:
    """Run `terminate` outside of the scopes; limit its time if a scope is cancelled.

    A client that `terminate` closes may wait for its own failed task, and rely on the scope's
    cancellation to end that wait.
    """
    task, seconds = current_task(), loop.runtime.config.drain_timeout
    text = f"terminate was cut after {seconds:g} s, since a scope of the actor is cancelled"
    timer: Any

    def check() -> None:
        nonlocal timer
        timer = loop.runtime.timers.call_after(max(seconds, 1.0), check)
        if scopes.is_cancelled:
            interrupt(task, Interrupted(text))

    timer = loop.runtime.timers.call_after(seconds, check)
    try:
        with scopes.closable():
            yield
    finally:
        timer.cancel()


async def close_scopes(loop: Loop, *, report: bool) -> None:
    """Close what an instance has left open; with `report`, log that as its fault."""
    scopes, loop.scopes = loop.scopes, None
    if scopes is not None:
        error = await scopes.close()
        if report:
            loop.log_crash(error, "terminate")


class _Nurseries:
    def __init__(self, task: Task) -> None:
        self._task = task

    def __len__(self) -> int:
        return len(self._task.child_nurseries)


def nurseries_of(task: Task) -> Sized:
    """Return a live view of the open nurseries of a task."""
    return task._child_nurseries if CAN_READ else _Nurseries(task)


class Position(NamedTuple):
    """A task at some moment, with trio's record of its innermost scope, and its nurseries."""

    task: Task
    status: Any
    nurseries: list[trio.Nursery]


def position_of(task: Task) -> Position:
    """Return where a task is now. This needs `CAN_READ`."""
    return Position(task, task._cancel_status, task.child_nurseries)


def timed_scopes(root: Task, ends: Iterable[Position]) -> Iterator[trio.CancelScope]:
    """Yield the scopes with a deadline that a task and its descendants have open.

    It leaves out what a task has opened since its position in `ends`.
    """
    known, tasks = {end.task: end for end in ends}, [root]
    for task in tasks:
        _, status, nurseries = known.get(task) or position_of(task)
        parent: Any = task.parent_nursery
        while status is not None and status is not parent._cancel_status:
            if status._scope.deadline < inf:
                yield status._scope
            status = status.parent
        tasks += [child for nursery in nurseries for child in nursery.child_tasks]


async def _probe() -> None:
    task = current_task()
    before, task._child_nurseries = task._cancel_status, _GuardedNurseries()
    with trio.move_on_after(3600) as timed:
        outer = task._cancel_status
        nursery = await trio.open_nursery().__aenter__()
        nursery.start_soon(trio.sleep_forever)
        expect("a deadline shows", holds=[*timed_scopes(task, ())] == [timed])
        inner = trio.CancelScope(deadline=-inf).__enter__()
        with OpenScopes(task, outer).closable():
            await trio.lowlevel.checkpoint()
            inner.__exit__(None, None, None)
        scopes = OpenScopes(task, outer)
    expect("no task has failed", holds=not nursery._pending_excs)
    await scopes.close()
    expect("its tasks have ended", holds=not nursery.child_tasks)
    expect("no scope is left", holds=task._cancel_status is before)


if (_failure := failure_of(partial(trio.run, _probe))) is not None:
    FAILED["open_scopes"] = _failure
CAN_READ: Final = _failure is None
"""Whether this trio keeps its scopes as this module expects."""
