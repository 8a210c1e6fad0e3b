"""The laws of `run.each`. Those of `laws.py` see that the steps of an item take effect once."""

from __future__ import annotations

from collections import Counter

from .laws import MOMENT

SIGNS = ("reached", "returned", "raised", "cut", "began", "acted", "ended")
"""The events that show an item to be in progress."""


def _items(journal, each):
    """Return the items of a call that have begun."""
    names = (f"{each}.item{n}" for n in range(journal.program.node(each).items))
    return [name for name in names if journal.all("reached", name)]


def all_items(journal):
    """`run.each` returns only after each item has returned."""
    for each in journal.names("each"):
        for end in journal.all("returned", each)[:1]:
            ends = [journal.first("returned", item) for item in _items(journal, each)]
            done = sum(one.at < end.at for one in ends if one)
            if done != journal.program.node(each).items:
                yield f"{each} has returned after {done} items"


def finished_items_rest(journal):
    """An item's steps are deleted only after it or an outer item has returned; then it rests."""
    for commit in journal.all("forgotten"):
        item = commit.name
        items = item, *journal.program.blocks_within_run(item)
        items = [n for n in items if journal.program.node(n).form == "item"]
        if not any(e.at < commit.at for n in items for e in journal.all("returned", n)):
            yield f"the steps of {item} are deleted before it has returned"
        for entry in journal.entries[commit.at :]:
            is_own = entry.run == commit.run and f"{entry.name}.".startswith(f"{item}.")
            if is_own and (entry.event, entry.name == item) in (
                ("reached", True), ("began", False), ("acted", False),
            ):  # fmt: skip
                yield f"{entry.name} {entry.event} after the end of {item}"


def windows(journal):
    """At most `window` items are in progress, and only they have rows."""
    for entry in journal.all("crowded"):
        yield f"the store has rows of {entry.value}"
    program, last = journal.program, {}
    for entry in journal.entries if journal.names("each") else ():
        if entry.event in ("began", "acted", "ended"):
            last |= dict.fromkeys(program.blocks_within_run(entry.name), entry.at)
        elif entry.event in SIGNS:
            last[entry.name] = entry.at
    for each in journal.names("each"):
        spans = {
            n: (journal.first("reached", n).at, last[n]) for n in _items(journal, each)
        }
        for now, _ in spans.values():
            busy = [n for n, (begin, end) in spans.items() if begin <= now <= end]
            if len(busy) > program.node(each).window:
                yield f"{busy} are in progress at once"


def cancel_begins_no_item(journal):
    """After a cancel, only the items that had their place in the window are reached."""
    program = journal.program
    for each in journal.names("each"):
        cancels = journal.all("cancelled", program.runs_around(each)[0])
        if cancels and not program.cleans_up(each):
            items = _items(journal, each)
            ends = filter(None, (journal.first("returned", item) for item in items))
            done = sum(end.time <= cancels[0].time + MOMENT for end in ends)
            if len(items) > done + program.node(each).window:
                yield f"{items[-1]} has begun after the cancel"


def item_errors(journal):
    """`run.each` raises the error of an item, without a group, and the same one in each start."""
    for each in journal.names("each"):
        has_failed = any(journal.all("raised", item) for item in _items(journal, each))
        has_failed |= any(
            cut.value == "failing"
            for item in _items(journal, each)
            for cut in journal.all("cut", item)
        )
        for entry in journal.all("raised", each):
            if "Group" in entry.value or not has_failed:
                yield f"{each} has raised {entry.value}"
        if len(errors := {e.value for e in journal.all("passed on", each)}) > 1:
            yield f"{each} has raised {sorted(errors)}"


def bare_posts(journal):
    """A post outside of steps takes effect once for each item, though all are equal."""
    program, reached, sent = journal.program, Counter(), Counter()
    for name in journal.names("post"):
        mark = program.runs_around(name)[0], program.node(name).id
        reached[mark] += 1
        sent[mark] += bool(journal.all("returned", name))
    got = Counter(mark for state in journal.states for mark in state.marks)
    for mark in reached:
        if not sent[mark] <= got[mark] <= reached[mark]:
            yield f"{got[mark]} of the {sent[mark]} posts {mark} have taken effect"


EACH_LAWS = (
    all_items, finished_items_rest, windows, cancel_begins_no_item, item_errors, bare_posts,
)  # fmt: skip
