"""Notices that a task does not repeat what it did at an earlier start."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.errors import ConfigError

if TYPE_CHECKING:
    from clusterkit.entities.durable.tasks.step_runner import StepRunner

REMEDY: Final = (
    "code outside of steps runs at each start, so take the time, random values and each "
    "decision from a step"
)


def report_divergence(
    runner: StepRunner, name: str, what: str, remedy: str = REMEDY
) -> None:
    """Make a saga stuck, and raise `NoTurn`. A plain task logs `task_diverged`, and goes on.

    Args:
        runner: The run that has diverged.
        name: The step at which that shows.
        what: Completes "the step 'a' of the task b ...". It quotes no value.
        remedy: What the author of the task should change.
    """
    record = runner.record
    text = f"{record.label_of(name)} {what}"
    if record.spec.is_saga:
        runner.make_stuck(ConfigError(f"{text}; {remedy}"))
        raise runner.run.no_turn()
    runner.tasks.recovery.report(
        "task_diverged",
        record.spec.name,
        entity=runner.tasks.activation.name,
        task=record.label,
        step=name,
        reason=text,
        remedy=remedy,
    )
