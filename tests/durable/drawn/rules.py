"""The rules of undos and final steps, each with a patch that switches it off.

A rule names the laws that break without it, and a seed that shows that. A change of the product
may move that seed's faults. Then this prints a new one:

    python -m tests.durable.drawn.rules [NAME...]
"""

from __future__ import annotations

import sys
from collections.abc import Callable  # noqa: TC003 - a field
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from math import inf

import pytest

from clusterkit.sagas import hook_turn, repairs
from clusterkit.sagas.children.child_step import ChildStep
from clusterkit.sagas.concurrency.passed_deadlines import (
    PassedDeadlines,
)
from clusterkit.sagas.concurrency.step_order import StepOrder
from clusterkit.sagas.concurrency.taking_waits import TakingWaits
from clusterkit.sagas.steps import step_try
from clusterkit.sagas.task_record import TaskRecord
from clusterkit.sagas.undo import (
    declaration,
    effects,
    forward,
    guard,
    requests,
    unwinding,
    verbs,
)
from clusterkit.sagas.undo.final_steps import FinalSteps
from clusterkit.sagas.undo.forward import UndoPolicy
from clusterkit.sagas.undo.guard import StepGuard
from clusterkit.store.tasks.step_rows import DONE, END, FAILED, REJECTED, UNDO
from tests.core.casts.world import say
from tests.durable.rules import around, replaces, returns, returns_later

from .audit import violations
from .comparison import FAMILIES
from .programs import Fault, Node, Program
from .storm_world import play

SEEDS = range(1000)
"""Those in which a new seed is searched."""


@cache
def program_of(seed, family):
    """Return the program of a seed with its faults. Call this with all rules on."""
    draw, with_faults = FAMILIES[family]
    return with_faults(draw(seed), play(draw(seed)))


@cache
def holds(program):
    """Return whether a program keeps all laws. Call this with all rules on."""
    return not violations(play(program))


@dataclass(frozen=True)
class Rule:
    switch_off: Callable[[pytest.MonkeyPatch], object]
    breaks: str
    seed: int | Program
    family: str = "trees"

    def is_missed(self, seed):
        """Return whether a seed breaks one of the laws without the rule, and none with it."""
        program = seed if isinstance(seed, Program) else program_of(seed, self.family)
        with pytest.MonkeyPatch.context() as patch:
            self.switch_off(patch)
            broken = {violation.law for violation in violations(play(program))}
        return bool(broken & {*self.breaks.split()}) and holds(program)

    def find_seed(self):
        return next(filter(self.is_missed, (self.seed, *SEEDS)), None)


def wraps(module, name):
    """Turn `function(original, *args)` into a patch of a module's function."""

    def switch_off(function):
        original = getattr(module, name)
        return replaces(module, name, partial(function, original))

    return switch_off


def takes_as_acted(verdict):
    """Return a patch by which `verdict(step)` says whether a step may have acted, unless None."""

    def may_have_acted(record, name):
        step = record.steps.get(name)
        said = None if step is None or step.status == DONE else verdict(step)
        return original(record, name) if said is None else said

    def switch_off(patch):
        for module in effects, forward:
            patch.setattr(module, "may_have_acted", may_have_acted)

    original = effects.may_have_acted
    return switch_off


@around(ChildStep, "_store")
def start_children_as_plain(child, store, *args):
    child.spec = child.spec._replace(undoes=False)
    store(child, *args)


def give_tries_no_time(patch):
    for module in guard, verbs:
        patch.setattr(module, "LAST_TRY", 0)


def declare_with_the_outcome(patch):
    async def declare_only_finals(step):
        if step._undeclared is None:
            await declare(step)

    async def store_and_declare(tries, *args):
        if tries._guard._undeclared is not None:
            await declare(tries._guard)
        await store(tries, *args)

    declare, store = StepGuard.prepare_try, verbs.UndoTries._store
    patch.setattr(StepGuard, "prepare_try", declare_only_finals)
    patch.setattr(verbs.UndoTries, "_store", store_and_declare)


@wraps(declaration, "arguments_of")
def withhold_the_result(arguments_of, *args, **options):
    given = arguments_of(*args, **options)
    first = next(iter(given))
    return given | {first: replace(given[first], result=None)}


@wraps(step_try, "step_message_id")
def share_the_id_of_the_step(message_id, tasks, record, name):
    return message_id(tasks, record, name.removeprefix(UNDO))


@wraps(unwinding, "give_up_steps")
def forget_the_children(give_up_steps, tasks, turn, record):
    give_up_steps(tasks, turn, record)
    for name in [*filter(record.open_child, record.open_steps)]:
        step = record.open_steps[name]._replace(status=FAILED)
        tasks.steps.save(turn, record, name, step)


@wraps(unwinding, "due_undos")
def undo_the_oldest_first(due_undos, record):
    return due_undos(record)[::-1]


def give_up_undos_after(errors):
    @wraps(unwinding, "_undo")
    async def switch_off(undo, runner, name) -> None:
        with suppress(errors):
            await undo(runner, name)

    return switch_off


def drop_undos(tasks, turn, record):
    for name in effects.due_undos(record):
        row = record.open_steps[name]._replace(status=DONE, result=b"null")
        tasks.steps.save(turn, record, name, row)
    if record.run is not None:
        turn.after_commit(record.run.cut)
    return True


@wraps(requests, "cancel")
def let_a_cancel_stop_the_undos(cancel, tasks, turn, record):
    (drop_undos if record.is_undoing else cancel)(tasks, turn, record)


@wraps(guard, "with_options")
def undo_without_a_timeout(with_options, row, call):
    return with_options(row, call).noted(timeout=None)


def undo_beside_final_steps(record):
    return record.undoes and (bool(record.status.asked) or END in record.steps)


@around(StepGuard, "_hurry")
def cut_final_steps(step, hurry, seconds, ended, shield):
    hurry(step, 0 if step._name in step._finals._open else seconds, ended, shield)


@around(StepGuard, "_store_notes")
def store_no_wait(step, store_notes, turn, **notes):
    if "outlasts" not in notes:
        store_notes(step, turn, **notes)


@around(StepOrder, "wait_to_leave")
def leave_without_a_pause(order, _, name, before, rank):
    return order.settle(name, before)


@around(StepOrder, "wait_to_leave")
def leave_without_a_rank(order, wait_to_leave, name, before, rank):
    return wait_to_leave(order, name, before, 0)


@around(FinalSteps, "_conclude")
def expire_beside_final_steps(finals, _, name, step, turn):
    finals._outcomes.conclude(name, step, b"null", turn)


@wraps(effects, "_acted_finals")
def keep_later_steps(acted_finals, record):
    return [step.noted(final=[inf, inf]) for step in acted_finals(record)]


def child_that(test, verdict):
    return takes_as_acted(lambda s: verdict if s.verb == "child" and test(s) else None)


def refusal(verdict):
    return takes_as_acted(
        lambda step: verdict if (step.verb, step.status) == ("step", REJECTED) else None
    )


# Few drawn programs meet these windows, so their rules get a written one.

SKIPPED_UNDO = Program(
    0,
    (
        Node(1, "child", kind="undo", parts=(
            Node(2, "step", undo=True),
            Node(3, "step", undo=True, undo_trouble="flaky", raises=True),
        )),
    ),
    (Fault("operator", "undo ended", delay=0.1),),
)  # fmt: skip

TWO_LOSERS = Program(
    0,
    (
        Node(1, "child", kind="undo", parts=(
            Node(2, "race", (
                Node(3, "race", (Node(4, "step"), Node(5, "step", trouble="down", final=True))),
                Node(6, "cleanup", (
                    Node(7, "race", (Node(8, "step", seconds=1, undo=True), Node(9, "step"))),
                )),
            )),
            Node(10, "sleep", seconds=6),
        )),
    ),
    parks=True,
)  # fmt: skip
"""Each inner race waits for its loser. The end of those waits decides the outer one."""

HANGING_LOSER = Program(
    0,
    (
        Node(1, "child", kind="undo", parts=(
            Node(2, "race", (
                Node(3, "race", (
                    Node(4, "step", trouble="hangs", timeout=2.5, undo=True), Node(5, "step"),
                )),
                Node(6, "race", (Node(7, "step", seconds=0.3), Node(8, "step", seconds=2, undo=True))),
            )),
            Node(9, "sleep", seconds=6),
        )),
    ),
    parks=True,
)  # fmt: skip
"""No outcome comes between the ends of its two losers."""

CUT_LOSER = Program(
    1,
    (
        Node(1, "child", kind="undo", parts=(
            Node(2, "race", (
                Node(3, "race", (Node(4, "step", seconds=5, undo=True), Node(5, "step"))),
                Node(6, "sequence", (
                    Node(7, "step", seconds=1), Node(8, "step", undo=True), Node(9, "sleep", seconds=9),
                )),
            )),
        )),
    ),
    (Fault("crash", "reached", "9", delay=0.5),),
)  # fmt: skip
"""The host dies while the inner race waits for its loser, and the other branch is ahead."""

FINISHED_LOSER = Program(
    0,
    (
        Node(1, "child", kind="undo", parts=(
            Node(2, "race", (Node(3, "step"), Node(4, "step", seconds=1, undo=True))),
            Node(5, "step", trouble="broken", tries=2, final=True),
        )),
    ),
    (Fault("crash", "ended", "4", delay=0.003),),
    latency=0.002,
)  # fmt: skip
"""The host dies after the commit of the loser's result, and before that of its notes."""

TWO_FINALS = Program(
    0,
    (
        Node(1, "child", kind="undo", parts=(
            Node(2, "group", (
                Node(3, "step", seconds=2, final=True),
                Node(4, "sequence", (Node(5, "step", seconds=1), Node(6, "step", final=True))),
            )),
        )),
    ),
    (Fault("cancel", "acted", "5"),),
)  # fmt: skip

BUSY_LIMIT = Program(
    0,
    (
        Node(1, "child", kind="undo", parts=(
            Node(2, "step", limit="narrow", undo=True), Node(3, "step", seconds=1, raises=True),
        )),
        Node(4, "child", (Node(5, "sleep", seconds=0.5), Node(6, "step", seconds=2, limit="narrow"))),
    ),
)  # fmt: skip

LATE_START = Program(
    0,
    (Node(1, "child", (Node(2, "timeout", (Node(3, "step", seconds=2),), seconds=3),)),),
    (Fault("stop", "acted", "3", seconds=8),),
    latency=0.002,
)  # fmt: skip

RULES = {
    "a parent waits for a child that undoes": Rule(
        start_children_as_plain, "closed_blocks hook_is_last", 415
    ),
    "an undo is stored before the first try": Rule(
        declare_with_the_outcome, "all_undone", 1
    ),
    "no verb begins after a cancel": Rule(
        returns(requests, "cancel"), "cancel_stops", 1
    ),
    "a bug undoes nothing": Rule(returns(forward, "makes_stuck", False), "outcomes", 2),
    "a running try with an undo finishes": Rule(give_tries_no_time, "tries_finish", 1),
    "an undo gets the result": Rule(withhold_the_result, "undo_arguments", 1),
    "an undo has its own id": Rule(share_the_id_of_the_step, "message_ids", 1),
    "a first refusal spares the undo": Rule(refusal(True), "spared", 5),
    "a later refusal spares no undo": Rule(refusal(False), "all_undone", 19),
    "a returning saga undoes what it never got": Rule(
        returns(UndoPolicy, "_unreturned_steps", []), "all_undone", 10
    ),
    "undos run newest first": Rule(undo_the_oldest_first, "undo_order", 2),
    "undos wait for the children": Rule(forget_the_children, "undos_come_last", 20),
    "a child that has undone itself is spared": Rule(
        child_that(lambda _: True, True), "spared", 8
    ),
    "a plain child that has failed is undone": Rule(
        child_that(lambda step: step.notes.compensates is None, False),
        "all_undone",
        40,
    ),
    "an undo is retried": Rule(give_up_undos_after(OSError), "all_undone", 5),
    "an undo is retried after a refusal": Rule(
        give_up_undos_after(unwinding.UndoRefused), "all_undone", 5
    ),
    "no cancel stops the undos": Rule(let_a_cancel_stop_the_undos, "all_undone", 1),
    "an operator skips only one undo": Rule(
        replaces(repairs, "skip", drop_undos), "all_undone", SKIPPED_UNDO
    ),
    "an undo keeps to the limit": Rule(
        returns(unwinding, "limit_of"), "limits", BUSY_LIMIT
    ),
    "an undo keeps to the timeout": Rule(undo_without_a_timeout, "limits", 5),
    "a cancel waits for a final step": Rule(
        replaces(TaskRecord, "is_undoing", property(undo_beside_final_steps)),
        "finals_end",
        20,
    ),
    "a task group waits for a final step": Rule(cut_final_steps, "tries_finish", 31),
    "a deadline waits for a final step": Rule(
        expire_beside_final_steps, "finals_return", 41
    ),
    "a replay reacts to a step that it has waited for": Rule(
        leave_without_a_pause, "same_outcome", TWO_LOSERS
    ),
    "losers leave in their first order": Rule(
        leave_without_a_rank, "same_outcome", HANGING_LOSER
    ),
    "a replay knows that a cancellation was waiting": Rule(
        store_no_wait, "all_undone", CUT_LOSER
    ),
    "a replay notes a loser that has finished": Rule(
        returns(FinalSteps, "add_loser"), "all_undone", FINISHED_LOSER
    ),
    "no final step begins while a cancel waits": Rule(
        replaces(FinalSteps, "_is_too_late", False), "cancel_stops", TWO_FINALS
    ),
    "a final step keeps the earlier steps": Rule(
        returns(effects, "_acted_finals", []), "nothing_else_undone", 2
    ),
    "a final step keeps no other step": Rule(keep_later_steps, "all_undone", 1),
    "the hook knows of a final step": Rule(
        returns(hook_turn, "final_outcome"), "finals_end", 1
    ),
    "a child with a final step is undone by its parent": Rule(
        child_that(lambda step: step.notes.has_final, False), "all_undone", 2
    ),
    "an until takes only a fact that it returns": Rule(
        returns_later(TakingWaits, "try_to_keep", True), "facts", 56
    ),
    "no try begins after its deadline": Rule(
        returns(PassedDeadlines, "add"), "deadlines", LATE_START
    ),
}

if __name__ == "__main__":
    for name in sys.argv[1:] or RULES:
        say(f"{name}: seed {RULES[name].find_seed()}")
