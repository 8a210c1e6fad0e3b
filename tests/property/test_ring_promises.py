"""The ring keeps its promises in all short histories, and in random ones.

The seeds are fixed. `promise_world.py` says how to play more of them.
"""

from __future__ import annotations

import pytest

from clusterkit.core.ring import protocol
from clusterkit.core.ring.join import on_join
from clusterkit.core.ring.local_state import LocalState
from clusterkit.core.ring.state import Kind

from .promise_judge import (
    AGREEMENT,
    NOBODY_LOST,
    OLD_DATA,
    ONE_AT_A_TIME,
    OVERLAP,
    Command,
    PromiseJudge,
)
from .promise_world import History, all_histories

HISTORIES = 1_000
PARTS = 2


def assert_faultless(world):
    if world.faults:
        pytest.fail(world.report(), pytrace=False)


@pytest.mark.full
@pytest.mark.timeout(600)
@pytest.mark.parametrize("rings", ["abcd", "abc d", "ab cd"])
def test_four_nodes_keep_the_promises_for_any_two_commands_and_four_steps(rings):
    for world in all_histories(rings.split(), steps=4):
        assert_faultless(world)


@pytest.mark.long
def test_three_nodes_keep_the_promises_for_any_two_commands_and_one_step():
    for world in all_histories(["ab", "c"], steps=1):
        assert_faultless(world)


@pytest.mark.full
@pytest.mark.timeout(600)
@pytest.mark.parametrize("part", range(PARTS))
def test_random_histories_keep_the_promises(part):
    size = HISTORIES // PARTS
    for seed in range(part * size, (part + 1) * size):
        assert_faultless(History(seed).play())


def test_a_history_can_be_repeated():
    once, again = (History(2).play() for _ in range(2))
    assert_faultless(once)
    assert once.story == again.story


@pytest.mark.full
@pytest.mark.parametrize("error", ["discovery undoes removals", "forgets departures"])
def test_the_histories_reveal_an_error(error, monkeypatch):
    if error == "forgets departures":
        monkeypatch.setattr(LocalState, "record_departure", lambda *_: None)
    else:
        monkeypatch.setitem(protocol.RULES, Kind.JOIN, on_join)
    assert any(History(seed).play().faults for seed in range(2 * HISTORIES))


@pytest.mark.parametrize(
    ("promise", "commands", "lists"),
    [
        (AGREEMENT, [], "abc abc bc d"),
        (ONE_AT_A_TIME, ["meet a d"], "abc abc abc d"),
        (OVERLAP, ["remove a b", "leave c c"], "ab ab c d"),
        (OVERLAP, ["find d a", "restart b b"], "abc abc abc d"),
        (NOBODY_LOST, ["insert a d", "leave c c"], "ad b c ad"),
        (OLD_DATA, ["restart d d", "restart a a"], "abcd abcd abcd abcd"),
    ],
)
def test_the_judge_names_the_broken_promise(promise, commands, lists):
    [fault, *_] = PromiseJudge(["abc", "d"]).judge(
        [Command(*command.split()) for command in commands],
        dict(zip("abcd", map(set, lists.split()), strict=True)),
        overlap=len(commands) > 1,
    )
    assert fault.startswith(str(promise))
