"""What must hold for pauses and priorities at each commit of a journal, whatever the faults.

| kind | meaning |
|---|---|
| `agree` | a target is paused exactly if the state of its endpoint says so |
| `paused` | no paused step gets a slot, no call runs without one, and an operator's change holds |
| `priority` | no step gets a slot that one of a higher priority could use |
| `order`, `turns` | within a priority, nor that an earlier one of its key could, or a key whose turn it is |
| `line` | an endpoint delivers each job once, in the order of the posts |
| `secret` | a class with secrets stores no key of a limit |
| `retry` | without a fault, only a committed `retry()` ends the pause of `RetryAfter` |

A store without its migration has no priorities. That excuses the rank of the steps that were
in a limit then.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from itertools import pairwise

from .endpoints import OPERATOR, SECRET
from .jobs import FIRST_LIMITS
from .journal import pause_of


def check_queues(audit, sender, commits):
    """Add the broken promises to an `Audit`."""
    slots, owners = _Slots(audit), sender.queues.owners
    for before, after in pairwise(commits):
        audit.counts["pauses"] += len(after.pauses - before.pauses)
        if (before.pauses, before.states) != (after.pauses, after.states):
            _check_agreement(audit, owners, after)
        slots.check(before, after)
    slots.check_calls()
    _check_lines(audit, sender.queues.jobs, commits[-1])
    for target, pauses, is_paused in sender.readings:
        text = f"has paused={is_paused} after an operator's change"
        audit.expect(pauses == is_paused, "paused", target, text)
    keys = {wait.limit_key for commit in commits for wait in commit.waits}
    audit.expect(SECRET not in keys, "secret", SECRET, "is stored in clear")
    audit.counts.update(sender.counts, usages=len(sender.readings))


def check_retries(audit):
    """Check what holds only without faults."""
    retries = [r.ended for r in audit.runs if (r.part, r.how) == ("retry", "finished")]
    slept = {}
    for call in audit.calls:
        if call.number in slept:
            is_asked = any(slept[call.number] <= at <= call.began for at in retries)
            audit.expect(is_asked, "retry", call.id, "has not waited for a retry()")
            audit.counts["retries"] += 1
        elif call.how == "sleeps":
            slept[call.number] = call.began


def _check_agreement(audit, owners, commit):
    noted = {t for _, state in commit.states for t, on in state["paused"].items() if on}
    own = (target for target in owners if owners[target] != OPERATOR)
    stored = {target for target in own if pause_of(target) in commit.pauses}
    text = f"are paused at {commit.at:.3f}, but the states have {sorted(noted)}"
    audit.expect(noted == stored, "agree", sorted(stored), text)
    audit.counts["agreements"] += bool(noted)


def _check_lines(audit, jobs, commit):
    sent = {key: state["sent"] for key, state in commit.states}
    for key in sorted({job.key for job in jobs}):
        posted, found = (
            [job.number for job in jobs if job.key == key],
            sent.get(key, []),
        )
        kind = "progress" if found == posted[: len(found)] else "line"
        audit.expect(found == posted, kind, key, f"has sent {found} of {posted}")


def _may_run(wait, commit, instead_of=None):
    """Return whether neither a pause nor the cap of its key or host holds a step back."""
    numbers = FIRST_LIMITS[wait.name]
    rows = [w for w in commit.waits if w.name == wait.name and w != instead_of]
    slots = [w for w in rows if w.state != "waiting"]
    taken = {
        "per_key": sum(w.limit_key == wait.limit_key for w in slots),
        "per_host": sum(w.host == wait.host for w in slots),
    }
    is_full = any(taken[cap] >= numbers[cap] for cap in taken.keys() & numbers)
    has_no_host = wait.host.startswith("kind ")
    return not (is_full or has_no_host or commit.is_paused(wait))


class _Slots:
    """Follows the requests through the commits, and judges each slot that is handed out."""

    def __init__(self, audit):
        self.audit, self.grants = audit, Counter()
        self.arrivals, self.served, self.unranked = {}, set(), set()
        self.passed_by = defaultdict(set)  # by request, the keys since its key's turn

    def check(self, before, after):
        arrival = len(self.arrivals)
        for wait in after.waits:
            self.arrivals.setdefault(wait.request, arrival)
        if after.is_unmigrated:
            old, new = (
                {w._replace(expires=0) for w in c.waits} for c in (before, after)
            )
            names = {wait.name for wait in old ^ new}  # a renewal changes no rank
            self.unranked.update(w.request for w in after.waits if w.name in names)
        had = {w.slot for w in before.waits}
        offered = {w.request for w in before.waits if w.expires and not w.holder}
        slots = [w for w in after.waits if w.state != "waiting"]
        new = [w for w in slots if w.slot not in had]
        waiting = [w for w in after.waits if w.state == "waiting"]
        for slot in new:
            self.grants[slot.key, slot.name] += bool(slot.holder)
            self._check_pause(slot, before, after)
        # A step that takes its offer was chosen at that offer.
        chosen = [s for s in new if not (s.holder and s.request in offered)]
        for wait in waiting:
            self._check_rivals(wait, [s for s in chosen if s.name == wait.name], after)
            self.audit.counts["held back"] += after.is_paused(wait) and not (
                wait in before.waits and before.is_paused(wait)
            )
        self.served.update(slot.request for slot in new)

    def check_calls(self):
        jobs = self.audit.jobs
        calls = Counter((jobs[call.number].key, call.part) for call in self.audit.calls)
        for key, service in calls - self.grants:
            self.audit.expect(
                False, "paused", key, f"has called {service} without a slot"
            )

    def _check_pause(self, slot, before, after):
        is_paused = before.is_paused(slot) and after.is_paused(slot)
        text = f"has got a slot at {after.at:.3f}"
        self.audit.expect(not is_paused, "paused", slot, text)

    def _check_rivals(self, wait, slots, commit):
        """Check that a step which still waits had no better claim to one of these slots."""
        passed_by, keys = self.passed_by[wait.request], {s.limit_key for s in slots}
        is_due = _may_run(wait, commit) and not wait.host and wait.limit_key not in keys
        for slot in slots:
            is_ranked = self.unranked.isdisjoint([wait.request, slot.request])
            if not (is_ranked and _may_run(wait, commit, instead_of=slot)):
                continue
            if wait.priority != slot.priority:
                kind, holds = "priority", slot.priority > wait.priority
            elif wait.request in self.served:  # it has had its turn
                continue
            elif wait.limit_key == slot.limit_key:
                kind = "order"
                holds = self.arrivals[slot.request] <= self.arrivals[wait.request]
            else:
                kind, holds = "turns", not (is_due and slot.limit_key in passed_by)
            self.audit.counts[f"by {kind}"] += 1
            text = f"was passed at {commit.at:.3f} by {slot}"
            self.audit.expect(holds, kind, wait, text)
        self.passed_by[wait.request] = passed_by | keys if is_due else set()
