"""The laws that need a storm's entries. They also judge a program that has not ended."""

from __future__ import annotations

from collections import Counter
from math import inf

from tests.durable.trials import IN_FLIGHT
from tests.durable.workshop_audit import ORDERLY

from . import cleanup_laws, each_laws, laws, undo_laws
from .laws import MOMENT

PROMPT = 3.0
"""Seconds from the end of a wait to its commit, without a fault."""

REPEATS = {"deploy": 6, "bad release": 12, "partition": 6, "split": 8}
REPEATS |= {"slow_store": 4, "lost_answers": 6, "late_commits": 6}
"""How often a fault may repeat a step. The others may do so twice."""


ORDER_LAWS = (
    laws.no_repeat, laws.closed_blocks, laws.hook_is_last, laws.lines, laws.deadlines,
    undo_laws.undo_order, undo_laws.undos_come_last, undo_laws.cancel_stops,
    cleanup_laws.cleanup_is_last, cleanup_laws.only_cleanup_follows, each_laws.windows,
    each_laws.finished_items_rest, each_laws.cancel_begins_no_item,
)  # fmt: skip
"""They pass over a host that is frozen or cut off, once another has taken over. Its try is
one that runs twice, or a request that reaches its service late. `stale_hosts` bounds that."""


def waived(journal):
    """Yield the laws for which a fault of this storm is a stated exception."""
    if journal.has_had("freeze", "pause"):
        yield laws.limits
    if any(entry.value for entry in journal.all("clock")):
        yield laws.deadlines  # the journal has the true time, and they follow the store's


def _tries_after_commits(journal):
    """Yield each try that began after the commit of its outcome, or of its run's cancel."""
    for began in journal.all("began"):
        commits = journal.all("stored", began.name)
        node = journal.program.node(began.run)
        is_cleanup = node.kind == "saga" and journal.program.cleans_up(began.name)
        if node.kind in ("saga", "task") and not (node.queue or is_cleanup):
            commits = commits + journal.all("withdrawn", began.run)
        for commit in commits:
            if began.at > commit.at:
                yield began, commit


def stored_steps(journal):
    """A stored outcome never changes. A host that has stored it, or a cancel, begins no try."""
    yield from (entry.value for entry in journal.all("rewritten"))
    for began, commit in _tries_after_commits(journal):
        if began.host == commit.host and began.time > commit.time + MOMENT:
            yield f"{began.name} began after {commit.name} was {commit.event}"
    kinds = {entry.value.partition(" of ")[0] for entry in journal.all("fault")}
    if kinds <= {*ORDERLY, "bad release", "spike"}:  # then no host can be stale
        yield from stale_hosts(journal)


def stale_hosts(journal):
    """Another host learns of that commit at once. The manual allows that a step runs twice."""
    for began, commit in _tries_after_commits(journal):
        if began.host != commit.host and began.time > commit.time + IN_FLIGHT:
            yield f"{began.name} began on {began.host} after {commit}"


def stored_results(journal):
    """A step or update returns only what is stored."""
    for name in journal.names("step") + journal.names("update"):
        stored = journal.first("stored", name)
        for got in journal.all("returned", name):
            if not stored or stored.at > got.at or stored.value[1] != str(got.value):
                yield f"{name} has returned {got.value}, after the commit {stored}"


def books(journal):
    """The posts and log entries of updates, and the keyed calls of tries, have applied once."""
    if journal.leftovers:
        return
    updates = [name for state in journal.states for name in state.updates]
    if (logged := [name for log in journal.logs for name in log]) != updates:
        yield f"the logs have {logged}, and the states {updates}"
    for run, lines in journal.books.items():
        own = [name for name in updates if journal.program.runs_around(name)[0] == run]
        if (posted := [line for line in lines if " " not in line]) != own:
            yield f"the ledger of {run} has got {posted} for the updates {own}"
    booked = Counter(line for lines in journal.books.values() for line in lines)
    for prefix in "", "undo ":
        for end in journal.all(f"{prefix}ended"):
            times = booked[f"{prefix}try {end.name}"]
            if not (end.value == "returned") <= times <= 1:
                yield f"the keyed call of {prefix}{end.name} has applied {times} times"


def listed(journal):
    """A run that a bad release stops is listed with its error."""
    for entry in journal.all("unlisted"):
        yield f"{entry.run} has stopped unseen"


def _expiries(journal):
    """Yield each wait that has run out: its first entry, its last one, and its seconds."""
    for entry in journal.all("stored"):
        node = journal.program.node(entry.name)
        if (node.form, entry.value[0]) in (("sleep", "done"), ("until", "timed out")):
            seconds = node.seconds if node.form == "sleep" else node.timeout
            yield journal.first("reached", entry.name), entry, seconds
    for name in journal.names("timeout"):
        for entry in journal.all("returned", name)[:1]:
            if entry.value == "expired":
                seconds = journal.program.node(name).seconds
                yield journal.first("reached", name), entry, seconds


def _early(journal, slack):
    for reached, end, seconds in _expiries(journal):
        # A host knows the store's clock no better than a request takes.
        error = laws.request_time(journal.program)
        if journal.all("fault"):
            error = IN_FLIGHT
        if end.time < reached.time + seconds - error - slack:
            yield f"{end.name} has waited {end.time - reached.time:.3f} s of {seconds}"


def not_early(journal):
    """No sleep or timeout ends before its time, by the store's clock."""
    aheads = [0, *(entry.value for entry in journal.all("clock"))]
    return _early(journal, max(aheads) - min(aheads))


def steady_time(journal):
    """Nor does a store's clock that is wrong for a few seconds end one."""
    return _early(journal, inf if journal.has_had("store_clock", "fast_clock") else 0)


def facts_win(journal):
    """An `until` does not time out after its fact is committed."""
    for _, end, _ in _expiries(journal):
        put = journal.first("put", journal.program.box_of(end.name).replace("/", "."))
        if put and put.at < end.at:
            yield f"{end.name} has timed out, though its fact was there"


def prompt(journal):
    """Before the first fault, a wait ends soon after its time or its fact."""
    calm_until = min(
        (
            e.time
            for e in journal.all("fault") + journal.all("bug") + journal.all("log")
        ),
        default=inf,
    )
    for end in journal.all("stored"):
        node, reached = (
            journal.program.node(end.name),
            journal.first("reached", end.name),
        )
        if node.form in ("sleep", "until") and node.trouble != "flaky":
            put = journal.first(
                "put", journal.program.box_of(end.name).replace("/", ".")
            )
            seconds = node.seconds if node.form == "sleep" else node.timeout or inf
            due = min(
                reached.time + seconds, max(reached.time, put.time) if put else inf
            )
            if due + PROMPT < end.time < calm_until:
                yield f"{end.name} has ended at {end.time:.2f}, not at {due:.2f}"


def waste(journal):
    """Only a fault repeats a try that has not failed, and each fault only a few times."""
    kinds = [entry.value.partition(" of ")[0] for entry in journal.all("fault")]
    allowed = 1 + sum(REPEATS.get(kind, 2) for kind in kinds)
    allowed += len(
        journal.all("met bug") + journal.all("stopped")
    )  # each cancels the other branches
    for name in journal.names("step"):
        node = journal.program.node(name)
        ends = Counter(entry.value for entry in journal.all("ended", name))
        times = ends["returned"] + ends["cut"] - (node.trouble == "hangs")
        if times > allowed:
            yield f"{name} has run {times} times"


def rows(journal):
    """After each commit, just the parked tasks have alarms, and each step has a task."""
    yield from (entry.value for entry in journal.all("stray"))


STORM_LAWS = (
    stored_steps, stale_hosts, stored_results, books, listed, not_early, steady_time,
    facts_win, prompt, waste, rows,
)  # fmt: skip
