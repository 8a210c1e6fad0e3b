"""The words for the states of durable tasks and steps, in commands, pages and metrics."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

FAILING_STATES: Final = ("retrying", "held", "stuck")
"""The most urgent is last."""

OPEN_STATES: Final = ("running", "waiting", *FAILING_STATES)
STEP_OUTCOMES: Final = ("done", "rejected", "failed", "timed_out")
TASK_STATES: Final = (*OPEN_STATES, "queued", "cancelled", "gave_up", "no_host")
OUTCOMES: Final = ("done", "cancelled", "failed")


def is_in_line(task: Mapping[str, Any]) -> bool:
    """Return whether a listed task is a run that waits behind another."""
    return bool(task.get("parked") and not task["attempt"] and not task["step"])


def current_step(task: Mapping[str, Any]) -> dict[str, Any] | None:
    """Return the step of a listed task that fails, or else runs, or else waits."""
    step: dict[str, Any] | None = task.get("step")
    if step and step["state"] in FAILING_STATES:
        return step
    return task.get("running") or step


def ending_of(task: Mapping[str, Any]) -> str:
    """Return why a listed task or group no longer follows its method; "" if it does."""
    if not (undo := task.get("undo")):
        return "asked to end" if task.get("asked") else ""
    cause = {"cancelled": "cancel", "failed": "failure"}.get(undo["outcome"], "return")
    if undo["final"]:
        return f"its {cause} waits for a final step"
    return f"undoes after its {cause}"


def progress_text(counts: Mapping[str, Any], state: str = "waiting") -> str:
    """Return how far a call of `run.each` has come. `state` is that of the call's step."""
    parts = [f"{counts['done']:,} of {counts['total']:,} done"]
    if unfinished := counts["unfinished"]:
        parts.append(
            f"{unfinished:,} {'in progress' if state == 'waiting' else 'unfinished'}"
        )
    if failing := counts.get("failing"):
        parts.append(f"{failing:,} of them failing")
    return ", ".join(parts)


def retry_hint(entity: str) -> str:
    """Return the command that resumes the tasks of `kind/key`, as one can paste it."""
    return f"`tasks retry --of {shlex.quote(entity)}`"
