"""`StepCall`: the arguments of `TaskRun.step`, once they are checked."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from clusterkit.actors.limits import Limit


class StepCall(NamedTuple):
    """What each try of a step needs. `seconds` is its timeout, or `inf`."""

    function: Callable[..., Any]
    args: Sequence[Any]
    tries: int | None
    fails_on: object
    seconds: float
    limit: Limit | None
