"""The queries that find posts: those of some receivers, and the backlogs of all.

A post that has failed holds back the other posts of its sender to that receiver. So each
sender has at most one such post for a receiver, beside those that are set aside.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.entities.durable.posts.post import (
    SECOND,
    SET_ASIDE,
    Post,
)
from clusterkit.entities.retry_pause import LONGEST_PAUSE

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.store.engine import Transaction

PAGE: Final = 200
"""Most new posts in one read for a receiver. As many that have failed may join them."""

PAGE_BYTES: Final = 256 * 1024
"""Bytes after which a read takes no further post for a receiver."""

# A time beyond the longest pause was counted before the store's clock was set back.
_HAS_COME: Final = (
    f"not between {{wall}} + 1 and {{wall}} + {2 * LONGEST_PAUSE * SECOND}"
)
_OF_KEY: Final = "from ck_post where kind = <kind> and key = <key>"
_HAS_FAILED: Final = f"due between 1 and {SET_ASIDE - 1}"
_COLUMNS: Final = "id, due, sender, posted, tries, data"

# Always from the head: commits land out of the order of ids, so a cursor would skip some.
# Posts that have failed come first and have a limit of their own, so no backlog starves them.
_HEAD: Final = f"""
select {_COLUMNS}, before from (
  select *, sum(length(data)) over (order by due = 0, due, id) - length(data) as before
  from (
    select * from (select {_COLUMNS} {_OF_KEY} and {_HAS_FAILED} and due {_HAS_COME}
      order by due, id limit {PAGE}) as failed
    union all
    select * from (select {_COLUMNS} {_OF_KEY} and due = 0
      and sender not in (select sender {_OF_KEY} and {_HAS_FAILED})
      order by id limit {PAGE}) as fresh
  ) as head
) as sized where before < {PAGE_BYTES}"""  # noqa: S608


def _head_of(kind: str, key: str) -> str:
    return _HEAD.replace("<kind>", kind).replace("<key>", key)


_ONE_HEAD: Final = f"""
select {{wall}}, head.* from ({_head_of(":kind", ":key")}) as head
order by before"""  # noqa: S608

_ALL_HEADS: Final = f"""
select place, {{wall}}, head.*
from unnest(:kinds::text[], :keys::text[]) with ordinality as wanted (kind, key, place),
  lateral ({_head_of("wanted.kind", "wanted.key")}) as head
order by place, before"""  # noqa: S608

_BACKLOGS: Final = f"""
select kind, key, cast(sum(waiting) as {{i}}), cast(sum(aside) as {{i}}),
  {{wall}} - min(oldest), count(*) filter (where next {_HAS_COME})
from (
  select kind, key,
    count(*) filter (where due < {SET_ASIDE}) as waiting,
    count(*) filter (where due = {SET_ASIDE}) as aside,
    min(posted) filter (where due < {SET_ASIDE}) as oldest,
    max(due) filter (where due < {SET_ASIDE}) as next
  from ck_post where due + 0 between 0 and :latest group by kind, key, sender
) as senders group by kind, key order by kind, key"""  # noqa: S608

_NEXT_TRIES: Final = f"""
select kind, key, max(due) - {{wall}} from ck_post where due < {SET_ASIDE}
group by kind, key, sender"""  # noqa: S608


class Page(NamedTuple):
    """The posts that a receiver can take, in their order.

    Attributes:
        posts: Those posts.
        now: The store's time; 0 if there are no posts.
    """

    posts: list[Post]
    now: int

    @property
    def is_full(self) -> bool:
        """Whether a limit may have left posts out."""
        size = sum(len(post.data) for post in self.posts)
        return len(self.posts) >= PAGE or size >= PAGE_BYTES


class Backlog(NamedTuple):
    """The posts of one receiver.

    Attributes:
        kind: The receiver's kind.
        key: Its key.
        waiting: Posts that are not set aside.
        set_aside: The others, if they were counted.
        age: Seconds since the oldest one that waits was posted.
        is_due: Whether the receiver can take one now.
    """

    kind: str
    key: str
    waiting: int
    set_aside: int
    age: float
    is_due: bool

    @property
    def name(self) -> str:
        """The receiver, as `kind/key`."""
        return f"{self.kind}/{self.key}"

    def has_moved_since(self, earlier: Backlog) -> bool:
        """Return whether a host has taken some of its posts."""
        return self.waiting < earlier.waiting or self.age < earlier.age


def pages(receivers: Sequence[tuple[str, str]], transaction: Transaction) -> list[Page]:
    """Return the next posts of each kind and key."""
    if transaction.dialect.engine == "sqlite":
        found = [
            transaction.execute(_ONE_HEAD, kind=kind, key=key)
            for kind, key in receivers
        ]
    else:
        kinds, keys = zip(*receivers, strict=True)
        found = [[] for _ in receivers]
        for row in transaction.execute_by_index(_ALL_HEADS, kinds=kinds, keys=keys):
            found[row[0] - 1].append(row[1:])
    return [
        Page([Post(*row[1:-1]) for row in rows], rows[0][0] if rows else 0)
        for rows in found
    ]


def next_tries(transaction: Transaction) -> list[tuple[str, float]]:
    """Return receivers, each with the seconds until it can take the post of one sender."""
    rows = transaction.execute(_NEXT_TRIES)
    return [(f"{kind}/{key}", wait / SECOND) for kind, key, wait in rows]


def backlogs(transaction: Transaction, *, counts_set_aside: bool) -> list[Backlog]:
    """Return the backlog of each receiver that has one."""
    latest = SET_ASIDE if counts_set_aside else SET_ASIDE - 1
    rows = transaction.execute(_BACKLOGS, latest=latest)
    return [
        Backlog(kind, key, waiting, aside, max(0, age or 0) / SECOND, due > 0)
        for kind, key, waiting, aside, age, due in rows
    ]
