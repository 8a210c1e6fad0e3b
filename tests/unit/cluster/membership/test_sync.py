"""Events for changes of a member's state stay consistent if changes are missed."""

from __future__ import annotations

from clusterkit.cluster.membership.sync import events_of
from clusterkit.core.swim import (
    ALIVE,
    DEAD,
    LEFT,
    STATES,
    UNHEARD,
    ClaimChange,
    MemberClaim,
)
from clusterkit.events import (
    MemberBack,
    MemberDown,
    MemberLeft,
    MemberSuspect,
    MemberUp,
)

BECOMES = {
    MemberUp: "alive",
    MemberBack: "alive",
    MemberSuspect: "suspect",
    MemberDown: "dead",
    MemberLeft: "left",
}
MAY_FOLLOW = {
    MemberUp: {None},
    MemberBack: {None, "suspect", "dead", "left"},
    MemberSuspect: {None, "alive"},
    MemberDown: {None, "alive", "suspect"},
    MemberLeft: {"alive", "suspect", "dead"},
}
"""The states of a member in which a subscriber may receive each event. None: the
subscriber has had no event for it yet. It may have left before, for which there is no
event."""


def claims():
    lives = [(0, 0), (1, 0), (1, 1), (1, 2), (2, 0), (2, 1)]
    return [MemberClaim(*life, state) for life in lives for state in range(4)]


def follow(before, after, believed):
    """Return the state that a subscriber believes after a change."""
    for event in events_of(ClaimChange("x", before, after)):
        assert believed in MAY_FOLLOW[type(event)], (before, after, event)
        believed = BECOMES[type(event)]
    return believed


def test_events_are_in_a_valid_order_and_lead_to_the_present_state():
    """Try all paths from one claim to higher ones, with any claims between left out."""
    reached, todo = set(), [(UNHEARD, None)]
    while todo:
        before, believed = todo.pop()
        for after in claims():
            if after.rank > before.rank:
                now = follow(before, after, believed)
                if now is not None:
                    assert now == STATES[after.state]
                if (after, now) not in reached:
                    reached.add((after, now))
                    todo.append((after, now))
    assert {claim.state for claim, _ in reached} == {ALIVE, 1, DEAD, LEFT}


def test_a_member_that_was_alive_between_two_claims_is_reported_as_back():
    turn = ClaimChange("x", MemberClaim(1, 0, DEAD), MemberClaim(1, 1, 1, ("y",)))
    assert list(events_of(turn)) == [MemberBack("x"), MemberSuspect("x", ("y",))]
