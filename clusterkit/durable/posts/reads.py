"""The queries that read the next posts of given receivers.

A post that has failed holds back the later posts of its sender to that receiver. So
each sender has at most one failed post for a receiver, apart from those that are set
aside.

The *head* of a receiver's posts is the page that it reads next. In the SQL, `{wall}` is
the store's time in microseconds, `before` is the bytes of the earlier posts in the
page, and `place` is the receiver's position in the request. A post with `due = 0` has
not failed; `BEGUN` flags one that a host may have begun.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.clock import SECOND
from clusterkit.durable.posts.post import AT_ONCE, BEGUN, SET_ASIDE, Post
from clusterkit.entities.failures import HELD, LONGEST_PAUSE

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from clusterkit.store.engine import Row, Transaction

PAGE: Final = 200
"""The most posts in one read for a receiver. New and failed posts each have this limit."""

PAGE_BYTES: Final = 256 * 1024
"""A read stops adding posts for a receiver once it has this many bytes."""

POST_OVERHEAD_BYTES: Final = 512
"""Bytes that are counted for each post in addition to its data, so that tiny posts also
fill a query."""

MAX_DELAY: Final = 2 * LONGEST_PAUSE * SECOND
"""The furthest that a post's next try can be in the future, in microseconds, unless the
post is held. A later time means that the store's clock was set back after the try was
scheduled."""

_IS_DUE: Final = f"(due <= {{wall}} or due > {{wall}} + {MAX_DELAY} and tries < {HELD})"
_OF_KEY: Final = "from ck_post where kind = <kind> and key = <key>"
HAS_FAILED: Final = f"due between 1 and {SET_ASIDE - 1}"
_COLUMNS: Final = "id, due, sender, posted, tries, data, error"

_FRESH: Final = f"""{_OF_KEY} and due = 0 and id >= <first>
      and sender not in (select sender {_OF_KEY} and {HAS_FAILED}) order by id"""

# Posts that have failed come first and have a limit of their own, so no backlog starves them.
_HEAD: Final = f"""
select id, due, sender, posted, tries, data,
  coalesce(error = '{BEGUN}', false) as has_begun, before from (
  select *, sum(length(data)) over (order by due = 0, due, id) - length(data) as before
  from (
    select * from (select {_COLUMNS} {_OF_KEY} and {HAS_FAILED} and {_IS_DUE}
      order by due, id limit {PAGE}) as failed
    union all
    select * from (select {_COLUMNS} {_FRESH} limit {PAGE}) as fresh
  ) as head
) as sized where before < {PAGE_BYTES}"""  # noqa: S608


def _naming(prefix: str, template: str) -> str:
    return re.sub(r"<(\w+)>", rf"{prefix}\1", template)


_AHEAD: Final = _naming(":", f"select id {_FRESH} limit :ahead")

_ONE_HEAD: Final = f"""
select {{wall}}, head.* from ({_naming(":", _HEAD)}) as head
order by before, due, id"""  # noqa: S608

_ALL_HEADS: Final = f"""
select place, {{wall}}, id, due, sender, posted, tries, data, has_begun, before from (
  select place, head.*, sum(length(data) + {POST_OVERHEAD_BYTES}) over (order by place, before, due, id
    rows between unbounded preceding and 1 preceding) as total
  from unnest(:kinds::text[], :keys::text[], :firsts::bigint[])
    with ordinality as wanted (kind, key, first, place),
    lateral ({_naming("wanted.", _HEAD)}) as head
) as heads where coalesce(total, 0) < (:size::bigint[])[1]
order by place, before, due, id"""  # noqa: S608

_NEXT_TRIES: Final = f"""
select kind, key, max(due) - {{wall}} from ck_post where due < {SET_ASIDE}
group by kind, key, sender"""  # noqa: S608


class PostPageRequest(NamedTuple):
    """What to read for a receiver; see `ReadAhead`.

    Attributes:
        kind: The receiver's kind.
        key: Its key.
        first: Among the posts that have not failed, read only those from this id on.
        ahead: How many ids of such posts to list for later reads.
    """

    kind: str
    key: str
    first: int = -(1 << 63)
    ahead: int = 0


class PostPage(NamedTuple):
    """The posts that a receiver can take, in their order.

    Attributes:
        posts: Those posts.
        now: The store's time; 0 if there are no posts.
        is_full: Whether a limit may have left posts out.
        ahead: The listed ids, if the page is full and no post in it has failed.
    """

    posts: list[Post]
    now: int
    is_full: bool
    ahead: Sequence[int] = ()


def pages(
    receivers: Sequence[PostPageRequest], size: int, transaction: Transaction
) -> list[PostPage]:
    """Return a page of posts for each receiver, until the pages total `size` bytes.

    The result may therefore end before the last receiver. It always has the first.
    """
    found: Iterable[list[Row]]
    if transaction.dialect.engine == "sqlite":
        found = (
            transaction.execute(_ONE_HEAD, kind=kind, key=key, first=first)
            for kind, key, first, _ in receivers
        )
    else:
        kinds, keys, firsts, _ = zip(*receivers, strict=True)
        heads: list[list[Row]] = [[] for _ in receivers]
        for row in transaction.execute_by_index(
            _ALL_HEADS, kinds=kinds, keys=keys, firsts=firsts, size=(size,)
        ):
            heads[row[0] - 1].append(row[1:])
        found = heads
    result = []
    for request, rows in zip(receivers, found, strict=True):
        posts = [Post(*row[1:-1]) for row in rows]
        data = sum(len(post.data) for post in posts)
        size -= data + POST_OVERHEAD_BYTES * len(posts)
        is_full = len(posts) >= PAGE or data >= PAGE_BYTES or size <= 0
        ahead = []
        if request.ahead and is_full and posts[0].due == AT_ONCE:
            listed = transaction.execute_by_index(_AHEAD, **request._asdict())
            ahead = [row[0] for row in listed]
        result.append(PostPage(posts, rows[0][0] if rows else 0, is_full, ahead))
        if size <= 0:
            break
    return result


def next_tries(transaction: Transaction) -> list[tuple[str, float]]:
    """Return (receiver, seconds until the next try) for each pair of sender and receiver."""
    rows = transaction.execute(_NEXT_TRIES)
    return [(f"{kind}/{key}", wait / SECOND) for kind, key, wait in rows]
