"""The reminders of a durable entity: what a turn does to them joins its commit.

A turn collects new schedules, and the commit replaces the rows by them. Only the entity
sets or ends its reminders, so the check of its version covers what the turn has read.
A read waits for the earlier turns, whose rows the store may not have yet.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from clusterkit.actors.runner import run_method
from clusterkit.entities.durable.answers.ticket import message_id
from clusterkit.entities.durable.parts import reminder_rows
from clusterkit.entities.reminders.arguments import checked_name, checked_timing
from clusterkit.entities.reminders.reminders import listed, name_in
from clusterkit.entities.reminders.rows import rows_of
from clusterkit.entities.reminders.schedule import (
    STAMP_BITS,
    ensured,
    handled,
    replaced,
)
from clusterkit.errors import ConfigError, NoSuchHandler, StoreError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from clusterkit.actors.entity import Reminder
    from clusterkit.entities.durable.turn import Turn
    from clusterkit.entities.reminders.schedule import Schedule
    from clusterkit.entities.reminders.table import ReminderTable
    from clusterkit.store.engine import Row
    from clusterkit.store.parts import Part

T = TypeVar("T")


class Changes:
    """What turns have done to the reminders of their entity.

    Attributes:
        schedules: The new schedules by name; None for a reminder that has ended.
        is_cleared: Whether all other reminders are removed.
    """

    __slots__ = ("is_cleared", "schedules")

    def __init__(self) -> None:
        self.schedules: dict[str, Schedule | None] = {}
        self.is_cleared = False

    def clear(self) -> None:
        """Remove all reminders."""
        self.schedules, self.is_cleared = {}, True

    def extend(self, later: Changes) -> None:
        """Add the changes of a later turn."""
        if later.is_cleared:
            self.clear()
        self.schedules.update(later.schedules)


class _Rows:
    """The `Source` of the rows of all entities."""

    def take_rows(self, turns: Sequence[Turn]) -> Mapping[Part, Sequence[Row]]:
        changes, last = Changes(), turns[-1]
        for turn in turns:
            if turn.reminders is not None:
                changes.extend(turn.reminders)
        if written := [kept for kept in changes.schedules.values() if kept]:
            table = _table(last)
            last.after_commit(lambda: table.note(written, table.estimate()))
        kind, key = last.activation.kind.name, last.activation.key
        rows = {
            name: rows_of(kind, (key, name), kept)
            for name, kept in changes.schedules.items()
        }
        return reminder_rows(kind, key, rows, cleared=changes.is_cleared)


_ROWS: Final = _Rows()


async def remind(
    turn: Turn, name: str, times: tuple[object, object, object, object]
) -> None:
    """Set a reminder with `at`, `after`, `every` and `zone`; see `Entity.remind`."""
    activation, table = turn.activation, _table(turn)
    name, timing = checked_name(name), checked_timing(*times)
    if timing.has_first_time and not activation.is_in_init:
        kept, now = None, await _ask(turn, table.now)
    else:
        kept, now = await _current(turn, name)
    stamp = activation.host.store.database().rng.getrandbits(STAMP_BITS)
    new = (ensured if activation.is_in_init else replaced)(timing, stamp, kept, now)
    if new != kept:
        _changes(turn).schedules[name] = new
    if activation.is_in_init and new.stamp == stamp:
        activation.host.reminders.warn_if_past(activation, name, new, now)


def cancel(turn: Turn, name: str) -> None:
    """Remove a reminder; see `Entity.cancel_reminder`."""
    _table(turn)
    name = checked_name(name)
    _changes(turn).schedules[name] = None


def clear(turn: Turn) -> None:
    """Remove all reminders of the entity."""
    _changes(turn).clear()


async def list_all(turn: Turn) -> tuple[Reminder, ...]:
    """Return the reminders as this turn has left them so far."""
    found, now = await _read(turn, partial(_table(turn).of_key, turn.activation.key))
    names = [*found, *(turn.reminders.schedules if turn.reminders else ())]
    return listed({n: _as_changed(turn, n, found.get(n)) for n in names}, now)


async def handle(turn: Turn, args: list[Any]) -> bool:
    """Answer `REMIND`: run the hook if the reminder is still due, and record that.

    Raises:
        NoSuchHandler: This host, unlike the caller, lacks the hook or the reminder's zone.
        Exception: Whatever the hook raised.
    """
    name, activation = name_in(args), turn.activation
    try:
        due, now = await _current(turn, name)
        if due is None or due.due > now:
            return True
        reminder, advanced = due.reminder(name, now), due.advanced(now)
    except ConfigError as error:
        raise NoSuchHandler(str(error)) from error
    parts = "reminder", activation.name, name, due.stamp, due.due
    turn.message_id = partial(message_id, *parts)
    await run_method(activation.entity, activation.entity.handle_reminder, reminder)
    kept = _as_changed(turn, name, due)
    _changes(turn).schedules[name] = handled(due, advanced, kept, now)
    return True


async def _current(turn: Turn, name: str) -> tuple[Schedule | None, int]:
    """Return a reminder as this turn has left it so far, and the store's time."""
    which = turn.activation.key, name
    kept, now = await _read(turn, partial(_table(turn).of_id, which))
    return _as_changed(turn, name, kept), now


def _as_changed(turn: Turn, name: str, stored: Schedule | None) -> Schedule | None:
    """Return what the turn has made of a stored reminder."""
    changes: Changes | None = turn.reminders
    if changes is None:
        return stored
    return changes.schedules.get(name, None if changes.is_cleared else stored)


async def _read(turn: Turn, request: Callable[[], Awaitable[T]]) -> T:
    """Read rows, once the store has those of the earlier turns."""
    await turn.activation.committed()
    return await _ask(turn, request)


async def _ask(turn: Turn, request: Callable[[], Awaitable[T]]) -> T:
    """Ask the store. If that fails, the turn fails as if its commit had: it is repeated.

    Raises:
        NotSaved: The store has failed.
    """
    activation = turn.activation
    try:
        answer = await request()
    except StoreError as error:
        turn.require_open("a reminder")
        await activation.committed()  # or `fail` would leave earlier turns in doubt
        activation.gate.fail(error)
        raise activation.gate.not_saved() from error
    turn.require_open("a reminder")
    return answer


def _changes(turn: Turn) -> Changes:
    if turn.reminders is None:
        turn.reminders = Changes()
        turn.add_source(_ROWS)
    changes: Changes = turn.reminders
    return changes


def _table(turn: Turn) -> ReminderTable:
    return turn.activation.host.reminders.table_of(turn.activation)
