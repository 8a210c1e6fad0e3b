"""The laws of a played plan. Each yields a text for a violation, and names its promises."""

from __future__ import annotations

from collections import Counter
from datetime import timedelta
from itertools import pairwise

from clusterkit import TaskRunning
from tests.durable.promised import MESSAGE_ID, REMINDER, STARTS_AGAIN, STEP, STUCK
from tests.promises import Promise

from .entities import DeclineReason
from .plans import PERIOD, PERIODS

CALM = 10
"""Seconds after a fault in which its moves and retries may still cut a try."""

LAWS, PROMISES = [], {}

BARE = Promise("bare-message-once")
RENAMED = Promise("renamed-step-stops-saga")
ALIKE = Promise("rejection-arrives-alike")
RECORDS = Promise("step-keeps-arguments")
UNDO_VALUES = Promise("replaced-undo-values")


def law(*promises):
    def add(function):
        LAWS.append(function)
        PROMISES[function.__name__] = promises
        return function

    return add


def violations(world):
    """Return the name and first violation of each law. Most laws need a plan that has ended."""
    laws = [progress, health] if world.leftovers else LAWS
    texts = ((one.__name__, next(one(world), None)) for one in laws)
    return [(name, text) for name, text in texts if text]


def parts_of(world, *forms):
    for order in world.plan.orders:
        yield from ((order, part) for part in order.walk() if part.form in forms)


def ids_of(world, name):
    return {entry.id for entry in world.entries("acted", name)}


def unexpected(world, event, name, expected):
    for entry in world.entries(event, name):
        if entry.value != expected:
            yield f"{name} {event} {entry.value!r} instead of {expected!r}"


def outcome_of(world, order):
    hooks = world.entries("hook", order.key)
    return hooks[-1].value if hooks else None


@law(STARTS_AGAIN, STUCK, RENAMED, Promise("hook-gets-outcome"))
def progress(world):
    if world.leftovers:
        yield f"these have not ended: {world.leftovers}"
    for order in world.plan.orders:
        allowed = {"failed" if order.refuses else "done"}
        if world.entries("cancel", order.key):
            allowed.add("cancelled")
        if (outcome := outcome_of(world, order)) not in allowed:
            yield f"{order.key} has ended as {outcome}"


@law(STEP, ALIKE, RECORDS, UNDO_VALUES)
def health(world):
    """Only a renamed step and a changed record stop a saga."""
    due = [
        f"step={p.name} " for _, p in parts_of(world, "pack") if p.variant == "keeps"
    ]
    if any(part.is_renamed for _, part in parts_of(world, "charge")):
        due.append("has done the work of the new step")
    for log in world.entries("log"):
        if not any(text in log.value for text in due):
            yield log.value


@law(Promise("result-is-of-own-post"))
def own_results(world):
    """A caller gets its own slip, unless its post was set aside and has printed nothing."""
    for caller in world.plan.callers:
        (result,), slips = (
            world.entries("result", caller.name),
            ids_of(world, caller.name),
        )
        allowed = (caller.name, 1), (TaskRunning, 0)
        if (
            world.entries("posted", caller.name)
            and (result.value, len(slips)) not in allowed
        ):
            yield f"{caller.name} got {result.value}, and has {len(slips)} slips"


@law(BARE)
def sends_count_once(world):
    for order in world.plan.orders:
        least, most = Counter(), Counter()
        for part in order.walk():
            if part.form == "send" and part.variant in ("post", "call"):
                least[part.tag] += bool(world.entries("sent", part.name))
                most[part.tag] += bool(world.entries("reached", part.name))
            elif part.form == "rent":
                least[f"{part.name} deposit"] += bool(world.entries("got", part.name))
                most[f"{part.name} deposit"] += 1
        if not least <= (tags := Counter(world.wallets[order.key])) <= most:
            yield f"{order.key} has {tags}, but has sent from {+least} to {+most}"


@law(BARE)
def sends_keep_their_answers(world):
    for _, part in parts_of(world, "send"):
        for first in world.entries("got", part.name)[:1]:
            yield from unexpected(world, "got", part.name, first.value)


@law(BARE)
def no_early_finally(world):
    """A post under `finally` arrives only after its block has ended, or after a cancel."""
    for order, part in parts_of(world, "rent"):
        ends = world.entries("used", part.name) + world.entries("cancel", order.key)
        for credit in world.entries("credited", f"{part.name} deposit"):
            if all(credit.at < end.at for end in ends):
                yield f"{part.name} has paid its deposit back while it was in use"


@law(MESSAGE_ID, RENAMED)
def work_is_done_once(world):
    """A step gets a second `message_id` only if it is renamed before it has an outcome."""
    parts = {part.name: part for order in world.plan.orders for part in order.walk()}
    for name in dict.fromkeys(entry.name for entry in world.entries("acted")):
        ids = ids_of(world, name)
        if name in parts and parts[name].is_renamed and parts[name].variant != "child":
            first = min((got.at for got in world.entries("got", name)), default=0)
            acts = world.entries("acted", name)
            last = [act for act in acts if act.at < first][-1:]
            ids = {act.id for act in acts if act.at > first or act in last}
        if len(ids) > 1:
            yield f"{name} has acted with {len(ids)} ids"


@law(STEP)
def plain_results(world):
    """Each run gets a step's result, however the step's function is written."""
    for _, part in parts_of(world, "charge"):
        yield from unexpected(world, "got", part.name, {"paid": [part.name]})


@law(ALIKE)
def rejections(world):
    for _, part in parts_of(world, "decline"):
        args = f"no funds for {part.name}", DeclineReason.FUNDS, 500
        yield from unexpected(world, "got", part.name, (args, [DeclineReason.FUNDS]))


@law(Promise("task-gets-grace"))
def grace(world):
    """A shutdown lets a step's running try finish, and stores its outcome."""
    for stop in world.entries("fault", "stop"):
        earlier = world.journal[: stop.at]
        if any(e.event == "mended" and e.time > stop.time - CALM for e in earlier):
            continue
        latest = {e.id: e for e in earlier if e.event in ("began", "acted", "ended")}
        for last in latest.values():
            is_running = last.event != "ended" and last.time > stop.time - 1
            is_cancelled = world.entries("cancel", last.name[0])
            if is_running and last.host == stop.host and not is_cancelled:
                later = world.entries("began", last.name)[-1]
                if later.at > stop.at:
                    yield f"the shutdown at {stop.time:.3f} has repeated {last.name}"


@law(RECORDS)
def records(world):
    """Each try gets a fresh copy and the constant itself. No change is silently lost."""
    for _, part in parts_of(world, "pack"):
        yield from unexpected(world, "acted", part.name, (["paper"], True))
        items = ["paper"], ["paper", part.name]
        yield from unexpected(world, "got", part.name, items)


@law(Promise("failed-saga-is-undone"), UNDO_VALUES)
def undos(world):
    for order, part in parts_of(world, "stamp"):
        undo = f"{part.name} undo"
        is_kept = outcome_of(world, order) == "done" or (
            order.parts[-1].form == "ship" and ids_of(world, order.parts[-1].name)
        )
        if is_kept and ids_of(world, undo):
            yield f"{part.name} is undone"
        if not is_kept and ids_of(world, part.name) and not ids_of(world, undo):
            yield f"{part.name} is not undone"
        yield from unexpected(world, "acted", undo, 500)


@law(Promise("final-child"))
def final_children(world):
    for _, part in parts_of(world, "ship"):
        yield from unexpected(world, "acted", part.name, {"carrier": "post"})
        if ids_of(world, part.name) and not ids_of(world, f"{part.name} delivery"):
            yield f"{part.name} was stopped on its way"


@law(Promise("cancel-runs-finally"))
def cleanups(world):
    """What was rented is released after its use, and before the undos and the hook."""
    for order, part in parts_of(world, "rent"):
        releases = world.entries("ended", f"{part.name} release")
        if not releases:
            if ids_of(world, part.name):
                yield f"{part.name} is not released"
            continue
        inside = {one.name for one in part.walk()}
        inside |= {f"{name} release" for name in inside - {part.name}}
        for entry in world.journal:
            is_undo = entry.event == "began" and entry.name.endswith(" undo")
            is_end = (is_undo or entry.event == "hook") and entry.name[0] == order.key
            if is_end and entry.at < releases[-1].at:
                yield f"{part.name} is released after: {entry}"
            is_use = entry.event == "acted" and entry.name in inside
            if is_use and entry.at > releases[0].at:
                yield f"{part.name} is released before: {entry}"


@law(Promise("cancel-stops-task", "cancel-stops-new-steps"))
def cancels_stop_other_steps(world):
    for order, part in parts_of(world, "charge", "decline", "pack", "stamp", "rent"):
        cancels = world.entries("cancelled", order.key)
        tries = world.entries("began", part.name)
        # A child hears of the cancel later.
        if (
            cancels
            and tries
            and part.variant != "child"
            and tries[0].at > cancels[0].at
        ):
            yield f"{part.name} has begun after the cancel"


@law(REMINDER, Promise("repeated-reminder-is-the-same", "missed-reminders-coalesce"))
def each_period_is_billed_once(world):
    """The billing service drops the repeats of a `message_id`."""
    bills = {}
    for entry in world.entries("billed"):
        if bills.setdefault(entry.id, entry.value) != entry.value:
            yield f"{bills[entry.id]} is repeated as {entry.value}"
    for (due, missed), (following, _) in pairwise(bills.values()):
        if following != due + (1 + missed) * timedelta(seconds=PERIOD):
            yield f"{following} follows {due}, which has missed {missed}"
    if sum(1 + missed for _, missed in bills.values()) < PERIODS:
        yield f"only these are billed: {[*bills.values()]}"
