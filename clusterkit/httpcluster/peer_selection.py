"""Chooses the nodes that a node exchanges gossip with.

Half of the exchanges are with a monitor, if there is one. Monitors have most updates
first, so two nodes that never meet agree after one exchange of each with a monitor. The
other half are with any member, so that nothing depends on monitors. In one of ten
rounds a node also tries one that is not alive. Otherwise two parts of a cluster that
were separated would never find each other again. Dead members whose counters rise again
are tried in each round, one at a time, since only they can show at once that they live.

A seed that has restarted knows nobody, so the members try absent seeds far more often.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence
    from random import Random

MONITOR_PROBABILITY: Final = 0.5
"""Probability that an exchange is with a monitor."""

ABSENT_PROBABILITY: Final = 0.1
"""Probability that a round also tries a node that is not alive."""

AT_START: Final = 5
"""Nodes that are tried at once while a node searches."""

LIKELIEST: Final = 2
"""How many of those are the likeliest ones. The others are chosen at random."""

SEED_TRIES: Final = 3
"""Tries of absent seeds in a round, by all members together."""

FAREWELLS: Final = 5
"""Members, besides monitors, to which a node announces its shutdown."""

MAX_FAREWELLS: Final = 20
"""Members to which a node announces its shutdown, monitors included."""


class PeerCandidate(NamedTuple):
    """A member that may be chosen.

    Attributes:
        url: Its base URL.
        monitor: Whether it is a monitor.
    """

    url: str
    monitor: bool


def select_peers(
    alive: Sequence[PeerCandidate],
    absent: Sequence[str],
    rng: Random,
    returning: Sequence[str] = (),
    seeds: Sequence[str] = (),
    *,
    is_new: bool = False,
) -> list[str]:
    """Return the URLs of the nodes to exchange gossip with in this round.

    Args:
        alive: The other members that are alive.
        absent: URLs at which nodes may be that are not alive, as far as is known; the
            likeliest first.
        rng: Random numbers.
        returning: Those of `absent` at which a node may be alive again.
        seeds: The seeds at which no live member has answered.
        is_new: Whether this node has just started. It searches then even if it knows
            members, because nodes that start together may form several groups.
    """
    if not alive:
        return _search(absent, rng)
    monitors = [candidate for candidate in alive if candidate.monitor]
    preferred = monitors if monitors and rng.random() < MONITOR_PROBABILITY else alive
    urls = [rng.choice(preferred).url]
    if returning:
        urls.append(rng.choice(returning))
    if seeds and rng.random() * len(alive) < SEED_TRIES:
        urls.append(rng.choice(seeds))
    if is_new:
        urls += _search(absent, rng)
    elif absent and rng.random() < ABSENT_PROBABILITY:
        urls.append(rng.choice(absent))
    return urls


def _search(absent: Sequence[str], rng: Random) -> list[str]:
    others = absent[LIKELIEST:]
    chosen = rng.sample(others, min(AT_START - LIKELIEST, len(others)))
    return [*absent[:LIKELIEST], *chosen]


def farewell_urls(alive: Sequence[PeerCandidate], rng: Random) -> list[str]:
    """Return the URLs of the members to which a node announces its shutdown.

    Args:
        alive: The other members that are alive.
        rng: Random numbers.
    """
    monitors = [candidate for candidate in alive if candidate.monitor]
    others = [candidate for candidate in alive if not candidate.monitor]
    chosen = rng.sample(monitors, min(len(monitors), MAX_FAREWELLS - FAREWELLS))
    chosen += rng.sample(others, min(len(others), FAREWELLS))
    return [candidate.url for candidate in chosen]
