"""The laws of a saga with `undo=True`. Each takes an `Undoing`, and yields its violations."""

from __future__ import annotations

from itertools import pairwise, permutations

from .laws import DEEDS, MOMENT, request_time
from .programs import BRANCHING, is_inside
from .tails import is_refused_at, may_be_in_tail

LAST_TRY = 60.0
"""Seconds that the manual gives a cancelled try with an undo."""


class Undoing:
    """What the journal says about one run with `undo=True`.

    Attributes:
        names: The steps and children with an undo that it has reached.
        finals: Its final steps and children that it has reached.
        unsaid: The children that it has started without `final=`, and whose own final steps
            have acted. They count as final until a deploy adds that option.
        requests: How often an operator has cancelled it. Each time may skip one thing.
    """

    def __init__(self, journal, run):
        self.journal, self.run, self.node = journal, run, journal.program.node
        self.outcome = journal.outcome_of(run)
        reached = dict.fromkeys(e.name for e in journal.all("reached") if e.run == run)
        self.verbs = [n for n in reached if self.node(n).form in ("step", "child")]
        self.names = [name for name in self.verbs if self.node(name).undo]
        self.finals = journal.finals(run)
        children = (name for name in self.verbs if self.node(name).form == "child")
        self.unsaid = [
            n for n in children if journal.is_unsaid(n) and not journal.outcomes(n)
        ]
        self.requests = len(journal.all("operator", run))

    def has_acted(self, name):
        """Return whether a step or child has left an effect that only its undo removes."""
        journal, node = self.journal, self.node(name)
        if node.form == "step":
            return bool(journal.all("acted", name))
        if node.kind == "undo":
            return journal.outcome_of(name) == "done" or journal.final_outcome(name)
        return any(entry.run == name for entry in journal.all("acted"))

    def is_spared(self, name):
        """Return whether the saga surely knows that a step or child has left no effect."""
        journal, node = self.journal, self.node(name)
        if node.form == "child":
            has_undone = node.kind == "undo" and journal.all("reached", f"{name}.body")
            return has_undone and not self.has_acted(name)
        tries = journal.tries(name)
        if [each.ended.value for each in tries] != ["refused"]:
            return False
        stored = tries[0].ended._replace(time=tries[0].ended.time + 1)
        return not journal.is_disturbed(journal.first("reached", name), stored)

    def has_got(self, name, *, or_later=False):
        """Return whether the method had the result of a verb when it returned.

        A branch that it has left behind may get one later.
        """
        end = self.journal.all("returned", f"{self.run}.body")[-1]
        entries = self.journal.all("returned", name)
        return any(
            e.start == end.start and (or_later or e.at < end.at) for e in entries
        )

    def sure_finals(self):
        """Return the final steps that may have acted, by all that anyone can know."""
        return [
            name
            for name in self.finals
            if self.has_acted(name)
            or self.has_returned(name)
            or any(each.ended.value != "refused" for each in self.journal.tries(name))
        ] + [
            n
            for n in self.unsaid
            if not (self.requests or self.journal.all("stopped", n))
        ]

    def has_returned(self, name):
        """Return whether a try of a step, or a child, has returned."""
        ends = [entry.value for entry in self.journal.all("ended", name)]
        return "returned" in ends or self.journal.outcome_of(name) == "done"

    def possible_finals(self):
        """Return those of which the saga may think so, since a fault has hidden a try."""
        return [
            name
            for name in self.finals
            if self.requests or self.journal.begin_of(name)
            if not self.is_spared(name)
        ] + self.unsaid

    def must_stay(self, name):
        if self.outcome == "done":
            return self.has_got(name)
        got, reached = self.journal.first("returned", name), self.journal.first
        return got and any(
            got.at < reached("reached", f).at for f in self.sure_finals()
        )

    def may_stay(self, name):
        if self.outcome == "done":
            return self.has_got(name, or_later=True)
        got, journal = self.journal.first("returned", name), self.journal
        begins = (
            journal.first("hook", final)
            if final in self.unsaid
            else journal.begin_of(final)
            for final in self.possible_finals()
        )
        # A step finishes a moment before the method gets its result.
        ends = [e for e in journal.all("ended", name) if e.value == "returned"]
        end = got and (ends or journal.all("hook", name) or [got])[-1]
        is_earlier = end and any(not began or end.at < began.at for began in begins)
        return is_earlier and journal.final_outcome(self.run)

    def is_undone(self, name):
        ends = self.journal.all("undo ended", name)
        return any(entry.value == "returned" for entry in ends)


def all_undone(saga):
    """Each effect is undone, unless the saga has returned with it, or a final step keeps it."""
    left = [
        name
        for name in saga.names
        if saga.has_acted(name) or saga.journal.all("undo began", name)
        if not (saga.is_undone(name) or saga.may_stay(name))
    ]
    if len(left) > saga.requests:
        yield f"{saga.run} is {saga.outcome}, and has not undone {left}"


def nothing_else_undone(saga):
    """What the saga has returned with stays; so does what a final step keeps."""
    for name in saga.names:
        if saga.journal.all("undo began", name) and saga.must_stay(name):
            yield f"{name} is undone, though it has to stay"


def spared(saga):
    """No undo runs for a step that refused at once, or a child that has undone itself."""
    for name in saga.names:
        if saga.journal.all("undo began", name) and saga.is_spared(name):
            yield f"{name} is undone, though it has left no effect"


def undo_order(saga):
    """The undos run one at a time, newest first."""
    journal = saga.journal
    undone = [name for name in saga.names if journal.all("undo began", name)]
    for first, second in permutations(undone, 2):
        began = journal.first("undo began", second)
        if journal.first("undo began", first).at > began.at:
            continue
        if journal.all("undo ended", first)[-1].at > began.at:
            yield f"the undo of {second} began before that of {first} had ended"
        sign = journal.begin_of(first)
        if sign and sign.at < journal.first("reached", second).at:
            yield f"{first} is undone before the newer {second}"


def undos_come_last(saga):
    """After the first undo began, the method does not start, and no step or child acts."""
    journal = saga.journal
    first = next((e for e in journal.all("undo began") if e.run == saga.run), None)
    for entry in journal.entries[first.at :] if first else ():
        is_own = entry.run == saga.run
        if is_own and entry.event in ("began", "acted", "ended"):
            yield f"{entry.name} {entry.event} after the undos began"
        elif is_own and (entry.event, entry.name) == ("reached", f"{saga.run}.body"):
            yield f"{saga.run} has started after the undos began"
        elif entry.event in DEEDS and not is_own and _awaits(saga, entry):
            yield f"{entry.name} {entry.event} after the undos of {saga.run} began"


def _awaits(saga, entry):
    """A saga with undos waits for all its children, and they for some of theirs."""
    runs = saga.journal.program.runs_around(entry.name)
    if saga.run not in runs:
        return False
    between = runs[: runs.index(saga.run)]
    nodes = [saga.node(run) for run in between]
    return all(
        one.is_awaited or parent.kind == "undo" for one, parent in pairwise(nodes)
    )


def undo_arguments(saga):
    """An undo gets the id of its step, and the result if the step is known to have one."""
    journal = saga.journal
    for name in saga.names:
        began, got = journal.first("began", name), journal.first("returned", name)
        for entry in journal.all("undo got", name):
            message_id, is_done, result = entry.value
            if began and message_id != began.value:
                yield f"the undo of {name} has got another id"
            if got and (is_done, result) != (True, got.value):
                yield f"the undo of {name} has not got its result"
            ends = [each.ended for each in journal.tries(name)]
            if saga.node(name).form == "step" and is_done:
                if not result or ends[result - 1].value != "returned":
                    yield f"the undo of {name} has got a result that no try has returned"
            elif any(
                end.value == "returned" and not journal.is_disturbed(end, entry)
                for end in ends
            ):
                yield f"the last try of {name} has not been stored"


def tries_finish(saga):
    """Only its time, a fault or a stop cuts a try with an undo, a final step's, or an undo's."""
    journal = saga.journal
    tries = [each for name in saga.names for each in journal.tries(name)]
    if not saga.requests:
        tries += [each for name in saga.names for each in journal.tries(name, "undo ")]
        tries += [each for name in saga.finals for each in journal.tries(name)]
    for began, ended in tries:
        node = saga.node(began.name)
        is_limited = began.event == "began" and not node.final
        seconds = node.timeout or (LAST_TRY if is_limited else float("inf"))
        is_early = ended.value == "cut" and ended.time < began.time + seconds - MOMENT
        if is_early and not (
            journal.is_disturbed(began, ended)
            or is_refused_at(journal, ended)
            or _meets_bug_at(journal, ended)
        ):
            yield f"a try of {began.name} is cut at {ended.time:.4f}"


def _meets_bug_at(journal, now):
    """Return whether a bug has just led another branch to a cleanup, which makes the saga stuck."""
    return any(bug.at < now.at for bug in journal.all("bug")) and any(
        entry.run == now.run
        and abs(entry.time - now.time) <= MOMENT
        and journal.program.cleans_up(entry.name)
        for entry in journal.all("cut")
    )


def cancel_stops(saga):
    """After a cancel no try begins, but while it waits for a final step or its tail; then no final one.

    The exception is a step of a cleanup.
    """
    journal = saga.journal
    for cancel in journal.all("cancelled", saga.run)[:1]:
        for entry in journal.all("began"):
            if entry.run != saga.run or entry.time <= cancel.time + MOMENT:
                continue
            if journal.program.cleans_up(entry.name):
                continue
            if entry.name in saga.finals:
                first = journal.first("began", entry.name)
                reached = journal.first("reached", entry.name)
                # A check of the store comes between its mark and its try.
                is_prompt = first.time <= cancel.time + request_time(journal.program)
                may_be_marked = is_prompt or journal.is_disturbed(reached, first)
                if not (reached.time <= cancel.time and may_be_marked):
                    yield f"the final step {entry.name} began after the cancel"
            elif not (
                journal.is_final_pending(entry) or may_be_in_tail(journal, entry)
            ):
                yield f"{entry.name} began after the cancel"


def finals_end(saga):
    """A final step that has begun runs to its outcome, and the hook knows of it."""
    journal = saga.journal
    for name in saga.finals if not saga.requests else ():
        ends = [each.ended.value for each in journal.tries(name)]
        is_used_up = len(ends) >= (saga.node(name).tries or float("inf"))
        if ends and not ({"returned", "refused"} & {*ends} or is_used_up):
            yield f"the final step {name} is given up after the tries {ends}"
    sure, possible = saga.sure_finals(), saga.possible_finals()
    returned = {*filter(saga.has_returned, saga.finals + saga.unsaid)}
    is_right = {
        None: not sure,
        "done": returned & {*possible} and returned >= {*sure},
        "unknown": any(not journal.all("returned", name) for name in possible),
    }
    if not is_right[seen := journal.final_outcome(saga.run)]:
        yield f"the hook of {saga.run} has seen the final outcome {seen}"


def finals_return(saga):
    """A `run.timeout` lets a final step that has begun return its outcome."""
    journal, program = saga.journal, saga.journal.program
    is_cancelled = journal.may_be_cancelled(saga.run) or journal.all("bug")
    for name in saga.finals if not is_cancelled else ():
        blocks = [b for b in program.blocks_around(name) if is_inside(b, saga.run)]
        forms = {saga.node(block).form for block in blocks}
        has_rivals = forms & {*BRANCHING}
        if journal.begin_of(name) and not (journal.outcomes(name) or has_rivals):
            yield f"the method has not got the outcome of the final step {name}"


def done_steps(saga):
    """The hook sees each verb that has returned and is not undone, and no other."""
    journal = saga.journal
    for seen in (
        s.done_steps[saga.run] for s in journal.states if saga.run in s.done_steps
    ):
        for name in saga.verbs:
            if journal.program.scope_of(name) != saga.run:
                continue  # the steps of an item are deleted
            is_undone = journal.all("undo began", name)
            is_gone = is_undone and not saga.requests  # which may have skipped the undo
            if name in seen and (is_gone or not saga.has_returned(name)):
                yield f"the hook of {saga.run} takes {name} for done"
            is_done = journal.all("returned", name) and not (is_undone or saga.requests)
            if is_done and name not in seen:
                yield f"the hook of {saga.run} misses {name}"


UNDO_LAWS = (
    all_undone, nothing_else_undone, spared, undo_order, undos_come_last, undo_arguments,
    tries_finish, cancel_stops, finals_end, finals_return, done_steps,
)  # fmt: skip
