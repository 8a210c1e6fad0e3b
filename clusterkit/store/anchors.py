"""Anchors: the rows of `ck_reminder` by which release 0.2.0 deletes logs without knowing them.

Each deletion of that release removes the key's extra rows in `ck_reminder`, and its other
work leaves unknown extra rows alone. So every log has such a row, and counts only while the
row exists. One further row belongs to no log. If that is missing, the table was emptied or
left out of a backup, and all logs count.
"""

# ruff: noqa: S608 - statements are put together from constants

from typing import Final

ANCHOR: Final = -1
"""The column `every` of an anchor, which no reminder has."""

ANCHOR_KIND: Final = "/next"
"""Follows the entity's kind in the kind of an anchor."""

ANCHOR_KEY: Final = "{newline} || {newline}"
"""Follows the entity's key in the key of an anchor. No reminder has such a name."""

ENABLE_ANCHORS: Final = f"""
insert into ck_reminder (kind, key, name, due, every, stamp, retry)
select '_log{ANCHOR_KIND}', '', '', 0, {ANCHOR}, 0, 0 where not exists (select 1 from ck_log)
on conflict do nothing"""
"""Writes the row that says that no anchor is lost, while the store has no logs yet."""

# With `exists`, PostgreSQL may read all reminders.
LIVE: Final = f"""((select 1 from ck_reminder anchor where anchor.kind = ck_log.kind || '{ANCHOR_KIND}'
      and anchor.key = ck_log.key || {ANCHOR_KEY}
      and anchor.name = cast(ck_log.generation as text)) is not null
    or (select 1 from ck_reminder where kind = '_log{ANCHOR_KIND}' and key = '' and name = '') is null)"""
"""The condition for the rows of `ck_log` that release 0.2.0 has not deleted."""
