"""Laws of merging SWIM claims: any order, and any number of times."""

from __future__ import annotations

from functools import reduce

from hypothesis import given, strategies as st

from clusterkit.core.swim import ALIVE, MemberClaim, SwimState

names = st.sampled_from("abcdefgh")
claims = st.builds(
    MemberClaim,
    st.integers(1, 3),
    st.integers(0, 3),
    st.integers(0, 3),
    st.lists(names, max_size=4, unique=True).map(lambda by: tuple(sorted(by))),
)


@given(claims, claims, claims)
def test_merging_is_commutative_associative_and_idempotent(one, two, three):
    assert one.merge(two) == two.merge(one)
    assert one.merge(two).merge(three) == one.merge(two.merge(three))
    assert one.merge(one) == one


@given(st.lists(st.tuples(names, claims)), st.randoms(use_true_random=False))
def test_views_do_not_depend_on_the_order_of_claims(received, random):
    views = []
    for _ in range(2):
        known = SwimState("me", 1, 0.0)
        known.keep_to("abcdefgh", 0.0)
        order = received + random.sample(received, len(received) // 2)
        random.shuffle(order)
        for name, claim in order:
            known.merge({name: claim}, 0.0)
        views.append({name: known.claim(name) for name in known.names()})
    assert views[0] == views[1]
    by_name = {name: [c for n, c in received if n == name] for name in "abcdefgh"}
    assert all(
        views[0][name] == reduce(MemberClaim.merge, found)
        for name, found in by_name.items()
        if found
    )


@given(st.lists(claims))
def test_node_refutes_every_claim_about_itself(received):
    known = SwimState("me", 1, 0.0)
    for claim in received:
        known.merge({"me": claim}, 0.0)
        assert known.own.state == ALIVE
        assert known.own.rank >= (claim.rank[0], claim.rank[1], ALIVE)
        assert known.own.merge(claim).rank == known.own.rank
