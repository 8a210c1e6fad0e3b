"""The rules behind the order, each with a patch that switches it off.

Most have a seed whose history fails without them. A rule that limits the senders' waits, or
that few histories need, has a scene.
To find such seeds of the same family among the first 100:

    python -m tests.entities.order.rules 100 [NAME...]
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable  # noqa: TC003 - a field
from dataclasses import dataclass
from math import inf

import pytest

from clusterkit.entities.handover.forwarded import ForwardedCasts
from clusterkit.runtime.send import cast_order
from clusterkit.runtime.send.cast_order import CastOrder
from clusterkit.runtime.send.entity_router import Router
from clusterkit.wire import messages as m
from tests.durable.rules import around, returns, returns_later
from tests.entities.order import scenes, world
from tests.entities.order.schedule import draw


@dataclass(frozen=True)
class Rule:
    switch_off: Callable[[pytest.MonkeyPatch], object]
    seed: int

    def violations(self, seed):
        with pytest.MonkeyPatch.context() as patch:
            self.switch_off(patch)
            return world.play(seed, only_moves=True)[0]

    def first_failure(self, seeds):
        """Return the first seed of the family that loses a cast or the order; else None."""
        family = draw(self.seed).family
        for seed in (seed for seed in seeds if draw(seed).family == family):
            if {"overtaken", "lost"} & {kind for kind, _ in self.violations(seed)}:
                return seed
        return None


def sets(owner, name, value):
    return lambda patch: patch.setattr(owner, name, value)


@around(Router, "resolve")
def calls_do_not_wait(router, resolve, envelope):
    order, was_calm = router.order, router.order.is_calm
    order.is_calm |= envelope.kind != m.CAST
    try:
        return resolve(router, envelope)
    finally:
        order.is_calm = was_calm


@around(ForwardedCasts, "deliver")
def always_go_ahead(forwarded, deliver, activation, casts):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(forwarded._host.holds, "is_held", lambda _: False)
        deliver(forwarded, activation, casts)


def held_entities_block(forwarded, sender, name):
    activation = forwarded._host.kind_of(name).activations.get(name)
    return any(item[1].name == sender for item in forwarded._casts(activation))


RULES = {
    "forwarded_go_ahead": Rule(returns(ForwardedCasts, "_is_forwarded", True), 5),
    "start_waits_for_batches": Rule(returns(ForwardedCasts, "more_due_by"), 5),
    "batches_exceed_mailbox": Rule(returns(ForwardedCasts, "are_urgent", False), 25),
    "sender_asks": Rule(returns(CastOrder, "is_blocked", False), 14),
    "host_admits_casts": Rule(returns(ForwardedCasts, "has_casts_of", False), 50),
    "calls_wait": Rule(calls_do_not_wait, 0),
    "outbox_goes_first": Rule(returns(CastOrder, "_pass_on_choked"), 25),
    "waiting_cast_follows": Rule(returns(Router, "follow"), 17),
    "held_casts_leave_at_end": Rule(returns_later(CastOrder, "finish"), 90),
}

SCENES = {
    "lookup_waits_for_casts": (
        returns(ForwardedCasts, "must_leave_first"),
        lambda stage: scenes.two_backlogs(stage, 1.6),
    ),
    "later_casts_stay_behind_in_a_hold": (always_go_ahead, scenes.passed_back),
    "few_casts_are_held": (sets(cast_order, "MAX_HELD", inf), scenes.fast_sender),
    "block_ends_in_time": (sets(cast_order, "WINDOW", 2), scenes.silent_old_host),
    "call_keeps_half_its_time": (
        returns(cast_order, "_halfway", inf),
        lambda stage: scenes.silent_old_host(stage, 0.3),
    ),
    "held_casts_fit_an_outbox": (
        returns(CastOrder, "_is_full", False),
        scenes.sender_that_cannot_wait,
    ),
    "staying_entity_blocks_nobody": (
        sets(ForwardedCasts, "has_casts_of", held_entities_block),
        scenes.stays_for_task,
    ),
}


def main(end, *names):
    logging.disable(logging.CRITICAL)
    for name in names or RULES:
        print(name, RULES[name].first_failure(range(int(end))), flush=True)  # noqa: T201


if __name__ == "__main__":
    main(*sys.argv[1:])
