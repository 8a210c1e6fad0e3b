"""Keeps PostgreSQL's sequences ahead of the ids in their tables.

Logical replication copies rows, but not the values of sequences. After a switch to such a
copy, new posts would get lower ids than the waiting posts and overtake them. New rows would
also collide with the ids of old rows.
"""

# ruff: noqa: S608 - only names of tables and numbers are filled in

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.errors import StoreError

if TYPE_CHECKING:
    from clusterkit.store.engine import Transaction

PROBES: Final = {
    "post": "(kind, key, due, sender, posted, tries, data) values ('', '', 0, '', 0, 0, '')",
    "log_removal": "(kind, key, due, name, generation, first, last) values ('', '', 0, '', 0, 0, 0)",
}
"""A dummy row for each table with a sequence. Inserting the row reveals the next id, even
to a role without privileges on the sequence."""

_SEQUENCE: Final = """
select name, has_sequence_privilege(name, 'update') from pg_get_serial_sequence(:table, 'id') name"""

_NEXT: Final = """
select case when has_sequence_privilege(name, 'select, usage')
  then pg_sequence_last_value(cast(name as regclass)) + 1 end
from pg_get_serial_sequence(:table, 'id') name"""

# This query detects posts that are already out of order: a post that was written after the
# copy has a lower id than a copied post for the same entity. If there is such a post, the
# query returns the time at which the last copied post was written.
_OVERTAKEN: Final = """
select moved from (select max(posted) as moved from ck_post where id >= :drawn) copied
where exists (select from ck_post group by kind, key
  having max(posted) > moved and max(id) >= :drawn)"""


def lagging_id(transaction: Transaction, table: str, *, dry_run: bool) -> int | None:
    """Return a table's next id if the table already has rows at or above it; otherwise None.

    Only some rows are compared, so that a long backlog does not delay the node's start.
    The next id is read from the table's sequence. If the database role lacks the privilege
    for that, or the sequence has no value yet, this function inserts a dummy row to draw
    an id instead, except in a dry run. That is only a fallback, because drawing an id
    advances the sequence, and so hides some of the lag.
    """
    execute = transaction.execute
    [(seen,)] = execute(
        f"select max(id) from (select id from ck_{table} where id > 0 limit 1000) ids"
    )
    if seen is None:
        return None
    [(drawn,)] = execute(_NEXT, table=transaction.dialect.qualified(table))
    if drawn is None and not dry_run:
        probe = f"insert into ck_{table} {PROBES[table]} on conflict do nothing"
        [(drawn,)] = execute(f"{probe} returning id") or [(seen,)]
        execute(
            f"delete from ck_{table} where kind = '' and key = '' and id = :id",
            id=drawn,
        )
    return drawn if drawn and drawn <= seen else None


def advance(
    transaction: Transaction, table: str, drawn: int, store: str, *, dry_run: bool
) -> None:
    """Set a sequence to the highest id in its table. `drawn` is the result of `lagging_id`.

    Raises:
        StoreError: This user may not set the sequence, or posts are already out of order. A
            host cannot renumber such posts, since another host may be delivering them.
    """
    execute, name = transaction.execute, transaction.dialect.qualified(table)
    [(sequence, may_update)] = execute(_SEQUENCE, table=name)
    [(last,)] = execute(f"select max(id) from ck_{table}")
    remedy = f"select setval('{sequence}', max(id)) from {name}"
    if table == "post" and (found := execute(_OVERTAKEN, drawn=drawn)):
        remedy = (
            f"update {name} set id = id + {last} where posted > {found[0][0]}; {remedy}"
        )
    elif may_update and dry_run:
        return
    elif may_update:
        execute(
            "select setval(:name, :last) where nextval(:name) < :last",
            name=sequence,
            last=last,
        )
        return
    raise StoreError(
        f"in the store {store}, the sequence {sequence} is behind its table, as after "
        "logical replication; stop all hosts and all that posts, and let an "
        f"administrator run `{remedy}`"
    )
