"""The interface through which `TaskRun` hands its steps and waits to `sagas/`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, TypedDict

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from contextlib import AbstractAsyncContextManager

    from clusterkit.actors.limits import Limit


class NoKeywords(TypedDict):
    """Lets type checkers refuse each keyword of a `**` parameter, which only serves an error."""


class StepCall(NamedTuple):
    """The arguments of `TaskRun.step` after the name. Once checked, `timeout` is in seconds."""

    function: Callable[..., Any]
    args: Sequence[Any]
    tries: int | None
    timeout: Any
    limit: Limit | None
    priority: int
    fails_on: Any
    undo: object
    final: object


class StepBackend(Protocol):
    """What runs the steps of a durable task; `StepRunner` implements and explains it."""

    async def step(self, name: str, call: StepCall) -> Any:
        """See `TaskRun.step`."""

    async def update(self, name: str, function: Any, args: Sequence[Any]) -> Any:
        """See `TaskRun.update`."""

    async def until(self, name: str, condition: Any, timeout: object) -> Any:
        """See `TaskRun.until`."""

    async def sleep(self, name: str, duration: object) -> None:
        """See `TaskRun.sleep`."""

    def timeout(self, name: str, duration: object) -> AbstractAsyncContextManager[None]:
        """See `TaskRun.timeout`."""

    async def child(self, name: str, *call: Any) -> Any:
        """See `TaskRun.child`. `call` is the reference, the task, `args` and `kwargs`."""

    async def each(self, name: str, items: Any, function: Any, window: int) -> None:
        """See `TaskRun.each`."""

    @property
    def try_number(self) -> int:
        """See `TaskRun.try_number`."""

    def replay_key(self, message: object) -> str | None:
        """Return the key for a message that a saga sends; None if that is in a step."""

    async def wait_for_tries(self) -> None:
        """Wait on trio for the tries that the method has left behind."""

    def cancel_tries(self) -> None:
        """Cancel the tries of a saga, and those with slots, that the run no longer waits for."""

    def refuse(self) -> None:
        """End all waits, since the run is over."""

    @property
    def is_waiting(self) -> bool:
        """Whether the task only waits."""
