"""Anchors: the rows of `ck_reminder` by which release 0.2.0 deletes logs without knowing them.

Each deletion of that release removes the key's extra rows in `ck_reminder`. So every log has
such a row, its *anchor*. It also has a *control row*, which that deletion leaves. A log is
deleted if only its control row is left.

Reminders are also dropped, emptied by hand, or left out of a backup. That takes the control
row, too, and so the log still counts. The control row sorts first, for a drop in steps.

That deletion needs a line break in the anchor's key, and an edit of a dump can change line
breaks. So an anchor counts with any of them, and the `cleaner` puts its key right.
"""

# ruff: noqa: S608 - statements are put together from constants

from typing import Final

ANCHOR: Final = -1
"""The column `every` of both rows, which no reminder has."""

ANCHOR_KIND: Final = "/next"
"""Follows the entity's kind in the kind of both rows."""

ANCHOR_KEY: Final = "{newline} || {newline}"
"""Follows the entity's key in the key of an anchor. No reminder has such a name."""

# With `exists`, PostgreSQL may read all reminders.
_ROW: Final = f"""select 1 from ck_reminder anchor where anchor.kind = ck_log.kind || '{ANCHOR_KIND}'
      and anchor.name = cast(ck_log.generation as text) and anchor.key"""
_NO_CONTROL: Final = f"({_ROW} = ck_log.key) is null"

INTACT: Final = f"""(({_ROW} = ck_log.key || {ANCHOR_KEY}) is not null
    or {_NO_CONTROL})"""
"""The condition for the rows of `ck_log` whose anchor is neither deleted nor edited."""

# No key of an entity has a character below a space.
LIVE: Final = f"""(({_ROW} > ck_log.key
      and anchor.key < ck_log.key || ' ' order by anchor.key limit 1) is not null
    or {_NO_CONTROL})"""
"""The condition for the rows of `ck_log` that release 0.2.0 has not deleted."""
