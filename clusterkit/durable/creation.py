"""Delays the creation of a key's row, so that merely watching an entity stores nothing.

When a key has no stored state, its first turn would write what `init` has done, and any
random default. So that turn is *withheld*: it is not passed to the output gate yet. A key in
`always` is exempt, since it runs without any message.

If the key was never deleted, the withheld turn goes to the gate as soon as a call, cast or
post that is not read-only begins its turn. A watcher of a feed sends no such message.
Otherwise the withheld turn commits only with a turn that changes the state, a reminder or a
durable task, or that pauses or resumes a limit after `init` has also done so.
Until that commit, a feed's snapshot sees empty `Log`s; see `logs`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.durable.turn import Turn

if TYPE_CHECKING:
    from clusterkit.durable.activation import DurableActivation


def withhold(activation: DurableActivation, first: Turn) -> None:
    """Hold the `init` turn back from the gate, but still start its non-durable tasks."""
    activation.withheld, volatile = first, Turn(activation)
    # If `init` has called `delete`, the entity would read no posts until `init` is committed.
    # But that commit now waits for a message, which may be a post. So let it read posts.
    activation.deleting = None
    if activation.tasks is not None:
        activation.tasks.withhold(first, volatile)
    if volatile.has_effects:
        activation.gate.add(volatile)


def release_for_change(activation: DurableActivation, turn: Turn) -> None:
    """Commit the first turn together with `turn`, if `turn` has changed the entity."""
    if turn.deleted is not None:  # the posts of `init` must not survive the deletion
        discard(activation)
    elif turn.changes_value or activation.tasks in turn.sources or _sets_reminder(turn):
        release(activation)
    elif turn.pauses and activation.withheld and activation.withheld.pauses:
        # Otherwise a pause by `init` would commit later, and override this turn's resume.
        release(activation)


def _sets_reminder(turn: Turn) -> bool:
    """Return whether a turn sets a reminder, or cancels a reminder that `init` has set."""
    first = turn.activation.withheld
    planned = first.reminders.schedules if first and first.reminders else {}
    changed = turn.reminders.schedules if turn.reminders else {}
    return any(new or name in planned for name, new in changed.items())


def discard(activation: DurableActivation) -> None:
    """Drop the withheld `init` turn, because the run ends or the key is deleted."""
    first, activation.withheld = activation.withheld, None
    if first is not None and activation.tasks is not None:
        activation.tasks.forget(first)


def release(activation: DurableActivation) -> None:
    """Pass the withheld `init` turn to the gate, to be committed."""
    first, activation.withheld = activation.withheld, None
    if first is not None:
        if activation.tasks is not None:
            activation.tasks.open_withheld(first)
        activation.gate.add(first)
