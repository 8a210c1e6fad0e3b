"""Anchors: the rows of `ck_reminder` that reveal a deletion which has left `ck_log` alone.

Release 0.2.0 has deleted keys in that way, and a user without rights on the logs still does.
Each deletion removes the key's extra rows in `ck_reminder`. So every log has such a row, its
*anchor*. It also has a *control row*, which stays. If both are missing, the reminders were
dropped or not restored. The control row sorts first, for a drop in steps.

An edit of a dump can damage or lose an anchor, too. So a log without one is deleted only if
its key has no state, or if the deletion has marked its control row. Otherwise the `cleaner`
writes the anchor again, since release 0.3.0 and the view `ck_entity_log` go by it alone.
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
HAS_ANCHOR: Final = f"""(({_ROW} > ck_log.key
      and anchor.key < ck_log.key || ' ' order by anchor.key limit 1) is not null
    or {_NO_CONTROL})"""
"""As `INTACT`, but the anchor may have any line breaks."""

KEY_LIVES: Final = f"""(({_ROW} = ck_log.key and anchor.stamp = 0) is not null
    and (select 1 from ck_state living where living.kind = ck_log.kind
      and living.key = ck_log.key and living.value is not null) is not null)"""
"""The condition for the rows of `ck_log` with a state, and a control row without a mark."""

# Release 0.3.0 begins a log anew if its anchor is missing. The new head then counts.
LIVE: Final = f"""({HAS_ANCHOR} or ({KEY_LIVES} and (select count(*) from ck_log twin
    where twin.kind = ck_log.kind and twin.key = ck_log.key and twin.name = ck_log.name) = 1))"""
"""The condition for the rows of `ck_log` that can be read."""
