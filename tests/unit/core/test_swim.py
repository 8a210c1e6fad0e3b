"""Claims about members: merging, refuting, declaring suspects dead, and validation."""

from __future__ import annotations

from math import inf

import pytest

from clusterkit.core.swim import (
    ALIVE,
    CONFIRMATIONS,
    DEAD,
    LEFT,
    LONGEST,
    MAX_ACCUSERS,
    MAX_RUMOUR,
    SUSPECT,
    UNHEARD,
    ClaimChange,
    MemberClaim,
    SwimState,
    plain_claims,
    read_claims,
)
from clusterkit.core.validation import MAX_INCARNATION
from tests.promises import Promise

ME, OTHER = "me", "other"


def liveness(*others, incarnation=5, now=0.0):
    known = SwimState(ME, incarnation, now)
    known.keep_to(others, now)
    return known


def alive(known, name=OTHER, incarnation=7, now=0.0):
    known.merge({name: MemberClaim(incarnation, 0, ALIVE)}, now)
    return known


def test_new_view_has_this_node_alive_and_members_unheard():
    known = liveness(OTHER, now=3.0)
    assert known.own == MemberClaim(5, 0, ALIVE)
    assert known.claim(OTHER) == UNHEARD
    assert known.state(OTHER) == "alive"
    assert known.since(OTHER) == 3.0
    assert known.since("nobody") is None
    assert list(known.names()) == [ME, OTHER]


@Promise("nodes-agree")
@pytest.mark.parametrize(
    ("weak", "strong"),
    [
        (MemberClaim(1, 9, LEFT), MemberClaim(2, 0, ALIVE)),
        (MemberClaim(1, 1, DEAD), MemberClaim(1, 2, ALIVE)),
        (MemberClaim(1, 1, ALIVE), MemberClaim(1, 1, SUSPECT, ("a",))),
        (MemberClaim(1, 1, SUSPECT, ("a",)), MemberClaim(1, 1, DEAD, ("b",))),
        (MemberClaim(1, 1, DEAD), MemberClaim(1, 1, LEFT)),
    ],
    ids=["later_life", "refutation", "suspicion", "death", "farewell"],
)
def test_claim_with_the_higher_rank_wins(weak, strong):
    assert weak.merge(strong) == strong.merge(weak) == strong


def test_accusers_are_merged_up_to_a_bound():
    merged = MemberClaim(1, 0, SUSPECT)
    for name in "fbdaec":
        merged = merged.merge(MemberClaim(1, 0, SUSPECT, (name,)))
    assert merged.by == tuple("abcdef"[:MAX_ACCUSERS])


def test_new_claim_is_a_change_and_a_repeated_one_is_not():
    known = liveness(OTHER)
    claim = MemberClaim(7, 0, ALIVE)
    assert known.merge({OTHER: claim}, 1.0) == [ClaimChange(OTHER, UNHEARD, claim)]
    assert known.merge({OTHER: claim}, 2.0) == []
    assert known.since(OTHER) == 0.0 or known.since(OTHER) == 1.0


def test_claims_about_non_members_are_ignored():
    known = liveness(OTHER)
    assert known.merge({"stranger": MemberClaim(7, 0, ALIVE)}, 1.0) == []
    assert known.since("stranger") is None


def test_removed_member_is_reported_as_left_and_forgotten():
    known = alive(liveness(OTHER, "third"))
    (turn,) = known.keep_to(["third"], 1.0)
    assert (turn.name, turn.after.state) == (OTHER, LEFT)
    assert known.claim(OTHER) == UNHEARD
    before = known.hashes.hash
    known.keep_to(["third", OTHER], 1.0)
    assert known.hashes.hash != before


@Promise("nodes-agree")
@pytest.mark.parametrize("state", [SUSPECT, DEAD, LEFT])
def test_node_refutes_claims_about_itself(state):
    known = liveness(OTHER)
    (turn,) = known.merge({ME: MemberClaim(5, 0, state, ("x",))}, 1.0)
    assert turn.after == known.own == MemberClaim(5, 1, ALIVE)
    assert known.merge({ME: MemberClaim(5, 0, state)}, 1.0) == []


def test_node_refutes_a_claim_of_a_later_incarnation():
    known = liveness()
    known.merge({ME: MemberClaim(9, 3, DEAD)}, 1.0)
    assert known.own == MemberClaim(10, 0, ALIVE)


def test_highest_rumour_number_leads_to_a_new_incarnation():
    known = liveness()
    known.merge({ME: MemberClaim(5, MAX_RUMOUR, SUSPECT)}, 1.0)
    assert known.own == MemberClaim(6, 0, ALIVE)


def test_node_that_leaves_keeps_claiming_that_it_left():
    known = liveness()
    known.depart(1.0)
    assert known.merge({ME: MemberClaim(5, 0, DEAD)}, 2.0) == []
    assert known.own == MemberClaim(5, 0, LEFT)
    known.merge({ME: MemberClaim(5, 3, SUSPECT)}, 3.0)
    assert known.own == MemberClaim(5, 4, LEFT)


def test_suspect_is_declared_dead_at_its_deadline():
    known = alive(liveness(OTHER))
    known.accuse(OTHER, 10.0)
    assert known.state(OTHER) == "suspect"
    assert known.deadline == 10.0 + LONGEST
    assert known.expire(known.deadline - 0.01) == []
    (turn,) = known.expire(known.deadline)
    assert turn.after == MemberClaim(7, 0, DEAD, (ME,))
    assert known.deadline == inf
    assert known.accuse(OTHER, 20.0) == []


def test_further_accusers_shorten_the_time_to_refute():
    known = alive(liveness(OTHER))
    times = []
    for count in range(CONFIRMATIONS + 1):
        by = tuple("abcdefgh"[: count + 1])
        known.merge({OTHER: MemberClaim(7, 0, SUSPECT, by)}, 10.0 + count / 10)
        times.append(known.deadline - 10.0)
    assert times[0] == LONGEST
    assert times[-1] == 1.0
    assert times == sorted(times, reverse=True)


def test_time_to_refute_grows_with_the_logarithm_of_the_cluster():
    small, large = liveness(OTHER), liveness(OTHER, *(f"n{i}" for i in range(998)))
    claim = MemberClaim(7, 0, SUSPECT, ("x",))
    assert small.time_of(claim) == LONGEST
    assert large.time_of(claim) == pytest.approx(3 * LONGEST)


@Promise("nodes-agree")
def test_refutation_makes_a_suspect_alive():
    known = alive(liveness(OTHER))
    known.accuse(OTHER, 10.0)
    known.merge({OTHER: MemberClaim(7, 1, ALIVE)}, 11.0)
    assert known.expire(100.0) == []
    assert known.state(OTHER) == "alive"
    assert known.since(OTHER) == 11.0


def test_suspects_get_the_time_in_which_the_node_did_not_run():
    known = alive(liveness(OTHER))
    known.accuse(OTHER, 10.0)
    known.oversleep(50.0)
    assert known.expire(60.0) == []
    assert known.deadline == 60.0 + LONGEST


def test_equal_views_have_equal_hashes():
    one, two = liveness(OTHER), SwimState(OTHER, 7, 0.0)
    two.keep_to([ME], 0.0)
    assert one.hashes.hash != two.hashes.hash
    one.merge({n: two.claim(n) for n in two.names()}, 1.0)
    two.merge({n: one.claim(n) for n in one.names()}, 1.0)
    assert one.hashes.hash == two.hashes.hash


def test_claims_survive_encoding():
    claims = {
        "foo": MemberClaim(7, 1, SUSPECT, ("a", "b")),
        "bar": MemberClaim(0, 0, 0),
    }
    assert read_claims(plain_claims(claims), 2) == claims


BAD = {
    "no_map": [],
    "too_many": {key: [1, 0, 0, []] for key in "abc"},
    "no_name": {"": [1, 0, 0, []]},
    "number_for_a_name": {1: [1, 0, 0, []]},
    "short": {"foo": [1, 0, 0]},
    "no_list": {"foo": None},
    "incarnation": {"foo": [MAX_INCARNATION + 1, 0, 0, []]},
    "rumour": {"foo": [1, MAX_RUMOUR + 1, 0, []]},
    "negative": {"foo": [1, -1, 0, []]},
    "true_for_one": {"foo": [True, 0, 0, []]},
    "state": {"foo": [1, 0, 4, []]},
    "accusers": {"foo": [1, 0, 1, ["a"] * (MAX_ACCUSERS + 1)]},
    "accusers_no_list": {"foo": [1, 0, 1, "a"]},
    "accuser_no_name": {"foo": [1, 0, 1, [None]]},
}


@pytest.mark.parametrize("name", BAD)
def test_malformed_claims_are_refused(name):
    with pytest.raises(ValueError, match=r"claim|name|incarnation|rumour|state|accus"):
        read_claims(BAD[name], 2)


def test_claim_without_an_incarnation_has_no_rumour_number():
    with pytest.raises(ValueError, match="incarnation"):
        read_claims({"a": [0, 1, 0, []]}, 10)
    assert read_claims({"a": [0, 0, 2, []]}, 10)
