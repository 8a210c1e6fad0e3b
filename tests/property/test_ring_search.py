"""The ring keeps its promises in every order, and with every loss, of its messages."""

from __future__ import annotations

import re

import pytest

from tests.promises import Promise

from .promise_rules import RULES
from .promise_search import DEEP_STARTS, STARTS, Search
from .promise_world import World

PLANTED = {
    "a node that returns skips the removals of a removed side": "split-handover",
    "a member that has changed sides brings no removals along": "split-one-back",
    "a meeting keeps the members that the peer has removed": "split-one-back",
    "a meeting keeps the peer's members": "split-one-back",
    "a node remembers the rings that it has left": "handover-of-removal",
    "a node that leaves hands over its state": "handover-of-removal",
    "a node asks for the state behind the digest of another ring": "handover-of-removal",
    "a node tells a ring that still lists it that it has left": "removed-while-down",
    "a node that learns of its removal leaves": "removed-while-down",
}
"""Some rules of the protocol, each with a start from which the search fails without it."""


def assert_no_failure(start):
    search = Search(start)
    failure = search.first_failure()
    assert failure is None, failure
    assert search.verdicts > 10


@Promise(
    "nodes-agree", "ring-change-holds", "meeting-makes-one-ring", "membership-is-stable"
)
@pytest.mark.timeout(600)
@pytest.mark.parametrize("start", STARTS)
def test_no_order_or_loss_of_messages_breaks_a_promise(start):
    assert_no_failure(STARTS[start])


@pytest.mark.release
@pytest.mark.full
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("start", DEEP_STARTS)
def test_the_promises_hold_for_more_commands_too(start):
    assert_no_failure(DEEP_STARTS[start])


@pytest.mark.parametrize("rule", PLANTED)
def test_the_search_reports_a_history_that_fails_without_the_rule(rule, monkeypatch):
    RULES[rule].switch_off(monkeypatch)
    failure = Search(STARTS[PLANTED[rule]]).first_failure()
    assert failure, "the search has missed the error"
    rings, history = re.match(r"\[(.*)\] (.*)", failure).groups()
    assert World(rings.split()).play(history).faults, failure
    monkeypatch.undo()
    assert not World(rings.split()).play(history).faults, failure
