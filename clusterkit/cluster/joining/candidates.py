"""Queue of the addresses that discovery has found: which one is dialled next, and when.

It only decides; `auto_join` dials. The number of addresses is bounded, however many
sources find. Nodes that announced themselves come first, then addresses that were never
tried, then those that did not answer.
"""

from __future__ import annotations

from collections import OrderedDict
from heapq import heapify, heappop, heappush
from itertools import count
from math import inf
from typing import TYPE_CHECKING, Final

from clusterkit.core.backoff import Backoff
from clusterkit.names import Address, NodeInfo

if TYPE_CHECKING:
    from random import Random

    from clusterkit.errors import ClusterError

MAX_FOUND: Final = 10_000
"""Addresses that are kept, as many as a ring can have names. When there are more, the
oldest one that never answered is dropped."""

FORGOTTEN_AFTER: Final = 3_600.0
"""Seconds after which an address is forgotten, unless a source finds it again."""

UNHEARD_AFTER: Final = 10.0
"""Like `FORGOTTEN_AFTER`, for an address that only its own node has announced. If that
node runs, its next beacon brings the address back."""

BACKOFF_FIRST: Final = 0.02
"""Longest pause before the second attempt at an address, in seconds. It doubles with
each failure, and the actual pause is random (full jitter)."""

BACKOFF_CAP: Final = 60.0
"""Longest pause between two attempts at an address, in seconds."""

HEARD_AGAIN: Final = 1.0
"""Seconds after which a node that announces itself is dialled again, even if its next
attempt is due much later."""


AGAIN_RATE: Final = 50.0
"""Repeated attempts per second, for all addresses together. Without this limit, 10,000
addresses that refuse at once would keep a processor core busy for a minute."""

AGAIN_BURST: Final = 100
"""Repeated attempts that may exceed the rate at once. So with few addresses each is
dialled as soon as its pause is over."""


class JoinTarget:
    """An address that was found.

    Attributes:
        address: The address as the source gave it, with or without a name.
        node: The node at the address, None while its name is unknown.
        source: Name of the source that found it first.
        seen: When a source last found it.
        heard: Whether the node announced itself, by a beacon.
        listed: Whether any other source has found it.
        answered: Whether the node was ever reached.
        own: Whether it is the address of this node.
        due: When to dial it next; infinite while it is being dialled, or need not be.
        tried: When it was last dialled.
        is_dialled: Whether it is being dialled.
        failure: Why the last attempt has failed; None if it has not.
        has_no_listener: Whether that attempt found no process there.
        backoff: Computes the next pause.
    """

    __slots__ = (
        "address",
        "answered",
        "backoff",
        "due",
        "failure",
        "has_no_listener",
        "heard",
        "is_dialled",
        "listed",
        "node",
        "own",
        "seen",
        "source",
        "tried",
    )

    def __init__(self, address: NodeInfo | Address, source: str, now: float) -> None:
        self.address = address
        self.node = address if isinstance(address, NodeInfo) else None
        self.source = source
        self.seen = now
        self.heard = False
        self.listed = False
        self.answered = False
        self.own = False
        self.due = inf
        self.tried = -inf
        self.is_dialled = False
        self.failure: ClusterError | None = None
        self.has_no_listener = False
        self.backoff = Backoff(BACKOFF_FIRST, BACKOFF_CAP, inf, BACKOFF_CAP)

    def __repr__(self) -> str:
        return f"<JoinTarget {self.address} tries={self.backoff.tries}>"

    @property
    def where(self) -> Address:
        """Host and port, without the name."""
        address = self.address
        return address.address if isinstance(address, NodeInfo) else address

    def may_be_another(self, now: float) -> bool:
        """Return whether another node may have taken over the address.

        This happens to addresses that were found without a name, such as those of pods,
        which are reused.
        """
        nameless = not isinstance(self.address, NodeInfo)
        return nameless and now - self.tried > BACKOFF_CAP


class Candidates:
    """All addresses that were found, in the order in which they are dialled.

    Args:
        rng: Random numbers for the pauses.

    Attributes:
        dropped: Number of addresses dropped because there were too many.
    """

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._all: dict[NodeInfo | Address, JoinTarget] = {}
        self._order = count()
        self._fresh: OrderedDict[JoinTarget, None] = OrderedDict()
        self._heard: list[tuple[float, int, JoinTarget]] = []
        self._again: list[tuple[float, int, JoinTarget]] = []
        self._again_from = -inf
        self.dropped = 0

    def __repr__(self) -> str:
        return f"<Candidates {len(self._all)}>"

    def __len__(self) -> int:
        return len(self._all)

    def all(self) -> tuple[JoinTarget, ...]:
        """Return all candidates, the oldest first."""
        return tuple(self._all.values())

    def get(self, address: NodeInfo | Address) -> JoinTarget | None:
        """Return the candidate with this address, None if there is none."""
        return self._all.get(address)

    def add(self, address: NodeInfo | Address, source: str, now: float) -> JoinTarget:
        """Add an address. It is not dialled before `try_at`."""
        if len(self._all) >= MAX_FOUND:
            self._drop_one()
        candidate = self._all[address] = JoinTarget(address, source, now)
        return candidate

    def try_at(self, candidate: JoinTarget, due: float) -> None:
        """Schedule an attempt at a candidate.

        Args:
            candidate: The candidate.
            due: The earliest time. It is ignored for a candidate that was never tried
                and did not announce itself: that one is dialled when its turn comes.
        """
        candidate.due = due
        if candidate.heard:
            self._push(self._heard, candidate)
        elif candidate.backoff.tries:
            self._push(self._again, candidate)
        else:
            self._fresh[candidate] = None
            if len(self._fresh) > 2 * MAX_FOUND:
                self._fresh = OrderedDict.fromkeys(filter(self._is_kept, self._fresh))

    def note_found(self, candidate: JoinTarget, now: float) -> None:
        """Note that a source has found a candidate, perhaps again.

        Untried candidates take the order of the latest report. So a new entry at the top
        of a list does not wait behind all the entries that were there before.
        """
        candidate.seen = now
        if candidate in self._fresh:
            self._fresh.move_to_end(candidate)

    def put_off(self, candidate: JoinTarget, now: float) -> None:
        """Schedule the next attempt after a failure, or forget an old address."""
        only_heard = candidate.heard and not candidate.listed
        if now - candidate.seen > (UNHEARD_AFTER if only_heard else FORGOTTEN_AFTER):
            self.forget(candidate)
            return
        self.try_at(candidate, now + candidate.backoff.next_pause(0.0, self._rng))

    def forget(self, candidate: JoinTarget) -> None:
        """Drop a candidate, until a source finds its address again."""
        self._all.pop(candidate.address, None)

    def next(self, now: float) -> JoinTarget | None:
        """Return the candidate to dial now, None if none is due."""
        found = self._take(self._heard, now)
        if found is None and self._fresh:
            found = self._take_fresh()
        if found is None and self._again_from <= now:
            found = self._take(self._again, now)
            if found is not None:
                saved = now - AGAIN_BURST / AGAIN_RATE
                self._again_from = max(self._again_from, saved) + 1 / AGAIN_RATE
        if found is not None:
            found.due, found.tried = inf, now
        return found

    def next_due(self) -> float:
        """Return when to call `next` again; it may still return None then."""
        if self._fresh:
            return -inf
        heard = self._heard[0][0] if self._heard else inf
        again = max(self._again[0][0], self._again_from) if self._again else inf
        return min(heard, again)

    def _push(
        self, heap: list[tuple[float, int, JoinTarget]], candidate: JoinTarget
    ) -> None:
        heappush(heap, (candidate.due, next(self._order), candidate))
        if len(heap) > 2 * MAX_FOUND:  # most entries were dropped or rescheduled
            heap[:] = [
                (due, number, candidate)
                for due, number, candidate in heap
                if due == candidate.due and self._is_kept(candidate)
            ]
            heapify(heap)

    def _take(
        self, heap: list[tuple[float, int, JoinTarget]], now: float
    ) -> JoinTarget | None:
        while heap and heap[0][0] <= now:
            due, _, candidate = heappop(heap)
            if due == candidate.due and self._is_kept(candidate):
                return candidate
        return None

    def _take_fresh(self) -> JoinTarget | None:
        while self._fresh:
            candidate, _ = self._fresh.popitem(last=False)
            # A candidate that has announced itself since then is in `_heard`, too.
            waits = candidate.due < inf and not candidate.heard
            if waits and self._is_kept(candidate):
                return candidate
        return None

    def _is_kept(self, candidate: JoinTarget) -> bool:
        return self._all.get(candidate.address) is candidate

    def _drop_one(self) -> None:
        kept = self._all.values()
        oldest = next((c for c in kept if not c.answered), None) or next(iter(kept))
        del self._all[oldest.address]
        self.dropped += 1
