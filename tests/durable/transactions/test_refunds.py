"""`ExactlyOnce` keeps tables and state in step through random faults, and needs each rule."""

import pytest

from clusterkit.durable import loading, reminders
from clusterkit.durable.intents import Intent
from clusterkit.sagas import once_ids
from tests.durable.rules import returns, returns_later

from .refund_world import Schedule, play

RULES = {
    "a turn checks the revision": (
        returns_later(once_ids, "confirm_turn"),
        "confirmed 1",
        {"faults": ("split",), "ways": ("post",)},
    ),
    "a reminder stores its intent": (
        returns(Intent, "store"),
        "confirmed 1",
        {"faults": ("kill",), "ways": ("reminder",), "failures": 0},
    ),
    "a reminder with an intent comes first": (
        returns(reminders, "repeat_first"),
        "confirmed 1",
        {"faults": ("kill",), "ways": ("reminder",), "failures": 0, "cancels": False},
    ),
    "a post with an intent comes first": (
        returns(loading, "repeat_first"),
        "confirmed 1",
        {"faults": ("kill",), "ways": ("post-race",)},
    ),
    "a reminder with an intent cannot be cancelled": (
        returns_later(reminders, "_open_intent"),
        "confirmed 1",
        {"faults": (), "ways": ("reminder",), "failures": 0.7},
    ),
    **{
        f"an old {way} waits for an operator": (
            returns(once_ids, "overdue_work"),
            "refunded 2",
            {"faults": ("kill",), "ways": (way,), "failures": 0.5, "keep": 1},
        )
        for way in ("step", "reminder", "hook")
    },
}


def test_refunds_match_their_orders_through_random_faults(sim_seed):
    violations, counts, story = play(Schedule.draw(sim_seed))
    assert not violations, story
    assert counts, story


@pytest.mark.parametrize("name", RULES)
def test_a_seed_fails_without_the_rule_and_passes_with_it(name):
    switch_off, outcome, options = RULES[name]
    with pytest.MonkeyPatch.context() as patch:
        switch_off(patch)
        schedule = next(
            one
            for one in (Schedule(seed, **options) for seed in range(20))
            if any(broken.promise == outcome for broken in play(one)[0])
        )
    violations, _, story = play(schedule)
    assert not violations, story
