"""The view `ck_entity`, the SQL functions for it and for indexes, and the list of all views."""

from __future__ import annotations

from typing import Final

from clusterkit.store.logs.view import LOG_OBJECTS

# Existing indexes store the results of these two functions. So a function whose result
# changes must get a new name.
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

# The view reads the table through this function. If it depended on the table directly, the
# restore of a backup could not drop the table. The planner inlines the function's query.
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

_OBJECTS: Final = {
    "sqlite": {"entity": _SQLITE_VIEW},
    "postgresql": {
        "json": _JSON,
        "position": _POSITION,
        "values": _ROWS,
        "entity": _POSTGRES_VIEW,
    },
}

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
"""A query for the store's schema, whether this user may create objects in it, and the names
of the store's objects that are already there."""

# `create or replace` would not do: a host may have created the object, and only an object's
# owner may replace it.
_UNLESS_PRESENT: Final = """\
do $add$ begin
{};
exception when duplicate_function or duplicate_table then null;
end $add$"""


def objects(engine: str, *, with_logs: bool) -> dict[str, str]:
    """Return the templates of the views and functions, by the names of what they create."""
    return _OBJECTS[engine] | (LOG_OBJECTS[engine] if with_logs else {})


def statements(engine: str, *, with_logs: bool) -> list[str]:
    """Return the templates that add the views and functions if they are missing."""
    wrap = str if engine == "sqlite" else _UNLESS_PRESENT.format
    return [wrap(text) for text in objects(engine, with_logs=with_logs).values()]
