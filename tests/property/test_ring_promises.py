"""The ring keeps its promises in all short histories, and in random ones."""

from __future__ import annotations

import pytest

from clusterkit.core.ring import protocol
from clusterkit.core.ring.join import on_join
from clusterkit.core.ring.local_state import LocalState
from clusterkit.core.ring.state import Kind
from tests.marks import schedule_seeds

from .promise_histories import FAMILIES, History, Meetings, Split, Storm
from .promise_judge import (
    AGREEMENT,
    NOBODY_LOST,
    OLD_DATA,
    ONE_AT_A_TIME,
    OVERLAP,
    Command,
    PromiseJudge,
)
from .promise_rules import RULES
from .promise_search import SPLIT, settled
from .promise_world import World, all_histories, assert_faultless, written

HISTORIES = {History: 400, Meetings: 100, Storm: 400, Split: 400}
"""How many of each family one `sim_seed` has."""


@pytest.mark.timeout(600)
@pytest.mark.parametrize("rings", ["abcd", "abc d", "ab cd"])
def test_four_nodes_keep_the_promises_for_any_two_commands_and_four_steps(rings):
    for world in all_histories(rings.split(), steps=4):
        assert_faultless(world)


def test_three_nodes_keep_the_promises_for_any_two_commands_and_one_step():
    for world in all_histories(["ab", "c"], steps=1):
        assert_faultless(world)


@pytest.mark.timeout(600)
@pytest.mark.parametrize("family", HISTORIES)
def test_random_histories_keep_the_promises(family, sim_seed):
    for seed in schedule_seeds(sim_seed, HISTORIES[family]):
        assert_faultless(family(seed).play())


@pytest.mark.parametrize("family", FAMILIES)
def test_a_history_can_be_repeated(family):
    once, again = (family(2).play() for _ in range(2))
    assert_faultless(once)
    assert once.story == again.story


@pytest.mark.parametrize("name", RULES)
def test_a_history_fails_without_the_rule(name, monkeypatch):
    rule = RULES[name]
    rule.check()
    rule.switch_off(monkeypatch)
    with pytest.raises(AssertionError):
        rule.check()


@pytest.mark.parametrize("error", ["discovery undoes removals", "forgets departures"])
def test_the_histories_reveal_an_error(error, monkeypatch):
    if error == "forgets departures":
        monkeypatch.setattr(LocalState, "record_departure", lambda *_: None)
    else:
        monkeypatch.setitem(protocol.RULES, Kind.JOIN, on_join)
    assert any(History(seed).play().faults for seed in range(2_000))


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
    # `NOBODY_LOST` and `OLD_DATA` are the two halves of one promise.
    assert ("no longer lists" in fault) == (promise is NOBODY_LOST)


@pytest.mark.parametrize("departure", ["a.leave() a>b", "b.remove(a)"])
def test_a_former_members_meeting_may_bring_the_last_member_back(departure):
    """docs/reference/ring.md names this limit, and its remedy."""
    world = World(["ab", "c"]).play(f"a.find(c) {departure} b.leave() settle()")
    assert_faultless(world, "a bc")
    assert_faultless(world.play("b.leave() settle()"), "a b c")


def test_a_rejoin_through_a_former_member_may_bring_the_last_member_back():
    """That is the same limit. Here `a` has not heard of its own removal yet."""
    world = World(["abc"]).play("a.remove_dead(c) a>b b.remove(a) lose()")
    assert_faultless(world.play("c.gossip() c>a a>c b.leave() settle()"), "a bc")
    assert_faultless(world.play("b.leave() settle()"), "a b c")


@pytest.mark.parametrize(
    "history",
    ["a.find(c) a.leave() b.leave()", "d.find(c) a.leave() a>b b.leave()"],
    ids=["it still listed a member", "only strangers have met"],
)
def test_that_limit_excuses_no_other_return(history):
    world = World(["ab", "c", "d"]).play(history)
    lists = dict(zip("abcd", map(set, ["a", "bc", "bc", "d"]), strict=True))
    [fault, *_] = world.judge.judge(world.commands, lists, overlap=True)
    assert "b left or was removed" in fault


@pytest.mark.parametrize(
    ("rings", "history"),
    [
        ("ac b", "b.find(a) b>a a.remove(b) lose()"),
        ("ab c", "a.remove(b) lose() a.find(c) b.find(c)"),
        ("abc", "c.remove(b) c>a lose() b.remove_dead(a) lose() b.find(a)"),
    ],
    ids=["still joining", "one member stays", "removals on both sides"],
)
def test_discovery_may_undo_a_removal_that_has_not_settled(rings, history):
    """docs/reference/ring.md names these limits, and their remedy."""
    world = World(rings.split()).play(f"{history} settle()")
    assert_faultless(world, "abc")
    world.play("a.remove(b) settle() b.find(a) c.find(b) settle()")
    assert_faultless(world, "ac b")


@pytest.mark.parametrize(
    ("rings", "history"),
    [
        ("abc d", "a.remove(b) a.find(d) b.find(d)"),
        ("ab cd", "a.remove(b) a.find(c)"),
        ("ab cd", "a.remove(b) a.find(b) b.find(c)"),
        ("abcd", "a.remove(b) a.remove_dead(c) a.find(b) a.find(c)"),
    ],
    ids=["two stay", "one meeting", "a does not move", "it meets no dead member"],
)
def test_those_limits_excuse_no_other_return(rings, history):
    world = World(rings.split()).play(history)
    lists = {name: set("abcd") for name in "abcd"}
    [fault, *_] = world.judge.judge(world.commands, lists, overlap=True)
    assert "b left or was removed" in fault


@pytest.mark.parametrize(
    ("history", "views", "missing"),
    [
        ("e.find(c) a.find(e)", "ab cde f", "c"),
        ("d.update(d) d.update(d) d.remove(c) a.insert(c)", "ab c d e f", "cd"),
        ("d.remove(c) a.insert(c) d.insert(a)", "ac b d e f", "bd"),
        ("e.find(c) f.find(c) c.leave() d.leave() a.find(e)", "ab c d ef", "e"),
    ],
    ids=[
        "discovery",
        "an insert fails",
        "inserts in both directions",
        "a side is replaced",
    ],
)
def test_meet_is_the_remedy_for_each_limit_of_a_split_ring(history, views, missing):
    """docs/reference/ring.md has them, under "When a ring has split in two"."""
    world = written("abcd e f", SPLIT + settled(history))
    assert_faultless(world, views)
    for name in missing:
        world.play(f"a.meet({name}) settle()")
    assert_faultless(world)
    assert world.nodes["a"].ring.keys() >= {"a", "b", *missing}, world.report()


@pytest.mark.parametrize(
    ("history", "contested"),
    [
        ("a.remove(b) lose() a.find(c) settle()", "b"),
        ("a.remove(b) lose() a.find(c) settle() b.meet(c) settle()", ""),
        ("a.remove(b) a.restart() c.meet(a) settle()", ""),
    ],
    ids=["nobody tells it", "it is a member again", "it has heard"],
)
def test_a_removal_is_an_excuse_only_until_it_has_settled(history, contested):
    world = World(["ab", "c"]).play(history)
    assert_faultless(world)
    assert world.judge.contested == {*contested}, world.report()


def test_a_removed_node_stays_alone_after_it_declines_a_late_answer():
    """Its refusal gets the same stamp as its departure from the ring that it began in."""
    world = World(["a", "bcd"]).play("b.restart() lose() b.remove(c) c.find(a)")
    assert_faultless(world.play("c>a b>c a>c settle() c.find(b) settle()"), "abd c")


def test_the_last_member_remembers_its_removals_after_its_leave():
    world = World(["abc"], wild=True).play("b.stop() c.stop() a.remove(bc) a.leave()")
    assert_faultless(world.play("b.start() c.start() settle()"), "a b c")
