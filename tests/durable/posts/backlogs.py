"""Inserts posts straight into the store."""

from __future__ import annotations

import msgpack
import trio

from tests.waiting import TIMEOUT

INSERT = """
with recursive numbers (n) as (select 1 union all select n + 1 from numbers where n < :n)
insert into ck_post (kind, key, due, sender, posted, tries, data)
select 'log', {}, {}, :sender, 0, 0, :data from numbers"""
LATER = "{wall} + 290000000"


def insert(execute, key, n=1, *, due="0", sender="s", item=0):
    """Store late posts without a wake-up; `key` and `due` are SQL."""
    data = msgpack.packb(["add", "member", "a", {}, [item], {}])
    execute(INSERT.format(key, due), n=n, sender=sender, data=data)


def insert_tried(execute, key, item, *, errors=0, deaths=0):
    """Store a post whose next try is due. The last digits of `due` count its errors."""
    insert(execute, key, due=str(1000 + errors), item=item)
    last = "id = (select max(id) from ck_post)"
    execute(f"update ck_post set tries = :tries where {last}", tries=errors + deaths)


async def until_gone(node, rows):
    """Wait until a real store has none of these rows, given as SQL after `from`."""
    with trio.fail_after(TIMEOUT):
        while await node.store.database().read(f"select 1 from {rows}"):
            await trio.sleep(0.02)
