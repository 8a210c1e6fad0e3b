"""The statements that load and save a batch of rows of `ck_state`.

A save takes effect if the row has the expected version, where 0 means that there is no
row. If the row has the save's stamp, an earlier attempt has written it.

SQLite gets and returns a whole batch as one JSON value. Its driver gives up the
interpreter lock for each row, and beside a busy event loop waits 5 ms to get it back.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from clusterkit.store.engine import Transaction

Versioned: TypeAlias = "tuple[int, bytes | None]"


class Save(NamedTuple):
    """One save; `data` is None to delete."""

    kind: str
    key: str
    version: int
    stamp: int
    data: bytes | None


_POSTGRES_LOAD: Final = """
select n - 1, version, value
from unnest(:kinds::text[], :keys::text[]) with ordinality wanted (kind, key, n)
join ck_state found on found.kind = wanted.kind and found.key = wanted.key"""

# Rows are locked in the order of their keys, so that two batches do not deadlock.
_POSTGRES_SAVE: Final = """
with given as materialized (
  select kind, key, version, stamp, case when not deletes then data end as value
  from unnest(:kinds::text[], :keys::text[], :versions::bigint[], :stamps::bigint[],
    :values::bytea[], :deletes::boolean[]) n (kind, key, version, stamp, data, deletes)),
created as (
  insert into ck_state as kept (kind, key, version, stamp, value)
  select kind, key, {wall}, stamp, value from given where version = 0 order by kind, key
  on conflict (kind, key) do update set stamp = excluded.stamp
  where kept.stamp = excluded.stamp returning stamp, version),
locked as materialized (
  select given.* from given
  join ck_state kept on kept.kind = given.kind and kept.key = given.key
  where given.version <> 0
    and (kept.version = given.version or kept.stamp = given.stamp)
  order by kept.kind, kept.key for update of kept),
saved as (
  update ck_state kept set stamp = locked.stamp, value = locked.value,
    version = case when kept.stamp = locked.stamp then kept.version
      else greatest(kept.version + 1, {wall}) end
  from locked where kept.kind = locked.kind and kept.key = locked.key
    and (kept.version = locked.version or kept.stamp = locked.stamp)
  returning kept.stamp, kept.version)
select * from created union all select * from saved"""

_SQLITE_WANTED: Final = """
from json_each(:keys) wanted cross join ck_state found
on found.kind = json_extract(wanted.value, '$[0]')
and found.key = json_extract(wanted.value, '$[1]')"""

# A large value is marked by 0 and read by itself, which is cheaper than hexadecimal.
_SQLITE_LOAD: Final = f"""
select json_group_array(json_array(wanted.key, version, case
  when length(found.value) > 32768 then 0
  when found.value is not null then hex(found.value) end)) {_SQLITE_WANTED}"""

_LOAD_ONE: Final = (
    "select version, value from ck_state where kind = :kind and key = :key"
)

_SAVED: Final = """
select version from ck_state where kind = :kind and key = :key and stamp = :stamp"""

_SQLITE_VERSIONS: Final = f"""
select {{wall}}, json_group_array(json_array(wanted.key, version, stamp))
{_SQLITE_WANTED}"""

_SQLITE_WRITE: Final = """
replace into ck_state (kind, key, version, stamp, value)
select json_extract(value, '$[0]'), json_extract(value, '$[1]'),
  json_extract(value, '$[2]'), json_extract(value, '$[3]'),
  substr(:data, json_extract(value, '$[4]'), json_extract(value, '$[5]'))
from json_each(:rows)"""

_to_json: Final = json.JSONEncoder(ensure_ascii=False).encode


def load_all(
    keys: Sequence[tuple[str, str]], transaction: Transaction
) -> list[Versioned]:
    """Return the version and data for each kind and key; (0, None) without a row."""
    if len(keys) == 1:
        return [_load_one(*keys[0], transaction)]
    found: list[Versioned] = [(0, None)] * len(keys)
    if transaction.dialect.engine == "postgresql":
        kinds, names = map(list, zip(*keys, strict=True))
        for n, version, data in transaction.execute(
            _POSTGRES_LOAD, kinds=kinds, keys=names
        ):
            found[n] = version, data
        return found
    [(rows,)] = transaction.execute(_SQLITE_LOAD, keys=_to_json(keys))
    for n, version, text in json.loads(rows):
        if text == 0:
            kind, key = keys[n]
            found[n] = _load_one(kind, key, transaction)
        else:
            found[n] = version, None if text is None else bytes.fromhex(text)
    return found


def save_all(saves: Sequence[Save], transaction: Transaction) -> dict[int, int]:
    """Return the new versions of the saves that took effect, by their stamps.

    No two saves may have the same kind, key and version.
    """
    if transaction.dialect.engine == "sqlite":
        return _save_in_sqlite(saves, transaction)
    names = ("kinds", "keys", "versions", "stamps", "values")
    columns = dict(zip(names, map(list, zip(*saves, strict=True)), strict=True))
    columns["deletes"] = [save.data is None for save in saves]
    columns["values"] = [save.data or b"" for save in saves]
    return dict(transaction.execute(_POSTGRES_SAVE, **columns))


def save_with(
    save: Save, also: Callable[[Transaction], object], transaction: Transaction
) -> int | None:
    """Save one row and run `also`, both once or not at all; return the new version."""
    kind, key, _, stamp, _ = save
    if earlier := transaction.execute(_SAVED, kind=kind, key=key, stamp=stamp):
        return int(earlier[0][0])
    version = save_all([save], transaction).get(stamp)
    if version is not None:
        also(transaction)
    return version


def _load_one(kind: str, key: str, transaction: Transaction) -> Versioned:
    rows = transaction.execute(_LOAD_ONE, kind=kind, key=key)
    return rows[0] if rows else (0, None)


def _save_in_sqlite(saves: Sequence[Save], transaction: Transaction) -> dict[int, int]:
    """Compare and then write: no other writer runs during a transaction."""
    keys = _to_json([save[:2] for save in saves])
    [(wall, found)] = transaction.execute(_SQLITE_VERSIONS, keys=keys)
    kept = {n: (version, stamp) for n, version, stamp in json.loads(found)}
    saved, rows = {}, []
    data = bytearray(1)  # not empty, because any part of an empty blob is null
    for n, save in enumerate(saves):
        version, stamp = kept.get(n, (0, None))
        if stamp == save.stamp:
            saved[save.stamp] = version
        elif version == save.version:
            version = saved[save.stamp] = max(version + 1, wall)
            size = None if save.data is None else len(save.data)
            rows.append((save.kind, save.key, version, save.stamp, len(data) + 1, size))
            data += save.data or b""
    if rows:
        transaction.execute(_SQLITE_WRITE, rows=_to_json(rows), data=data)
    return saved
