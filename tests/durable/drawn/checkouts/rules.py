"""The rules that the checkouts need, each with a patch that switches it off.

A rule names the law that breaks without it, and a seed that shows that. A change of the product
may move that seed's faults. Then this prints a new one:

    python -m tests.durable.drawn.checkouts.rules [NAME...]
"""

from __future__ import annotations

import sys
from collections.abc import Callable  # noqa: TC003 - a field
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import cache

import pytest

from clusterkit import saga
from clusterkit.actors import ref
from clusterkit.entities.reminders.schedule import Schedule
from clusterkit.errors import ConfigError
from clusterkit.runtime import faults, rejections
from clusterkit.runtime.process.tasks.run import NoTurn
from clusterkit.sagas.children.child_step import ChildStep
from clusterkit.sagas.cleanup import blocks, phases
from clusterkit.sagas.steps import bare_sends, copier, outcomes
from clusterkit.sagas.steps.divergence import DivergenceCheck
from clusterkit.sagas.steps.runner import StepRunner
from clusterkit.sagas.steps.try_copies import TryCopies
from clusterkit.sagas.undo import declaration
from tests.core.casts.world import say
from tests.durable.drawn.rules import wraps
from tests.durable.rules import around, replaces, returns

from .laws import violations
from .plans import draw
from .world import play

SEEDS = range(200)
"""Those in which a new seed is searched."""


@cache
def holds(seed):
    """Return whether a seed keeps all laws. Call this with all rules on."""
    return not violations(play(draw(seed)))


@dataclass(frozen=True)
class CheckoutRule:
    switch_off: Callable[[pytest.MonkeyPatch], object]
    breaks: str
    seed: int

    def is_missed(self, seed):
        """Return whether a seed breaks the law without the rule, and none with it."""
        with pytest.MonkeyPatch.context() as patch:
            self.switch_off(patch)
            broken = dict(violations(play(draw(seed))))
        return self.breaks in broken and holds(seed)

    def find_seed(self):
        return next(filter(self.is_missed, (self.seed, *SEEDS)), None)


@wraps(bare_sends, "replay_key")
def send_from_an_interrupted_run(replay_key, *args):
    with suppress(NoTurn):
        return replay_key(*args)


@wraps(outcomes, "result_codec")
def require_an_annotation(result_codec, function, **options):
    codec = result_codec(function, **options)
    if not codec.is_annotated:
        raise ConfigError("the step has no return annotation")
    return codec


@around(StepRunner, "step")
async def drop_unannotated_results(runner, step, name, call):
    result = await step(runner, name, call)
    return result if "return" in getattr(call.function, "__annotations__", ()) else None


@around(StepRunner, "step")
def drop_the_undo(runner, step, name, call):
    return step(runner, name, call._replace(undo=None))


def give_no_grace(patch):
    patch.setitem(saga.__kwdefaults__, "grace", 0)


@wraps(copier, "layout_of")
def share_hashable_records(layout_of, cls):
    layout = layout_of(cls)
    return layout if layout and layout.is_data else None


@around(copier.ArgumentCopier, "__init__")
def copy_constants_too(instance, init, _):
    init(instance, lambda records: records)


def without_outer_time(value):
    return datetime if isinstance(value, datetime) else value


RULES = {
    "a post returns the key of its run": CheckoutRule(
        returns(ref, "answer_of_post", ""), "own_results", 0
    ),
    "a message outside of steps has a key": CheckoutRule(
        returns(bare_sends, "replay_key"), "sends_count_once", 0
    ),
    "a replay gets the first answer of a call": CheckoutRule(
        returns(bare_sends, "replay_key"), "sends_keep_their_answers", 0
    ),
    "an interrupted run sends nothing under finally": CheckoutRule(
        send_from_an_interrupted_run, "no_early_finally", 1
    ),
    "a renamed step stops its saga": CheckoutRule(
        returns(DivergenceCheck, "_check_renamed"), "work_is_done_once", 5
    ),
    "members stay members in a rejection": CheckoutRule(
        returns(rejections, "tagged"), "rejections", 0
    ),
    "a wrapped error leaves the other arguments": CheckoutRule(
        returns(faults, "_can_send", False), "rejections", 0
    ),
    "a code finds its except after hops": CheckoutRule(
        replaces(rejections, "_joint", lambda classes: classes[0]), "rejections", 0
    ),
    "a step needs no annotation": CheckoutRule(require_an_annotation, "progress", 0),
    "a step without an annotation keeps its result": CheckoutRule(
        drop_unannotated_results, "plain_results", 0
    ),
    "a step's undo is stored": CheckoutRule(drop_the_undo, "undos", 1),
    "a saga has a grace by default": CheckoutRule(give_no_grace, "grace", 0),
    "a class that can be sent is a record": CheckoutRule(
        share_hashable_records, "records", 0
    ),
    "a changed record holds its step": CheckoutRule(
        returns(TryCopies, "require_unchanged"), "records", 0
    ),
    "a frozen constant is passed as itself": CheckoutRule(
        copy_constants_too, "records", 0
    ),
    "a time in a record holds no undo": CheckoutRule(
        replaces(declaration, "_without_times", without_outer_time), "health", 33
    ),
    "final is an option beside **kwargs": CheckoutRule(
        returns(ChildStep, "_takes_final", True), "final_children", 2
    ),
    "a cancelled saga runs its steps under finally": CheckoutRule(
        returns(phases, "_needs_probe", False), "cleanups", 1
    ),
    "a cleanup begins no other step": CheckoutRule(
        returns(blocks, "is_cleanup", True), "cancels_stop_other_steps", 5
    ),
    "a repeated reminder keeps its missed": CheckoutRule(
        replaces(Schedule, "covered_until", lambda _, now: now),
        "each_period_is_billed_once",
        0,
    ),
}

if __name__ == "__main__":
    for name in sys.argv[1:] or RULES:
        say(f"{name}: seed {RULES[name].find_seed()}")
