"""The table of who works, and its laws."""

import random
from itertools import permutations
from math import inf

import pytest

from clusterkit.durable.roster.decision import Sight, decide, seconds_to_wait
from clusterkit.store.state.host_rows import HostRow, HostWait, ListedHost

KIND = "mail"


def row(name, *, works=(KIND,), ring="ring", kinds=(KIND,), **more):
    fields = {"patience": 5.5, "asks": False, "lost": [], "waits": []} | more
    tasks = {kind: ["1/send"] for kind in kinds}
    address, process = f"{name}@{name}:7022", f"{name}/1"
    return HostRow(address, ring, process, tasks=tasks, works=[*works], **fields)


def rows_of(text):
    """Return a row for each letter. A capital works, and a small letter waits."""
    return {
        letter.lower(): ListedHost(
            1, row(letter.lower(), works=[KIND] * letter.isupper())
        )
        for letter in text
    }


def sight(seen="", *, fellows="bcde", lost="", ended="", dead="", **more):
    fields = {
        "ring": "ring",
        "listed": "",
        "linked": seen,
        "suspects": "",
        "new": (),
        "excused": (),
    } | more
    return Sight(
        name=fields.pop("name", "a"),
        fellows={*fellows},
        seen=dict.fromkeys(seen, (KIND,)),
        lost={*lost, *ended},
        ended={*ended},
        dead=dict.fromkeys(dead, 1),
        **fields,
    )


NEW = {"new": [KIND]}

# The host "a" decides. "s" is a stranger: it has never been in the ring of "a".
TABLE = {
    "the first host works": ("", sight(**NEW), "works", ""),
    "a new host sees all": ("BC", sight("bc", **NEW), "works", ""),
    "a new host misses one": ("BC", sight("b", **NEW), "waits", ""),
    "a new host has met nobody": ("S", sight(**NEW), "waits", ""),
    "nobody waits for a host that waits": ("bs", sight(**NEW), "works", ""),
    "a new host has joined a worker": ("BS", sight("b", **NEW), "works", ""),
    "a new host has joined one that waits": ("bS", sight("b", **NEW), "waits", ""),
    "a host without a row counts as a worker": ("S", sight("b", **NEW), "works", ""),
    "but not if it has had one": ("S", sight("b", listed="b", **NEW), "waits", ""),
    "a stranger displaces no worker": ("AS", sight(), "works", ""),
    "nor one whose row was deleted": ("S", sight(), "works", ""),
    "a returning host finds its row deleted": ("BC", sight(lost="bc"), "waits", ""),
    "also if it sees most hosts": ("BCD", sight("bc", lost="d"), "waits", ""),
    "a waiting host has no vote": ("aBC", sight("b", lost="c"), "waits", ""),
    "the majority goes on": ("ABC", sight("b", lost="c"), "works", "c"),
    "the minority waits": ("ABC", sight(lost="bc"), "waits", ""),
    "the first of two goes on": ("AB", sight(lost="b"), "works", "b"),
    "the first half goes on": ("ABCD", sight("b", lost="cd"), "works", "cd"),
    "two of five wait": ("ABCDE", sight("b", lost="cde"), "waits", ""),
    "a suspect counts against": ("ABC", sight("b", lost="c", suspects="b"), "waits", ""),
    "so does an earlier loss": ("ABC", sight(lost="c"), "waits", ""),
    "waiting hosts are not counted": ("ABcde", sight(lost="bcde"), "works", "b"),
    "nor are strangers": ("ABS", sight(lost="b"), "works", "b"),
    "only a new loss needs a vote": ("ABC", sight(), "works", ""),
    "a goodbye needs no majority": ("ABC", sight(ended="bc"), "works", "bc"),
    "nor does it count in a vote": ("ABCD", sight(lost="b", ended="cd"), "works", "bcd"),
    "silent rows are deleted": ("aBS", sight(dead="bs", **NEW), "works", "bs"),
    "one living row is enough": ("aBC", sight(dead="b"), "waits", "b"),
    "an excused host works": ("aB", sight(excused=[KIND]), "works", ""),
    "and deletes nobody": ("ABC", sight(lost="bc", excused=[KIND]), "works", ""),
}  # fmt: skip


@pytest.mark.parametrize("case", TABLE)
def test_who_works(case):
    rows, known, outcome, deleted = TABLE[case]
    decision = decide("a", row("a"), rows_of(rows), known)
    assert decision.waiting_kinds == ({KIND} if outcome == "waits" else set())
    assert decision.row.works == ([KIND] if outcome == "works" else [])
    assert decision.deleted == {*deleted}
    assert decision.row.asks or outcome == "works"


def test_a_row_that_has_answered_meanwhile_is_not_deleted():
    rows = {"b": ListedHost(2, row("b"))}
    assert decide("a", row("a"), rows, sight(dead="b"))[1:3] == ({KIND}, set())


def test_a_namesake_in_another_ring_is_a_stranger():
    rows = rows_of("A") | {"b": ListedHost(1, row("b", ring="other"))}
    assert decide("a", row("a"), rows, sight(ended="b"))[1:3] == (set(), set())


def test_each_kind_is_decided_alone():
    wish = row("a", works=[KIND, "bill"], kinds=[KIND, "bill"])
    decision = decide("a", wish, rows_of("B"), sight())
    assert (decision.row.works, decision.waiting_kinds) == (["bill"], {KIND})


@pytest.mark.parametrize(("rows", "asks"), [("", False), ("b", True), ("Ab", False)])
def test_only_a_host_without_a_row_asks_who_is_alive(rows, asks):
    assert decide("a", row("a"), rows_of(rows), sight("b")).row.asks is asks


def test_an_offline_host_neither_works_nor_asks():
    decision = decide("a", row("a", works=()), rows_of("aB"), sight(lost="b"))
    assert decision == (row("a", works=()), {KIND}, set(), False)


def test_a_host_that_works_shows_no_wait():
    wish = row("a", waits=[HostWait("a", "b", [KIND], "timeout", "no answer")])
    assert decide("a", wish, rows_of("aB"), sight()).row.waits == wish.waits
    assert decide("a", wish, rows_of("aB"), sight("b")).row.waits == []


def with_lost(rows, **lost):
    """Return the rows, in which some hosts name those that they have lost."""
    return rows | {
        key: ListedHost(1, row(key, lost=[*names])) for key, names in lost.items()
    }


@pytest.mark.parametrize(
    ("linked", "lost", "outcome"),
    [
        ("bc", {}, "won"),
        ("b", {}, "open"),
        ("b", {"c": "e"}, "won"),
        ("", {"b": "e", "c": "de"}, "won"),
        ("b", {"c": "d"}, "open"),
        ("b", {"c": "ae"}, "open"),
        ("b", {"c": "a", "d": "a"}, "lost"),
    ],
)
def test_a_host_without_a_link_counts_by_what_its_row_says(linked, lost, outcome):
    rows = with_lost(rows_of("ABCDE"), **lost)
    decision = decide("a", row("a"), rows, sight("bcd", lost="e", linked=linked))
    assert decision.deleted == ({"e"} if outcome == "won" else set())
    assert decision.is_open is (outcome == "open")
    assert decision.row.works == ([] if outcome == "lost" else [KIND])
    assert decision.row.asks is (outcome != "won")


def test_a_host_that_was_voted_out_waits_although_it_still_sees_all():
    rows = with_lost(rows_of("BC"), b="a", c="a")
    assert decide("a", row("a"), rows, sight("bc")).waiting_kinds == {KIND}


NEWER = {"tasks": {KIND: ["2/send"]}}
EXCUSES = {
    "it waits without a limit": ({}, "", "bc", inf),
    "beside a worker it waits 10 s": ({}, "b", "c", 10),
    "unless that worker has lost it": ({"lost": ["a"]}, "b", "c", inf),
    "or waits itself": ({"works": []}, "b", "c", inf),
    "one missed host cannot run its task": (NEWER, "", "bc", 0),
    "but it first tries to meet all": (NEWER, "", "b", inf),
    "the host with other tasks is in sight": (NEWER | {"works": []}, "b", "c", inf),
}


@pytest.mark.parametrize("case", EXCUSES)
def test_when_a_wait_ends_early(case):
    of_b, seen, unmet, seconds = EXCUSES[case]
    others = {"b": row("b")._replace(**of_b), "c": row("c")}
    assert seconds_to_wait(KIND, row("a"), others, sight(seen), unmet) == seconds


def vote(order, sides, rows):
    """Let each host of a split ring vote in turn; return those that work afterwards."""
    for name in order:
        side = next(side for side in sides if name in side)
        known = sight(
            {*side} - {name}, name=name, fellows=order, lost={*order} - {*side}
        )
        decision = decide(name, row(name), rows, known)
        rows = {key: one for key, one in rows.items() if key not in decision.deleted}
        rows[name] = ListedHost(2, decision.row)
    return {name for name, one in rows.items() if one.row.works}


@pytest.mark.parametrize("sides", [("ab", "c"), ("abc", "de"), ("abc", "d", "e")])
def test_in_any_order_of_votes_exactly_the_majority_works(sides):
    names = "".join(sides)
    for order in permutations(names):
        assert vote(order, sides, rows_of(names.upper())) == {*sides[0]}


def test_after_any_split_one_side_works():
    rng = random.Random(0)
    for _ in range(300):
        names = "abcdefgh"[: rng.randint(2, 8)]
        sides = [set() for _ in range(rng.randint(2, 4))]
        for name in names:
            rng.choice(sides).add(name)
        order = rng.sample(names, len(names))
        working = vote(order, sides, rows_of(names.upper()))
        assert sum(bool(working & side) for side in sides) == 1, (sides, order)
