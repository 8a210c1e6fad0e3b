"""Reads the rows that `rule.py` needs into a `Ledger`.

Like `rule.py`, this module does no I/O. Its functions yield searches, and are sent the
rows.

A limit may have a large backlog, so a search for its next lines or steps reads only one
page. If that page is full, more rows may follow. The rank of the page's last row is then
the page's *horizon*. `rule.py` serves nothing that ranks after a horizon, because an unread
row might come first.

A step or line with a priority above 0 is *urgent*. The usual indexes ignore priorities, so
urgent rows need a second search, on an index of their own. This module merges both pages,
keeps the lower horizon, and gives `rule.py` a single `Shortlist`.

Pauses are read together with the other rows, so they need no statement of their own. They
must not be read by the statement that locks the limit. On PostgreSQL, that statement takes
its snapshot before it waits for the lock, so it would miss a pause that the lock's previous
holder has committed.

While a backup or another long transaction is open, PostgreSQL cannot clean up dead rows. Each
search then scans about one dead row for each urgent step that has run since that transaction
began.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias, TypeVar

from clusterkit.store.limits.rows import digest

if TYPE_CHECKING:
    from collections.abc import Collection, Generator

    from clusterkit.store.engine import Row
    from clusterkit.store.limits.ledger import Ledger
    from clusterkit.store.limits.rows import LineRow, Rank, Search, WaitRow

T = TypeVar("T")

Reads: TypeAlias = "Generator[list[tuple[Search, Row]], list[list[Any]], T]"
"""Yields the searches for one statement at a time, is sent their rows, and returns a `T`."""

Searches: TypeAlias = "Reads[None]"

Wanted: TypeAlias = "dict[tuple[Search, Any], Row]"
"""The arguments of each search, by its name and its subject: a step, key, host or line."""

Pages: TypeAlias = "dict[tuple[Search, Any], list[Any]]"
"""The rows that each search has found. A search that has not run has an empty page."""

Fronts: TypeAlias = "dict[LineRow, list[WaitRow]]"
"""The first steps of each line, in reverse order: the next step is the last of its list."""

NO_HORIZON: Final[Rank] = 0, inf
"""The horizon of a page that was not full, so that no rows follow it."""


class Shortlist(NamedTuple):
    """The steps that may get the next slots of a limit.

    Attributes:
        fronts: The first steps of the lines that come next.
        horizons: For each host that may be served, the rank up to which its lines are known.
        heads: For each host, the turn up to which its lines of all priorities are known.
    """

    fronts: Fronts
    horizons: dict[str, Rank]
    heads: dict[str, float]


def read_steps(ledger: Ledger, waiters: Collection[Row], keys: list[str]) -> Searches:
    """Read the rows of some steps, and the lines and pauses of some keys."""
    wanted: Wanted = {("step", waiter): waiter for waiter in waiters}
    for key in keys:
        if key not in ledger.keys:
            ledger.keys[key] = {}
            wanted["key", key] = ledger.limit.name, key
    yield from _read(ledger, wanted, keys)


def read_shortlist(ledger: Ledger, hosts: list[str], room: int) -> Reads[Shortlist]:
    """Read the next lines of some hosts, and then about `room` of their first steps.

    If the limit turns out to be paused or miscounted, the shortlist has no steps. A
    transaction without requests may not have read any pauses yet, so it can first learn of
    a pause here.
    """
    size, horizons, heads = room + 1, {}, {}
    pages = yield from _read(ledger, _searches_for_lines(ledger, hosts, size), [])
    # A page also has the lines that its keys have on other hosts, so filter by host.
    for host in hosts:
        turns = [line.turn for line in pages["turns", host] if line.host == host]
        ranks = [line.rank for line in pages["urgent_turns", host] if line.host == host]
        heads[host] = max(turns) if len(turns) >= size else inf
        horizons[host] = _horizon(heads[host], ranks, size)
    ledger.update_all_turns()  # `per_key` may have changed
    fronts = yield from _read_fronts(ledger, hosts, room)
    if ledger.is_miscounted or ledger.is_paused(""):
        return Shortlist({}, {}, heads)
    return Shortlist(fronts, horizons, heads)


def _searches_for_lines(ledger: Ledger, hosts: list[str], size: int) -> Wanted:
    """Return the searches for the next lines of each host that has unread lines."""
    name, counts, known = ledger.limit.name, ledger.limit.hosts, Counter[str]()
    for line in ledger.lines():
        known[line.host] += line.waiting
    unread = [host for host in hosts if known[host] < counts[host].waiting]
    wanted: Wanted = {("turns", h): (name, h, counts[h].head, size) for h in unread}
    if ledger.is_migrated:
        wanted |= {("urgent_turns", host): (name, host, size) for host in unread}
    return wanted


def _read_fronts(ledger: Ledger, hosts: list[str], room: int) -> Reads[Fronts]:
    """Return the first steps of the lines that may be served, up to their horizons.

    Keys are served round-robin, so each line reads only its key's share of the `room`
    steps. For urgent steps, `room` is divided only among the lines that have the same
    priority.
    """
    lines = [line for line in ledger.lines() if line.turn and line.host in hosts]
    keys = [line.limit_key for line in lines]
    size = room // (len(set(keys)) or 1) + 1
    known = _loaded_fronts(ledger, lines)
    unread = [line for line in lines if len(known[line]) != line.waiting]
    rivals = Counter(line.priority for line in unread)
    shares = {priority: room // count + 1 for priority, count in rivals.items()}
    wanted: Wanted = {}
    for line in unread:
        place = ledger.limit.name, line.limit_key, line.host
        wanted["line", line] = *place, line.head, size
        if line.priority:
            wanted["urgent_line", line] = *place, shares[line.priority]
    pages = yield from _read(ledger, wanted, keys)
    fronts = _loaded_fronts(ledger, lines) if unread else known
    for line in unread:
        front, page = fronts[line], pages["line", line]
        # The head does not advance when an urgent step is served, so update it here.
        if line.priority and page:
            line.head = min(wait.ticket for wait in page + front)
        ledger.is_miscounted |= len(page) < size and len(front) != line.waiting
        last = max(wait.ticket for wait in page) if len(page) >= size else inf
        ranks = [wait.rank for wait in pages["urgent_line", line]]
        horizon = _horizon(last, ranks, shares[line.priority])
        while front and front[0].rank > horizon:
            del front[0]
    return fronts


def _horizon(last: float, urgent: list[Rank], size: int) -> Rank:
    """Return the horizon of the merged usual and urgent pages.

    If the urgent page is full, its last row is the horizon, since urgent rows rank first.

    Args:
        last: The ticket or turn up to which the usual page has all rows.
        urgent: The ranks on the urgent page.
        size: The size of the urgent page.
    """
    return max(urgent) if len(urgent) >= size else (0, last)


def _read(ledger: Ledger, wanted: Wanted, keys: list[str]) -> Reads[Pages]:
    """Run searches in one statement, and add their rows to the ledger.

    If there are `keys`, the statement also reads their pauses and that of the whole limit.
    """
    if keys and ledger.is_migrated:
        name = ledger.limit.name
        new = [key for key in dict.fromkeys(("", *keys)) if key not in ledger.pauses]
        wanted = wanted | {("pause", k): (name, k, digest(name, k)) for k in new}
    found = yield [(search, arguments) for (search, _), arguments in wanted.items()]
    pages: Pages = defaultdict(list)
    for (search, subject), rows in zip(wanted, found, strict=True):
        if search == "pause":
            ledger.pauses[subject] = rows
        elif search in ("step", "line", "urgent_line"):
            pages[search, subject] = ledger.load_waits(rows)
        else:
            pages[search, subject] = ledger.load_lines(rows)
    return pages


def _loaded_fronts(ledger: Ledger, lines: list[LineRow]) -> Fronts:
    """Return those waiting steps of some lines that the ledger already has."""
    steps = defaultdict(list)
    waiting = [wait for wait in ledger.all_waits() if wait.state == "waiting"]
    for wait in sorted(waiting, key=attrgetter("rank"), reverse=True):
        steps[wait.limit_key, wait.host].append(wait)
    return {line: steps[line.limit_key, line.host] for line in lines}
