"""`decide`: which kinds a host works on, given the rows and what it sees. It does no I/O.

    its row has the kind    it misses a working host      outcome
    no                      no                            it works
    no                      yes                           it waits
    yes                     none that it has just lost    it goes on
    yes                     but half are on its side      it goes on; the lost are deleted
    yes                     and over half are not         it waits
    yes                     and cannot tell yet           its vote stays open

A host that is excused works instead of waiting; see `seconds_to_wait`.
"""

from __future__ import annotations

from enum import Enum, auto
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from clusterkit.store.host_rows import HostRow, ListedHost

BESIDE_WORKER: Final = 10.0
"""The most seconds for which a host waits in sight of a working one, which leaves it keys.
Until then, that host may only be late in noticing the same loss."""


class Sight(NamedTuple):
    """What a host knows of the others. Hosts are given by their names, and rows by their keys.

    Attributes:
        name: Its own name.
        ring: The name of its ring; "" while it has none.
        fellows: The hosts that are in its ring, or were. Any other is a *stranger*.
        seen: The fellows that are alive, with their kinds.
        listed: Those of the seen that have had a row. Any other may never wait, as on 0.8.0.
        linked: Those of the seen to which it has a connection. In a large ring they are few.
        suspects: Those of the seen that it may be about to lose.
        lost: The fellows that it has just lost, and has dialled again in vain.
        ended: Those of the lost that have said goodbye, or whose port is closed.
        dead: The rows that it takes for dead, as long as they have these versions.
        new: The kinds on which it has never worked.
        excused: The kinds for which it waits no longer.
    """

    name: str
    ring: str
    fellows: Collection[str]
    seen: Mapping[str, Collection[str]]
    listed: Collection[str]
    linked: Collection[str]
    suspects: Collection[str]
    lost: Collection[str]
    ended: Collection[str]
    dead: Mapping[str, int]
    new: Collection[str]
    excused: Collection[str]

    def is_fellow(self, row: HostRow) -> bool:
        """Return whether a row belongs to a host that is in this ring, or was."""
        return row.name in self.fellows and self.ring in {"", row.ring}

    def sees(self, row: HostRow) -> bool:
        """Return whether a fellow is in sight, and has not lost this host.

        A host that is cut off needs long to lose the members to which it has no link. Their
        rows tell it sooner.
        """
        return row.name in self.seen and self.name not in row.lost

    def sees_worker(self, kind: str, others: Mapping[str, HostRow]) -> bool:
        """Return whether a host in sight works on a kind."""
        rows = [*filter(self.is_fellow, others.values())]
        listed = {row.name for row in rows}.union(self.listed)
        waiting = listed - {r.name for r in rows if kind in r.works and self.sees(r)}
        return any(kind in self.seen[name] for name in self.seen.keys() - waiting)

    def missed(self, kind: str, others: Mapping[str, HostRow]) -> set[str]:
        """Return the keys of the hosts that work on a kind out of sight.

        A stranger counts only for a host that has neither worked, nor joined one that does.
        Otherwise a host with a wrong cookie could displace a proper one.
        """
        heeds_strangers = kind in self.new and not self.sees_worker(kind, others)
        return {
            key
            for key, row in others.items()
            if kind in row.works
            and (not self.sees(row) if self.is_fellow(row) else heeds_strangers)
        }


class Decision(NamedTuple):
    """What a host writes.

    Attributes:
        row: Its own row.
        waiting_kinds: The kinds for which it waits.
        deleted: The keys of the rows that it deletes.
        is_open: Whether it has to vote again on the same losses.
    """

    row: HostRow
    waiting_kinds: set[str]
    deleted: set[str]
    is_open: bool = False


class _Vote(Enum):
    WON = auto()
    LOST = auto()
    OPEN = auto()


def decide(
    key: str, wish: HostRow, rows: Mapping[str, ListedHost], sight: Sight
) -> Decision:
    """Return what a host writes.

    Args:
        key: The key of its row.
        wish: Its row if it waited for no kind.
        rows: All rows in the store.
        sight: What it knows of the others.
    """
    others = {
        other: row
        for other, (version, row) in rows.items()
        if other != key
        and sight.dead.get(other) != version
        and not (sight.is_fellow(row) and row.name in sight.ended)
    }
    deleted, waiting, is_open = rows.keys() - others.keys() - {key}, set(), False
    worked = {*rows[key].row.works}.intersection(wish.works) if key in rows else set()
    for kind in wish.tasks:
        missed = sight.missed(kind, others)
        lost = {other for other in missed if others[other].name in sight.lost}
        vote = _vote(kind, lost, others, sight) if kind in worked else _Vote.LOST
        if vote is _Vote.WON:
            deleted |= lost
        elif vote is _Vote.OPEN:
            is_open = True
        elif missed and kind not in sight.excused:
            waiting.add(kind)
    works = [kind for kind in wish.works if kind not in waiting]
    is_waiting = works != wish.works
    # A host that has no row yet does not know which of the others are alive.
    is_unsure = wish.asks if key in rows else bool(rows.keys() - deleted)
    row = wish._replace(
        works=works,
        asks=is_unsure or is_waiting or is_open,
        waits=wish.waits if is_waiting else [],
    )
    return Decision(row, waiting, deleted, is_open)


def _vote(
    kind: str, lost: set[str], others: Mapping[str, HostRow], sight: Sight
) -> _Vote:
    """Return whether at least half of the working hosts are on this host's side.

    A suspect counts against it, because a host that is cut off loses the others one by one.
    A host without a link counts for it only once its row names the same losses.
    Two halves could both win, but the first to vote deletes the rows of the other.
    """
    voters = [r for r in others.values() if sight.is_fellow(r) and kind in r.works]
    near = [r for r in voters if sight.sees(r) and r.name not in sight.suspects]
    names = {others[key].name for key in lost}
    sure = [r for r in near if r.name in sight.linked or names.issubset(r.lost)]
    half = (len(voters) + 1) / 2
    if not lost or len(sure) + 1 >= half:
        return _Vote.WON
    return _Vote.OPEN if len(near) + 1 >= half else _Vote.LOST


def seconds_to_wait(
    kind: str,
    own: HostRow,
    others: Mapping[str, HostRow],
    sight: Sight,
    unmet: Collection[str],
) -> float:
    """Return after how long a waiting host is excused, since work would be left to nobody.

    Args:
        kind: The kind for which it waits.
        own: Its row.
        others: The other rows.
        sight: What it knows of their hosts.
        unmet: The keys of the living hosts that it has failed to meet.
    """
    missed, tasks = sight.missed(kind, others), {*own.tasks[kind]}
    lacks_task = any(not tasks.issubset(others[key].tasks[kind]) for key in missed)
    if lacks_task and missed.issubset(unmet):
        return 0.0
    return BESIDE_WORKER if sight.sees_worker(kind, others) else inf
