"""The view `ck_entity_log`, which shows the entries of logs to SQL."""

from __future__ import annotations

from typing import Final

from clusterkit.store.logs.anchors import HAS_ANCHOR

# This uses a subquery, because with a join the planner reads and sorts a whole log to find
# its last entries. The query checks only the anchor, and not the key's state, because
# readers of the view may have no privileges on `ck_state`.
_ENTRIES: Final = f"""\
select kind, key, name as log, number, at, data from ck_log_entry entry
  where (select 1 from ck_log where kind = entry.kind and key = entry.key
    and name = entry.name and generation = entry.generation
    and entry.number between first and last and {HAS_ANCHOR}) is not null"""  # noqa: S608

_LOG_ROWS: Final = f"""\
create function ck_log_values() returns table
  (kind text, key text, log text, number bigint, at bigint, data bytea) language sql stable as $$
  {_ENTRIES} $$"""

_POSTGRES_LOG_VIEW: Final = """\
create view ck_entity_log as
  select kind collate "C", key collate "C", log collate "C", number,
    timestamptz 'epoch' + at * interval '1 microsecond' as at,
    case when stored ->> 'version' ~ '^[0-9]+$' then (stored ->> 'version')::numeric end
      as version, stored -> 'state' as value
  from ck_log_values(), ck_json(data) stored"""

_SQLITE_LOG_VIEW: Final = f"""\
create view if not exists ck_entity_log as
  select kind, key, log, number,
    strftime('%Y-%m-%d %H:%M:%f', at / 1e6, 'unixepoch') as at,
    json_extract(stored, '$.version') as version,
    iif(stored is null, null, json_quote(json_extract(stored, '$.state'))) as value
  from (select *, iif(json_valid(cast(data as text)), cast(data as text), null) as stored
    from ({_ENTRIES}))"""  # noqa: S608
LOG_OBJECTS: Final = {
    "sqlite": {"entity_log": _SQLITE_LOG_VIEW},
    "postgresql": {"log_values": _LOG_ROWS, "entity_log": _POSTGRES_LOG_VIEW},
}

LOG_REPLACEMENT: Final = {
    "sqlite": ("drop view ck_entity_log", _SQLITE_LOG_VIEW),
    "postgresql": (_LOG_ROWS.replace("create", "create or replace", 1),),
}
"""The statements that replace an older `ck_entity_log`. Grants on the view, and other views
that read it, stay in place."""
