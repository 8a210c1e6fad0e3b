"""The takeover protocol under random schedules, and the need for each of its rules.

`CLUSTERKIT_TEST_SCHEDULES` sets how many schedules run. A failure prints its seed and trace.
The real implementation is tested in `test_wire_machine`.
"""

from __future__ import annotations

import itertools
import os
import random
from dataclasses import fields
from typing import TYPE_CHECKING

import pytest

from tests import promises
from tests.promises import STRICTER, Promise
from tests.sim.promised import CALLED_ONCE, DELIVERED, NOT_SENT, UNDELIVERED

from .takeover_adversary import run_schedule
from .takeover_handshake import Dial
from .takeover_rules import Rules
from .takeover_world import End, World

if TYPE_CHECKING:
    from .takeover_model import Session
from tests.marks import schedule_seeds

SCHEDULES = int(os.environ.get("CLUSTERKIT_TEST_SCHEDULES", "3000"))

PROMISES = {
    "duplicated": [DELIVERED, CALLED_ONCE],
    "reordered": [DELIVERED, CALLED_ONCE],
    "lost": [DELIVERED, UNDELIVERED],
    "misreported": [NOT_SENT, UNDELIVERED],
    "stray": [Promise("call-ends-in-time")],
    "protocol": STRICTER,
    "half resumed": STRICTER,
    "stuck": STRICTER,
}

# Random schedules: nothing is lost or duplicated, and Links are up 5 s after the last
# fault.


def assert_faultless(seed: int, names: str) -> None:
    if run_schedule(seed, Rules(), names).journal.faults:
        world = run_schedule(seed, Rules(), names, trace=True)
        story = "\n".join([f"seed {seed}, processes {names}", *world.trace])
        promises.judge(world.journal.faults, PROMISES, story)


def test_two_processes_lose_and_duplicate_nothing(sim_seed):
    for seed in schedule_seeds(sim_seed, SCHEDULES):
        assert_faultless(seed, "ab")


def test_three_processes_lose_and_duplicate_nothing(sim_seed):
    for seed in schedule_seeds(sim_seed, SCHEDULES // 10):
        assert_faultless(seed, "abc")


def test_schedule_depends_only_on_its_seed():
    once, again = (run_schedule(7, Rules(), trace=True) for _ in range(2))
    assert once.trace == again.trace


# Without a rule, some schedule fails. The seeds were found by search, and only save
# time: the search continues from there.

FOUND = [
    ("fresh", "duplicated", 78),
    ("fresh", "lost", 3),
    ("wait_for_first_frame", "lost", 1),
    ("first_frame_at_once", "stuck", 0),
    ("sessions", "lost", 117),
    ("sessions", "misreported", 27),
    ("sessions_outlive_links", "lost", 304),
    ("detach_first", "duplicated", 28),
    ("detach_first", "lost", 1),
    ("detach_first", "reordered", 190),
    ("tie_needs_challenge", "stuck", 5),
    ("accept_closes_dial", "lost", 260),
    ("calls_end_with_conversation", "stuck", 14),
    ("replies_end_with_caller", "stray", 14),
]


@pytest.mark.parametrize(("rule", "kind", "first"), FOUND)
def test_without_the_rule_a_schedule_fails(rule: str, kind: str, first: int):
    rules = without(rule)
    seeds = range(first, first + 4_000)
    assert any(kind in run_schedule(seed, rules).journal.kinds for seed in seeds)


# Schedules written by hand, for rules that random ones seldom need.


def without(rule: str) -> Rules:
    return Rules(**{rule: False})


def prove(world: World, pair: str) -> Dial:
    """Dial until a Proof is on its way."""
    dial = Dial(world.link(pair))
    world.deliver(dial.end.other)
    world.deliver(dial.end)
    dial.prove()
    return dial


def abandoned_proof(world: World, pair: str) -> End:
    """Leave a Proof on its way from an abandoned dial; return the end it goes to."""
    dial = prove(world, pair)
    dial.abandon()
    return dial.end.other


def connect(world: World, pair: str) -> Session:
    """Open a session; return the dialer's side of it."""
    dial = prove(world, pair)
    world.deliver(dial.end.other)
    world.deliver(dial.end)
    world.deliver(dial.end.other)
    return world.link(pair).session


def lose_welcome(world: World, pair: str) -> None:
    """Make the listener open a session that the dialer does not get."""
    listener = abandoned_proof(world, pair)
    drain(world, listener)


def drain(world: World, end: End) -> None:
    while end.inbox:
        world.deliver(end)


def write_if_allowed(session: Session) -> None:
    if session.has_something():
        session.write()


def judge(world: World) -> set[str]:
    world.settle(random.Random(0))
    world.journal.close()
    return world.journal.kinds


def listener_reads_on(rules: Rules) -> set[str]:
    """A frame of the old session arrives after the listener sent Welcome."""
    world = World("ab", rules)
    old = connect(world, "ab")
    old.link.send("cast")
    old.write()
    old.link.detach()
    world.deliver(prove(world, "ab").end.other)
    drain(world, old.end.other)
    return judge(world)


def dialer_reads_on(rules: Rules) -> set[str]:
    """A frame of the old session arrives after the dialer sent Proof."""
    world = World("ab", rules)
    old = connect(world, "ab")
    world.link("ba").send("cast")
    world.link("ba").session.write()
    old.link.detach()
    prove(world, "ab")
    drain(world, old.end)
    return judge(world)


def welcome_is_lost(rules: Rules) -> set[str]:
    """The listener has a message to send, and Welcome is lost."""
    world = World("ab", rules)
    world.link("ba").send("cast")
    dial = prove(world, "ab")
    world.deliver(dial.end.other)
    write_if_allowed(world.link("ba").session)
    dial.abandon()
    return judge(world)


def only_the_listener_sends(rules: Rules) -> set[str]:
    """Only the listener has messages to send."""
    world = World("ab", rules)
    world.reachable["b", "a"] = False
    world.link("ba").send("cast")
    return judge(world)


def old_proof_arrives(world: World, old: End) -> set[str]:
    """A Proof from before arrives at `old` while a session has a record on its way."""
    session = connect(world, "ab")
    session.link.send("cast")
    session.write()
    world.deliver(old)
    return judge(world)


def proof_of_an_abandoned_dial(rules: Rules) -> set[str]:
    world = World("ab", rules)
    return old_proof_arrives(world, abandoned_proof(world, "ab"))


def proof_from_before_the_link_was_replaced(rules: Rules) -> set[str]:
    """The listener had a higher session number than the dialer, and forgot it."""
    world = World("ab", rules)
    lose_welcome(world, "ab")
    old = abandoned_proof(world, "ab")
    world.processes["b"].give_up("a")
    return old_proof_arrives(world, old)


def proof_of_a_dead_process(rules: Rules) -> set[str]:
    """The dead dialer had a higher session number than its successor."""
    world = World("ab", rules)
    lose_welcome(world, "ba")
    old = abandoned_proof(world, "ab")
    world.restart("a")
    return old_proof_arrives(world, old)


def dials_meet(rules: Rules) -> set[str]:
    """Both nodes dial at once, and every step happens on both sides together."""
    world = World("ab", rules)
    dials = [Dial(world.link("ab")), Dial(world.link("ba"))]
    while ends := [end for end in world.ends if end.inbox]:
        items = [(end, len(end.inbox)) for end in ends]
        for end, n in items:
            for _ in range(min(n, len(end.inbox))):
                world.deliver(end)
        for dial in dials:
            if dial.is_challenged:
                dial.prove()
    return set() if world.link("ab").session else {"no session"}


def handler_outlives_its_caller(rules: Rules) -> set[str]:
    """The caller restarts and reconnects before its call is answered."""
    world = World("ab", rules)
    session = connect(world, "ab")
    session.link.send("call")
    session.write()
    drain(world, session.end.other)
    world.restart("a")
    connect(world, "ab")
    return judge(world)


def peer_forgets_an_acked_call(rules: Rules) -> set[str]:
    """The call was acked, so only the peer's new conversation shows that it is lost."""
    world = World("ab", rules)
    session = connect(world, "ab")
    session.link.send("call")
    session.write()
    drain(world, session.end.other)
    world.link("ba").session.write()
    drain(world, session.end)
    world.restart("b")
    return judge(world)


def only_the_higher_name_reaches(rules: Rules) -> set[str]:
    world = World("ab", rules)
    world.reachable["a", "b"] = False
    return judge(world)


DIRECTED = [
    ("detach_first", listener_reads_on, {"duplicated"}),
    ("detach_first", dialer_reads_on, {"protocol"}),
    ("wait_for_first_frame", welcome_is_lost, {"lost"}),
    ("first_frame_at_once", only_the_listener_sends, {"stuck", "lost"}),
    ("sessions", proof_of_an_abandoned_dial, {"lost"}),
    (
        "sessions_outlive_links",
        proof_from_before_the_link_was_replaced,
        {"lost"},
    ),
    ("incarnations", proof_of_a_dead_process, {"lost"}),
    ("tie", dials_meet, {"no session"}),
    ("tie_needs_challenge", only_the_higher_name_reaches, {"stuck"}),
    ("calls_end_with_conversation", peer_forgets_an_acked_call, {"stuck", "lost"}),
    ("replies_end_with_caller", handler_outlives_its_caller, {"stray"}),
]


@pytest.mark.parametrize(("rule", "schedule", "faults"), DIRECTED)
def test_schedule_fails_only_without_the_rule(rule, schedule, faults):
    assert schedule(Rules()) == set()
    assert faults <= schedule(without(rule))


def test_every_rule_is_shown_to_be_needed():
    shown = {rule for rule, *_ in FOUND + DIRECTED}
    assert shown == {rule.name for rule in fields(Rules)}


def test_messages_before_a_proof_do_not_change_the_link():
    world = World("ab", Rules())
    session = connect(world, "ab")
    other = world.link("ba").session
    dial = Dial(world.link("ab"))
    drain(world, dial.end.other)
    drain(world, dial.end)
    dial.abandon()
    drain(world, dial.end.other)
    assert (world.link("ab").session, world.link("ba").session) == (session, other)


def dials_that_meet(world: World) -> tuple[Dial, Dial]:
    """Dial from both sides, so that a refuses b's Proof.

    By then a has received a Challenge.
    """
    mine, theirs = Dial(world.link("ab")), Dial(world.link("ba"))
    for dial in (mine, theirs):
        world.deliver(dial.end.other)
        world.deliver(dial.end)
    theirs.prove()
    drain(world, theirs.end.other)
    drain(world, theirs.end)
    return mine, theirs


def test_dial_of_the_lower_name_wins_a_tie():
    world = World("ab", Rules())
    mine, _ = dials_that_meet(world)
    mine.prove()
    world.deliver(mine.end.other)
    assert world.link("ba").session.end is mine.end.other


def test_refused_side_waits_for_the_peers_connection():
    world = World("ab", Rules())
    dials_that_meet(world)
    assert not world.link("ba").may_dial
    world.link("ba").stop_waiting()
    assert world.link("ba").may_dial


# What happens to a cast and a call when a session is cut (B4). It depends on the event
# before the next session, and on how far the two had got. Giving up a Link itself
# reports `given up, unknown` and `not sent`.

ANSWERED = ("ran, reported nothing", "ran, reported answered")
SILENT = ("never ran, reported nothing", "never ran, reported nothing")
UNANSWERED = ("ran, reported nothing", "ran, reported nothing")
MAY_HAVE_RUN = ("never ran, reported unknown", "never ran, reported unknown")
HAS_RUN = ("ran, reported unknown", "ran, reported unknown")
REPLY_LOST = ("ran, reported nothing", "ran, reported unknown")
GIVEN_UP = (
    "never ran, reported given up, unknown",
    "never ran, reported given up, unknown",
)
HAS_RUN_GIVEN_UP = (
    "ran, reported given up, unknown",
    "ran, reported given up, unknown",
)
REPLY_GIVEN_UP = ("ran, reported nothing", "ran, reported given up, unknown")
NOT_SENT = ("never ran, reported not sent", "never ran, reported not sent")

PROGRESS = ("unsent", "unacked", "ack lost", "acked")
TABLE = {
    "neither": (ANSWERED, ANSWERED, ANSWERED, ANSWERED),
    "a restarted": (SILENT, SILENT, UNANSWERED, UNANSWERED),
    "b restarted": (ANSWERED, MAY_HAVE_RUN, HAS_RUN, REPLY_LOST),
    "both restarted": (SILENT, SILENT, UNANSWERED, UNANSWERED),
    "a lost state": (NOT_SENT, GIVEN_UP, HAS_RUN_GIVEN_UP, REPLY_GIVEN_UP),
    "b lost state": (ANSWERED, MAY_HAVE_RUN, HAS_RUN, REPLY_LOST),
    "both lost state": (NOT_SENT, GIVEN_UP, HAS_RUN_GIVEN_UP, REPLY_GIVEN_UP),
}
CELLS = [
    (event, progress, expected)
    for event, row in TABLE.items()
    for progress, expected in zip(PROGRESS, row, strict=True)
]


def bring_to(world: World, progress: str) -> tuple[int, int]:
    """Send a cast and a call from a to b as far as `progress`, then cut.

    Both ends notice the cut. Otherwise the old session would still accept unsent
    messages, which then count as sent.
    """
    session = connect(world, "ab")
    ids = session.link.send("cast"), session.link.send("call")
    if progress != "unsent":
        session.write()
    if progress in {"ack lost", "acked"}:
        drain(world, session.end.other)
    if progress == "acked":
        world.link("ba").session.write()
        drain(world, session.end)
    for end in (session.end, session.end.other):
        end.cut(0, tell=True)
        world.deliver(end)
    return ids


def let_happen(world: World, event: str) -> None:
    who, _, what = event.partition(" ")
    for name in {"neither": "", "both": "ab"}.get(who, who):
        if what == "restarted":
            world.restart(name)
        else:
            world.processes[name].give_up({"a": "b", "b": "a"}[name])


@pytest.mark.parametrize("dialer", ["a", "b"])
@pytest.mark.parametrize(("event", "progress", "expected"), CELLS)
def test_outcome_after_a_cut_session(event, progress, expected, dialer):
    world = World("ab", Rules())
    cast, call = bring_to(world, progress)
    let_happen(world, event)
    for pair in itertools.permutations("ab"):
        world.reachable[pair] = pair[0] == dialer
    assert judge(world) == set()
    entries = world.journal.entries
    assert (str(entries[cast]), str(entries[call])) == expected
