"""The queries that find the receivers of posts. Each reads a bounded number of rows.

A post is blocked while an earlier post of its sender waits for a retry. No index
distinguishes a blocked post from a post that can be delivered, since both have `due = 0`.
So the query `due` finds all receivers only while few posts have `due = 0`. Otherwise a
`PostScan` pages through the table.

A receiver's *backlog* is the posts that wait for it. In the SQL, `{wall}` is the store's time
in microseconds, and `due + 0` selects the index on that expression.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.clock import SECOND
from clusterkit.durable.posts.post import AT_ONCE, SET_ASIDE
from clusterkit.durable.posts.reads import HAS_FAILED, MAX_DELAY
from clusterkit.entities.failures import HELD

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from clusterkit.store.engine import Row, Transaction

PAGE_SIZE: Final = 1000
"""Maximum number of posts that one query reads."""

NEWEST: Final = 200
"""A scan with `newest_only` reads at least this many posts of a long backlog before it
skips the rest."""

LATE: Final = 300
"""Seconds after which a waiting post counts as late. The alert `ClusterkitPostsLate` uses
the same threshold."""

_DUE: Final = f"""
select kind, key, posts, {{wall}} - oldest, latest > 0 or not exists (
  select 1 from ck_post
  where kind = senders.kind and key = senders.key and {HAS_FAILED}
  and sender = senders.sender limit 1 offset 0)
from (
  select kind, key, sender, count(*) as posts, min(posted) as oldest, max(due) as latest
  from (select kind, key, sender, posted, due from ck_post
    where due + 0 between 0 and (select {{wall}}) order by due + 0 desc limit {PAGE_SIZE}) as head
  group by kind, key, sender
) as senders order by kind, key"""  # noqa: S608

_ANY_FAILED: Final = (
    "select 1 from ck_post where due + 0 > 0 order by due + 0 desc limit 1"
)

# The scan runs backward, so that a failed post comes before the posts that it blocks, and
# new posts before old ones.
_ROWS: Final = f"""
select kind, key, due, id, sender, posted, tries, (select {{wall}}) from ck_post <where>
order by kind desc, key desc, due desc, id desc limit {PAGE_SIZE}"""  # noqa: S608
_FIRST_ROWS: Final = _ROWS.replace("<where>", "")
_NEXT_ROWS: Final = _ROWS.replace(
    "<where>", "where (kind, key, due, id) < (:kind, :key, :due, :id)"
)
# SQLite needs two queries. In a row-value comparison it cannot seek by the rowid (`id`),
# and for `<` it reads all rows whose other columns are equal.
_NEXT_ROWS_IN_SQLITE: Final = f"""
select * from ({_ROWS.replace("<where>", "where kind = :kind and key = :key and due = :due and id < :id")})
union all
select * from ({_ROWS.replace("<where>", "where (kind, key, due) <= (:kind, :key, :due - 1)")})
limit {PAGE_SIZE}"""  # noqa: S608

_DEPTH: Final = f"""
select count(*), coalesce(min(id), 0) from (select id from ck_post
  where kind = :kind and key = :key and due < {SET_ASIDE} order by due, id limit :limit
) as head"""  # noqa: S608

_RECEIVERS: Final = f"""
select key, count(*), count(posted), {{wall}} - min(posted) from (
  select key, case when due < {SET_ASIDE} then posted end as posted from ck_post
  where kind = :kind order by key, due limit {PAGE_SIZE}) as head
group by key order by min(posted), key"""  # noqa: S608


class Depth(NamedTuple):
    """How many posts wait for a receiver, up to a limit, and the lowest id among them."""

    waiting: int
    first: int

    def has_moved_since(self, earlier: Depth) -> bool:
        """Return whether a host has delivered some of the posts since an earlier count."""
        return self.waiting < earlier.waiting or self.first > earlier.first


@dataclass(slots=True)
class Backlog:
    """The posts of one receiver, as far as a scan has read them.

    Attributes:
        name: The receiver, as `kind/key`.
        waiting: Posts that are not set aside.
        set_aside: Posts that have failed for good.
        held: Posts that wait because they have crashed hosts.
        late: Posts that have waited for more than `LATE` seconds.
        age: Seconds since the oldest one that waits was posted.
        is_due: Whether the receiver can take one now.
        blocked: The senders of the posts that have failed.
    """

    name: str
    waiting: int = 0
    set_aside: int = 0
    held: int = 0
    late: int = 0
    age: float = 0.0
    is_due: bool = False
    blocked: set[str] = field(default_factory=set)


class PostScan:
    """One pass over the posts of all receivers, a page at a time.

    Args:
        newest_only: Whether it reads only the newest posts of a long backlog.
        kinds: If given, the kinds to scan fully. Any other kind is skipped after one page.

    Attributes:
        is_done: Whether it has reached the end.
    """

    def __init__(
        self, *, newest_only: bool, kinds: Container[str] | None = None
    ) -> None:
        self.is_done = False
        self._newest_only = newest_only
        self._kinds = kinds
        self._after: Row | None = None
        self._open: list[Backlog] = []  # the backlog that may continue on the next page

    def __repr__(self) -> str:
        return f"<PostScan after {self._after}>"

    def read(self, transaction: Transaction) -> list[Row]:
        """Return the rows of the next page, for `advance`."""
        if self._after is None:
            return transaction.execute_by_index(_FIRST_ROWS)
        is_sqlite = transaction.dialect.engine == "sqlite"
        after = dict(zip(("kind", "key", "due", "id"), self._after, strict=True))
        return transaction.execute_by_index(
            _NEXT_ROWS_IN_SQLITE if is_sqlite else _NEXT_ROWS, **after
        )

    def advance(self, rows: list[Row]) -> list[Backlog]:
        """Take the rows of a page, and return the backlogs that are complete now."""
        found = self._open
        for kind, key, due, _, sender, posted, tries, now in rows:
            name = f"{kind}/{key}"
            if not found or found[-1].name != name:
                found.append(Backlog(name))
            backlog = found[-1]
            if due == SET_ASIDE:
                backlog.set_aside += 1
                continue
            backlog.waiting += 1
            backlog.late += now - posted > LATE * SECOND
            backlog.age = max(backlog.age, (now - posted) / SECOND)
            if due == AT_ONCE:
                backlog.is_due |= sender not in backlog.blocked
            else:
                backlog.blocked.add(sender)
                # A time beyond `MAX_DELAY` shows that the store's clock was set back.
                backlog.is_due |= due <= now or (due > now + MAX_DELAY and tries < HELD)
                backlog.held += tries >= HELD
        self.is_done = len(rows) < PAGE_SIZE
        if not self.is_done:
            last = rows[-1]
            is_long = self._newest_only and rows[-NEWEST][:3] == last[:3]
            self._after = *last[:3], -(1 << 63) if is_long else last[3]
            if self._kinds is not None and last[0] not in self._kinds:
                # Jump to the next kind; "" sorts before every key.
                self._after = last[0], "", AT_ONCE, 0
            self._open = [found.pop()]
        return found


def due(transaction: Transaction) -> tuple[dict[str, float], bool]:
    """Return the receivers of due posts, and whether that list is complete.

    Each receiver maps to the age of its oldest due post, in seconds.
    """
    rows = transaction.execute_by_index(_DUE)
    ages: dict[str, float] = {}
    for kind, key, _, age, is_due in rows:
        if is_due:
            name = f"{kind}/{key}"
            ages[name] = max(ages.get(name, 0.0), age / SECOND)
    return ages, sum(row[2] for row in rows) < PAGE_SIZE


def has_failed(transaction: Transaction) -> bool:
    """Return whether any post has failed. If none has, and none is due, there are no posts."""
    return bool(transaction.execute_by_index(_ANY_FAILED))


def receivers(kind: str, transaction: Transaction) -> tuple[list[dict[str, Any]], bool]:
    """Return the backlogs in one page of a kind's posts, and whether that page is full.

    The backlog with the oldest post comes first.
    """
    rows = transaction.execute_by_index(_RECEIVERS, kind=kind)
    return [
        {"key": key, "count": n, "age": age / SECOND, "is_late": age > LATE * SECOND}
        for key, _, n, age in rows
        if n
    ], sum(row[1] for row in rows) >= PAGE_SIZE


def depths(names: Iterable[str], limit: int, transaction: Transaction) -> list[Depth]:
    """Return the depth of each receiver's backlog, counted up to `limit`."""
    return [
        Depth(*transaction.execute_by_index(_DEPTH, kind=kind, key=key, limit=limit)[0])
        for kind, _, key in (name.partition("/") for name in names)
    ]
