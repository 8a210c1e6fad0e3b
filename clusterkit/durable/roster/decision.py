"""`decide`: which kinds a host works on, given the rows and what it sees. It does no I/O.

    its row has the kind    it misses a working host      outcome
    no                      no                            it works
    no                      yes                           it waits
    yes                     none that it has just lost    it goes on
    yes                     but sees at least half        it goes on; the lost are deleted
    yes                     and sees less than half       it waits

A host that is excused works instead of waiting.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from clusterkit.store.host_rows import HostRow, ListedHost


class Sight(NamedTuple):
    """What a host knows of the others. Hosts are given by their names, and rows by their keys.

    Attributes:
        ring: The name of its ring; "" while it has none.
        fellows: The hosts that are in its ring, or were. Any other is a *stranger*.
        seen: The fellows that are alive, with their kinds.
        listed: Those of the seen that have had a row. Any other may never wait, as on 0.8.0.
        suspects: Those of the seen that it may be about to lose.
        lost: The fellows that it has just lost, and has dialled again in vain.
        ended: Those of the lost that have said goodbye, or whose port is closed.
        dead: The rows that it takes for dead, as long as they have these versions.
        new: The kinds on which it has never worked.
        excused: The kinds for which it waits no longer.
    """

    ring: str
    fellows: Collection[str]
    seen: Mapping[str, Collection[str]]
    listed: Collection[str]
    suspects: Collection[str]
    lost: Collection[str]
    ended: Collection[str]
    dead: Mapping[str, int]
    new: Collection[str]
    excused: Collection[str]

    def is_fellow(self, row: HostRow) -> bool:
        """Return whether a row belongs to a host that is in this ring, or was."""
        return row.name in self.fellows and self.ring in {"", row.ring}

    def sees_worker(self, kind: str, others: Mapping[str, HostRow]) -> bool:
        """Return whether a host in sight works on a kind."""
        rows = [*filter(self.is_fellow, others.values())]
        listed = {row.name for row in rows}.union(self.listed)
        waiting = listed - {row.name for row in rows if kind in row.works}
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
            and (row.name not in self.seen if self.is_fellow(row) else heeds_strangers)
        }


class Decision(NamedTuple):
    """What a host writes.

    Attributes:
        row: Its own row.
        waits: The kinds for which it waits.
        deleted: The keys of the rows that it deletes.
    """

    row: HostRow
    waits: set[str]
    deleted: set[str]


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
    deleted, waits = rows.keys() - others.keys() - {key}, set()
    worked = {*rows[key].row.works}.intersection(wish.works) if key in rows else set()
    for kind in wish.tasks:
        missed = sight.missed(kind, others)
        lost = {other for other in missed if others[other].name in sight.lost}
        if kind in worked and (not lost or _sees_half(kind, others, sight)):
            deleted |= lost
        elif missed and kind not in sight.excused:
            waits.add(kind)
    works = [kind for kind in wish.works if kind not in waits]
    # A host that has no row yet does not know which of the others are alive.
    asks = wish.asks if key in rows else bool(rows.keys() - deleted)
    is_waiting = works != wish.works
    shown = wish.waits if is_waiting else []
    row = wish._replace(works=works, asks=asks or is_waiting, waits=shown)
    return Decision(row, waits, deleted)


def _sees_half(kind: str, others: Mapping[str, HostRow], sight: Sight) -> bool:
    """Return whether a working host sees at least half of the working hosts, itself included.

    A suspect counts against it, because a host that is cut off loses the others one by one.
    Two halves both pass this test, but the first to vote deletes the rows of the other.
    """
    voters = [r for r in others.values() if sight.is_fellow(r) and kind in r.works]
    suspects = sum(row.name in sight.suspects for row in voters)
    return 2 * (len(sight.missed(kind, others)) + suspects) <= len(voters) + 1
