"""How often monitors, other members and absent nodes are chosen."""

from __future__ import annotations

from collections import Counter
from random import Random

from clusterkit.httpcluster.peer_selection import (
    AT_START,
    FAREWELLS,
    MAX_FAREWELLS,
    PeerCandidate,
    farewell_urls,
    select_peers,
)

MONITOR = PeerCandidate("m", monitor=True)
OTHERS = [PeerCandidate(f"o{n}", monitor=False) for n in range(9)]


def counts(alive, absent=(), times=10_000):
    rng = Random(1)
    return Counter(
        url for _ in range(times) for url in select_peers(alive, absent, rng)
    )


def test_half_of_the_exchanges_are_with_monitors_and_the_rest_with_anybody():
    seen = counts([MONITOR, *OTHERS])
    assert 5_200 < seen["m"] < 5_800  # half of them, and a tenth of the rest
    assert all(400 < seen[other.url] < 600 for other in OTHERS)


def test_without_monitors_all_members_are_chosen_equally():
    seen = counts(OTHERS)
    assert all(900 < seen[other.url] < 1_300 for other in OTHERS)


def test_an_absent_node_is_tried_in_one_of_ten_rounds():
    seen = counts(OTHERS, ["x", "y"])
    assert 900 < seen["x"] + seen["y"] < 1_100
    assert sum(seen[other.url] for other in OTHERS) == 10_000


def test_several_urls_are_tried_at_once_while_no_member_is_alive():
    assert select_peers([], [], Random(1)) == []
    assert select_peers([], ["x"], Random(1)) == ["x"]
    found = select_peers([], [str(n) for n in range(99)], Random(1))
    assert len(found) == len(set(found)) == AT_START


def test_a_shutdown_is_announced_to_monitors_and_some_others():
    urls = farewell_urls([MONITOR, *OTHERS], Random(1))
    assert (urls[0], len(urls), len(set(urls))) == ("m", 1 + FAREWELLS, 1 + FAREWELLS)
    many = [PeerCandidate(str(n), monitor=True) for n in range(99)]
    assert len(farewell_urls([*many, *OTHERS], Random(1))) == MAX_FAREWELLS
    assert farewell_urls([], Random(1)) == []


def test_a_node_that_may_be_back_is_tried_in_each_round():
    rng = Random(1)
    for _ in range(100):
        member, back, *_ = select_peers(OTHERS, ["x", "y"], rng, ["y"])
        assert (member[0], back) == ("o", "y")
