"""The views `ck_entity` and `ck_entity_log`, and the functions for them and for indexes."""

from __future__ import annotations

from typing import Final

from clusterkit.store.logs.anchors import HAS_ANCHOR

# Indexes hold what these two functions have returned, so a change needs new names.
_JSON: Final = """\
create function ck_json(value bytea) returns jsonb
language plpgsql immutable strict cost 1000 as $$
begin
  if substring(value for 2) <> decode('7b22', 'hex') then return null; end if;
  return convert_from(value, 'UTF8')::jsonb;
exception when data_exception or program_limit_exceeded or feature_not_supported then
  return null;
end $$"""

_POSITION: Final = """\
create function ck_position(stored jsonb, key text, fields text[], widths int[])
returns bytea language plpgsql immutable cost 1000 as $$
declare
  codes bytea = '';
  item jsonb;
  plain text;
begin
  for n in 1 .. cardinality(fields) loop
    item = stored -> 'state' -> fields[n];
    plain = stored -> 'state' ->> fields[n];
    codes = codes || case
      when jsonb_typeof(item) = 'string'
        then substring(convert_to('t' || plain, 'UTF8') for widths[n] + 1)
      else convert_to(case
        when item = 'null' then 'a' when item = 'false' then 'b' when item = 'true' then 'c'
        when plain ~ '^-?[0-9]+$' then case
          when plain::numeric < -9223372036854775808 then 'd'
          when plain::numeric < 0
            then 'e' || lpad((plain::numeric + 9223372036854775808)::text, 19, '0')
          when plain::numeric < 9223372036854775808 then 'f' || lpad(plain, 19, '0')
          else 'g' end
        when stored -> 'state' = 'null' then '0'
        else '1' end, 'UTF8')
      end || decode('00', 'hex');
  end loop;
  return codes || convert_to(key, 'UTF8');
end $$"""

# A view on the table itself would keep the restore of a backup from dropping the table.
# The planner puts the query in the place of the function.
_ROWS: Final = """\
create function ck_values()
returns table (kind text, key text, revision bigint, value bytea) language sql stable as $$
  select kind, key, version, value from ck_state
  where value is not null and left(kind, 1) <> '_' $$"""

_POSTGRES_VIEW: Final = """\
create view ck_entity as
  select kind collate "C", key collate "C", revision,
    case when stored ->> 'version' ~ '^[0-9]+$' then (stored ->> 'version')::numeric end
      as version, stored -> 'state' as state
  from ck_values(), ck_json(value) stored"""

_SQLITE_VIEW: Final = """\
create view if not exists ck_entity as
  select kind, key, revision, json_extract(stored, '$.version') as version,
    iif(stored is null, null, json_quote(json_extract(stored, '$.state'))) as state
  from (select kind, key, version as revision,
      iif(substr(value, 1, 2) = x'7b22' and json_valid(cast(value as text)),
        cast(value as text), null) as stored
    from ck_state where value is not null and substr(kind, 1, 1) <> '_')"""

# With a join, the planner reads and sorts a whole log for its last entries.
# Readers of this view may have no rights on `ck_state`, so it goes by the anchor alone.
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

_OBJECTS: Final = {
    "sqlite": {"entity": _SQLITE_VIEW},
    "postgresql": {
        "json": _JSON,
        "position": _POSITION,
        "values": _ROWS,
        "entity": _POSTGRES_VIEW,
    },
}
_LOG_OBJECTS: Final = {
    "sqlite": {"entity_log": _SQLITE_LOG_VIEW},
    "postgresql": {"log_values": _LOG_ROWS, "entity_log": _POSTGRES_LOG_VIEW},
}

LOG_REPLACEMENT: Final = {
    "sqlite": ("drop view ck_entity_log", _SQLITE_LOG_VIEW),
    "postgresql": (_LOG_ROWS.replace("create", "create or replace", 1),),
}
"""Replaces an older `ck_entity_log`. Grants and the views that read it stay."""

FOUND: Final = """
select nspname, has_schema_privilege(home.oid, 'create') and (select count(*) = 2
  from pg_language where lanname in ('sql', 'plpgsql') and has_language_privilege(oid, 'usage')
), array(
  select substr(name, length(:prefix::text) + 1) from (
    select proname::text from pg_proc where pronamespace = home.oid union all
    select relname::text from pg_class where relnamespace = home.oid) found (name)
  where starts_with(name, :prefix))
from pg_namespace home join pg_class state on state.relnamespace = home.oid
where state.oid = :table::regclass"""
"""The store's schema, whether this user may create in it, and the names that it has."""

# Not "or replace": a host may have created the object, and only its owner may replace it.
_UNLESS_PRESENT: Final = """\
do $add$ begin
{};
exception when duplicate_function or duplicate_table then null;
end $add$"""


def objects(engine: str, *, with_logs: bool) -> dict[str, str]:
    """Return the templates of the views and functions, by the names of what they create."""
    return _OBJECTS[engine] | (_LOG_OBJECTS[engine] if with_logs else {})


def statements(engine: str, *, with_logs: bool) -> list[str]:
    """Return the templates that add the views and functions if they are missing."""
    wrap = str if engine == "sqlite" else _UNLESS_PRESENT.format
    return [wrap(text) for text in objects(engine, with_logs=with_logs).values()]
