"""The format of a *cursor*, the step that says how far a call of `run.each` has come.

The cursor of `run.each("pages", …)` is the step `pages/`, with the verb `each`. The step
`read` of the item at index 7 is `pages/7/read`. If that item calls `run.each("lines", …)`, the
inner cursor is `pages/7/lines/`. When all items have finished, the cursor is done, and the
task stores the step `pages` as an `update`.

The note `items` has three counts, so that the first line of the row shows the progress. The
indexes of the unfinished items follow that line, as a JSON array.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Container

    from clusterkit.store.tasks.step_rows import Step

ITEM_END: Final = "(end)"
"""After an item's prefix, the name of the commit that deletes its steps."""

EACH: Final = "each"
"""The verb of a cursor."""

INDEX: Final = re.compile("(?<=/)(0|[1-9][0-9]*)(?=/)")
"""Matches each part of a step's name that could be the index of an item."""


class ItemCounts(NamedTuple):
    """The progress of one call of `run.each`.

    Attributes:
        total: The number of its items.
        begun: How many items have begun, which is also the index of the next one.
        finished: How many items have returned.
    """

    total: int
    begun: int
    finished: int


class Item(NamedTuple):
    """One item of a call of `run.each`: the name of the call's cursor, and the item's index."""

    cursor: str
    number: int

    @property
    def prefix(self) -> str:
        """What the names of the item's steps begin with."""
        return f"{self.cursor}{self.number}/"


def cursor_of(step: Step) -> ItemCounts | None:
    """Return the progress in a step, or None if it is no cursor. The first line is enough."""
    counts = step.notes.items
    return ItemCounts(*counts[:3]) if step.verb == EACH and counts else None


def unfinished_in(step: Step) -> list[int]:
    """Return the indexes of a cursor's unfinished items, ascending. This needs the whole row."""
    indexes: list[int] = json.loads(step.arguments or b"[]")
    return indexes


def items_of(name: str, cursors: Container[str]) -> list[Item]:
    """Return the items that a step is in, the outermost first.

    `cursors` has the names of the task's cursors, since any other step may have a name such
    as `pages/7/read`, too.
    """
    found = (Item(name[: one.start()], int(one[0])) for one in INDEX.finditer(name))
    return [item for item in found if item.cursor in cursors]
