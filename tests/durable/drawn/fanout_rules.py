"""The rules of `run.each` and of cleanup, each with a patch that switches it off, and a program."""

from __future__ import annotations

from functools import partial

from clusterkit.actors.tasks.scopes import Scope
from clusterkit.sagas.cleanup import blocks
from clusterkit.sagas.cleanup.shields import CleanupShields
from clusterkit.sagas.steps import bare_sends
from clusterkit.sagas.steps.branches import Branches
from clusterkit.sagas.steps.divergence import DivergenceCheck
from clusterkit.sagas.steps.each import Each
from clusterkit.sagas.steps.stored_steps import StoredSteps
from tests.durable.rules import around, replaces, returns, returns_later

from .programs import Fault, Node
from .rules import Rule
from .step_rules import REST, begin_steps_at_once, saga


@around(Each, "__init__")
def widen_the_window(each, init, *args):
    init(each, *args)
    each._window += 1


@around(Each, "_claim")
def claim_only_at_first(each, claim, claimed, turn):
    if not each._begun:
        claim(each, claimed, turn)


async def raise_a_group(each, indexes):
    await each._runner.loop.run_all([partial(each._lane, indexes)] * len(indexes))


def each(*parts):
    return Node(2, "each", parts, items=5, window=2)


def guarded(style="", seconds=2):
    """Return a block whose step 11 is cleaned up by the steps 12 and 13."""
    exits = (Node(id_, "step", seconds=1, is_exit=True) for id_ in (12, 13))
    return Node(10, "cleanup", (Node(11, "step", seconds=seconds), *exits), style=style)


STEP = Node(3, "step", seconds=1)
REFUSAL = Node(4, "step", seconds=0.5, trouble="refuses")
RESTART = Fault("stop", "began", "3", skips=3)

CANCELLED = saga(Node(5, "cleanup", (each(STEP),)), fault=Fault("cancel", "acted", "3"))

EXPIRY = Node(2, "attempt", (
    Node(3, "group", (
        Node(4, "until", trouble="hangs", timeout=0.5, raises=True), guarded(),
    )),
))  # fmt: skip

RULES = {
    "a replay goes on at the cursor": Rule(
        returns(Each, "_resume"), "finished_items_rest", saga(each(STEP), fault=RESTART)
    ),
    "the end of an item deletes its steps": Rule(
        returns(StoredSteps, "forget"), "windows", saga(each(STEP))
    ),
    "no item begins outside of the window": Rule(
        widen_the_window, "windows", saga(each(STEP))
    ),
    "the end of an item begins the next": Rule(
        claim_only_at_first, "all_items", saga(each(STEP))
    ),
    "an item's error has no group": Rule(
        replaces(Each, "_work", raise_a_group), "item_errors", saga(each(REFUSAL))
    ),
    "each item counts its own messages": Rule(
        replaces(bare_sends, "current_scope", lambda run: run._root),
        "bare_posts",
        saga(each(STEP, Node(4, "post")), fault=RESTART),
    ),
    "a sure bug in an item cancels no other": Rule(
        returns(DivergenceCheck, "stop_if_sure"),
        "progress",
        saga(
            each(
                Node(5, "cleanup", (Node(6, "step", trouble="down", only_item=1),)),
                STEP,
            ),
            fault=Fault("bug", "began", "3", seconds=3),
        ),
    ),
    "a cancel begins no item": Rule(
        returns(blocks, "is_cleanup", True), "cancel_begins_no_item", CANCELLED
    ),
    "only cleanup follows a cancel": Rule(
        returns(blocks, "is_cleanup", True), "only_cleanup_follows", CANCELLED
    ),
    "only cleanup follows the end of the method": Rule(
        replaces(Scope, "has_ended", False),
        "only_cleanup_follows",
        saga(
            Node(2, "gather", (REFUSAL, Node(5, "sequence", (STEP, Node(6, "step"))))),
            seed=1,
        ),
    ),
    "the end of the method waits for the cleanup of its branches": Rule(
        returns_later(Branches, "_end"),
        "cleanups_run",
        saga(Node(2, "gather", (guarded(), REFUSAL)), seed=1),
    ),
    "a cancellation waits for the steps of a cleanup": Rule(
        replaces(CleanupShields, "run", lambda *args: args[-1]()),
        "cleanups_run",
        saga(Node(2, "group", (guarded("aexit", seconds=0), REFUSAL)), seed=1),
    ),
    "the handler of a cancellation cleans up": Rule(
        returns(blocks, "handles_cancel", False),
        "cleanups_run",
        saga(guarded("except"), fault=Fault("cancel", "acted", "11")),
    ),
    "a replay tries no step that is cleaned up": Rule(
        begin_steps_at_once, "cleanup_is_last", saga(EXPIRY, REST)
    ),
}
