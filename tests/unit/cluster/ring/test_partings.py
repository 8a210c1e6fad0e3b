"""Which process of a node a removal means."""

from __future__ import annotations

import pytest

from clusterkit.cluster.ring.partings import NEW, Partings
from clusterkit.core.ring.state import Kind, RingMessage
from tests.unit.core.ring.playbook import Playbook


@pytest.mark.parametrize(
    ("heard", "uptime", "stays_alone"),
    [
        ({}, 0, False),
        ({"b": Kind.DIGEST}, 0, False),
        ({"a": Kind.DIGEST}, 0, True),
        ({"a": Kind.ASK, "b": Kind.DIGEST}, 0, False),
        ({"b": Kind.DIGEST}, NEW, True),
        ({}, NEW, False),
    ],
)
def test_an_early_removal_means_this_process_only_if_its_remover_has_listed_it(
    heard, uptime, stays_alone
):
    play = Playbook("abc").ring("a", "b", "c")
    partings = Partings(play.c, lambda: play.now)

    def receive(sender, message):
        partings.follow(sender, message, play.c.receive(sender, message))

    for sender, kind in heard.items():
        state = play.nodes[sender].state
        receive(sender, RingMessage(kind, state, (state.entries.digest,)).to_plain())
    play.now = uptime
    play.call("a", "remove", "c")
    receive("a", RingMessage(Kind.STATE, play.a.state).to_plain())
    assert play.c.alone
    assert partings.stays_alone is stays_alone
