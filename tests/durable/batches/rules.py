"""The rules of limits, pauses, children and results, each with a patch that switches it off.

Each has fixed jobs and aimed faults, so that nearly any seed misses it. To see which of 5
seeds fail without a rule:

    python -m tests.durable.batches.rules 5 [NAME...]
"""

from __future__ import annotations

import re
import sys
from math import inf

from clusterkit.durable import committer, tables
from clusterkit.inspection import limits as limit_requests
from clusterkit.sagas import (
    durable_tasks,
    hook_turn,
    repairs,
    result_waits,
    stuck,
    task_outcome,
)
from clusterkit.sagas.children import inbox, outbox
from clusterkit.sagas.concurrency import cancelled_steps
from clusterkit.sagas.concurrency.sequencer import VerbSequencer
from clusterkit.sagas.lifecycle import State
from clusterkit.sagas.limits import broker, offers, step_slot
from clusterkit.sagas.limits.slot import Slot
from clusterkit.sagas.limits.step_slot import StepSlot
from clusterkit.sagas.steps.runner import StepRunner
from clusterkit.sagas.steps.tries import StepTries
from clusterkit.sagas.waits import parking
from clusterkit.store.limits import rule, statements
from clusterkit.store.limits.ledger import Ledger
from tests.durable.rules import Rule, replaces, returns, returns_later

from .endpoints import OPERATOR, SECRET, Change
from .jobs import PLAIN, SHARED, Job
from .queues import Queues
from .world import Schedule, play


class BatchRule(Rule):
    """A rule that the batches notice. Its faults come when the waiting steps are parked."""

    def play(self, seed):
        faults = tuple(self.faults.split())
        usual = {"aimed": faults, "seconds": 7 * bool(faults), "settled": 120}
        usual |= {"faults": (), "on_asyncio": seed % 2 == 1, "is_harsh": True}
        violations, _, story = play(Schedule(seed, **usual | self.options))
        return violations, story


def wraps(owner, name):
    """Turn `function(original, *args)` into a patch of a function or a method."""

    def decorate(function):
        def switch_off(patch):
            original = getattr(owner, name)
            patch.setattr(owner, name, lambda *a, **k: function(original, *a, **k))

        return switch_off

    return decorate


def changes(owner, name, **fields):
    """Return a patch that replaces fields in what a function returns."""
    return wraps(owner, name)(lambda make, *a, **k: make(*a, **k)._replace(**fields))


@wraps(StepSlot, "start")
def free_at_the_start(start, slot, step):
    slot._slot.close()
    return start(slot, step)


@wraps(rule, "WaitRow")
def serve_the_last_first(make, *args, **fields):
    wait = make(*args, **fields)
    return wait._replace(ticket=max(wait.ticket, 10**6 - wait.ticket))


@wraps(Ledger, "count")
def count_only_starts(count, ledger, *args):
    count(ledger, *args)
    ledger.limit.unstarted = 0


def lose_the_row_to_a_standby(patch):
    @wraps(rule, "_enqueue")
    def enqueue_only_on_request(enqueue, ledger, request, *args):
        if request.action == "ask":
            enqueue(ledger, request, *args)

    enqueue_only_on_request(patch)
    wraps(repairs, "answer_offer")(lambda answer, *args: bool(answer(*args)))(patch)


@wraps(StepRunner, "child")
def start_a_child_at_each_start(child, runner, name, *args):
    return child(runner, f"{name} {runner.run.attempt}", *args)


@wraps(rule, "_expire")
def drop_a_missed_offer(expire, ledger, wait, times):
    if wait.state == "offered":
        ledger.replace(wait, None)
    else:
        expire(ledger, wait, times)


@wraps(rule, "_has_expired")
def expire_no_delivered_offer(has_expired, wait, times):
    return wait.state != "delivered" and has_expired(wait, times)


def keep_an_unused_offer(patch):
    returns(VerbSequencer, "_withdraw_skipped")(patch)
    expire_no_delivered_offer(patch)


def keep_rows_without_tasks(patch):
    returns(broker.Broker, "withdraw")(patch)
    wraps(repairs, "answer_offer")(lambda answer, *args: answer(*args) or None)(patch)


@wraps(StepTries, "_call_with_timeout")
def count_the_wait(within, tries, copies, seconds):
    runner = tries._runner
    waited = runner.commits.runtime.now() - min(runner.waits.open.values())
    return within(tries, copies, seconds and max(seconds - waited, 0.001))


def overlook(table):
    """Return a patch by which `result` finds no row in a table."""
    empty = f"(select * from {table} limit 0)"
    sql = result_waits._LATEST["sqlite"]
    sql, found = re.subn(rf"\b{table}\b", empty, sql)
    assert found
    return replaces(result_waits, "_LATEST", {"sqlite": sql})


@wraps(durable_tasks.DurableTasks, "require_startable")
def run_one_child_at_once(require, tasks, spec, key):
    require(tasks, spec, next(iter(tasks.keys(spec)), key))


@wraps(inbox, "_finish_step")
def drop_outcomes_while_stuck(finish, tasks, turn, record, *args):
    if record.status.state is not State.STUCK:
        finish(tasks, turn, record, *args)


@wraps(rule, "_enqueue")
def take_an_offer_in_a_pause(enqueue, ledger, *args):
    pauses, ledger.pauses = ledger.pauses, {}
    enqueue(ledger, *args)
    ledger.pauses = pauses


@wraps(rule, "follow_pauses")
def give_no_turn_back(follow, ledger, _keys, times):
    return follow(ledger, [], times)


@wraps(rule, "follow_pauses")
def leave_the_limit_undue(follow, ledger, *args):
    yield from follow(ledger, *args)
    ledger.limit.due = 0


@wraps(tables, "_change_pauses")
def let_the_first_change_count(change, commits, *args):
    change({n: c._replace(pauses=c.pauses[::-1]) for n, c in commits.items()}, *args)


@wraps(committer, "Commit")
def commit_no_resume(make, *args):
    commit = make(*args)
    return commit._replace(pauses=[one for one in commit.pauses if one.is_paused])


@wraps(Ledger, "update_turns")
def keep_the_first_turn(update, ledger, key):
    update(ledger, key)
    for one in ledger.keys[key].values():
        if one.turn and key == "a":
            one.turn = 1


def finds_nothing(name, applies=lambda *_: True):
    """Return a patch by which a search of the rule gets no rows."""

    @wraps(statements, "search")
    def switch_off(search, transaction, wanted, **options):
        pages = zip(wanted, search(transaction, wanted, **options), strict=True)
        return [[] if n == name and applies(*row) else page for (n, row), page in pages]

    return switch_off


def job(number, service="", seconds=0, **fields):
    plan = Job(number, f"w{number}", services=tuple(service.split()), seconds=seconds)
    return plan._replace(**fields)


def posts(*jobs, gap=1.0):
    """Return the options for jobs that are posted one after the other."""
    return {"jobs": tuple((index * gap, one) for index, one in enumerate(jobs))}


def line(service, *seconds, gap=1.0, **fields):
    """Return the options for jobs whose calls of a service take these seconds."""
    return posts(
        *(job(n, service, s, **fields) for n, s in enumerate(seconds)), gap=gap
    )


def family(*children, **fields):
    """Return the options for a batch, and for a job beside it that puts its `action` off."""
    return posts(job(100, children=children, patience=6, **fields), job(101, "pool", 6))


def queue(*jobs, changes=(), gap=0.5):
    """Return the options for deliveries that begin after 3 s. Each pause ends after 15 s."""
    deliveries = tuple((3 + index * gap, one) for index, one in enumerate(jobs))
    return {"jobs": (), "queues": Queues(deliveries, changes), "seconds": 15}


def paused(target, owner="first", *, tenant="a", **fields):
    """Return the options for a delivery that meets a pause."""
    change = Change(100, owner, ((target, True),))._replace(**fields)
    return queue(job(0, PLAIN, key=tenant, tenant=tenant), changes=((0, change),))


def urgent_last(tenants):
    """Return the options for steps that wait behind a long call; the last is urgent."""
    *usual, last = (job(n, "single", tenant=t) for n, t in enumerate(tenants, 1))
    return queue(job(0, "single", 10), *usual, last._replace(priority=1))


def needs(switch_off, breaks, options, faults=""):
    return BatchRule(switch_off, breaks, faults, options=options)


PARKED = line("single", 12, 0)
BURST = line("paced", *[0] * 9, gap=0.05)
AGAIN = line("pool", *[1] * 8, key="again")
ENDLESS = job(0, ending="never")
LAST = {"ending": "never", "action": "cancel", "patience": inf}
SLEEPER = queue(job(0, PLAIN, failures=1))

RULES = {
    "a try holds its slot while it runs": needs(
        free_at_the_start, "concurrency", line("single", 3, 0)
    ),
    "a failed try returns its slot": needs(
        returns(Slot, "close"), "progress", line("single", 0, failures=1)
    ),
    "a key has a cap": needs(
        changes(step_slot, "numbers_of", per_key=0), "per_key", line("keyed", 3, 0)
    ),
    "a host has a cap": needs(
        changes(step_slot, "numbers_of", per_host=0),
        "per_host",
        line("local", 5, 5, 5, 5),
    ),
    "keys take turns": needs(
        changes(broker, "SlotRequest", limit_key=""),
        "turns",
        posts(*(job(n, "single", 4, tenant=t) for n, t in enumerate("aaaaaaab"))),
    ),
    "a key is first in, first out": needs(
        serve_the_last_first, "order", line("single", 15, 0, 0, gap=6)
    ),
    "a start counts for a span": needs(returns(rule, "_count_start"), "rate", BURST),
    "a slot counts against the rate from its offer": needs(
        count_only_starts, "rate", BURST
    ),
    "a step that waits is parked": needs(
        replaces(step_slot, "NOTE_AFTER", 1000), "memory", PARKED
    ),
    "a lease ends": needs(
        returns(rule, "_has_expired", False), "progress", PARKED, "kill"
    ),
    "a lease is renewed": needs(
        replaces(broker, "RENEW_BELOW", 0), "waste", line("single", 20)
    ),
    "a host that cannot renew cancels the call": needs(
        returns(StepSlot, "_restart_task"),
        "concurrency",
        line("single", 50, 0),
        "maroon",
    ),
    "a jump of the clock frees nothing": needs(
        changes(broker, "Times", steady_for=inf),
        "concurrency rate",
        line("paced", *[0] * 24, gap=0.4),
        "jump_ahead",
    ),
    "a new host finds the busy limits": needs(
        returns(broker.Broker, "look_up", False), "progress", PARKED, "lose_offer"
    ),
    "a new host removes the idle limits": needs(
        returns(broker.Broker, "look_up", False),
        "rows",
        line("paced", 0) | {"seconds": 2},
        "blackout",
    ),
    "a parked step gets an offer": needs(
        returns_later(offers, "_offer"), "progress", PARKED
    ),
    "a lost offer is made again": needs(
        drop_a_missed_offer, "progress", PARKED, "lose_offer"
    ),
    "an unused offer is dropped": needs(
        keep_an_unused_offer,
        "progress",
        posts(
            job(0, "removed", 60),
            job(1, "removed", **LAST),
            *(job(n, "removed") for n in range(2, 7)),
        ),
        "replace_all",
    ),
    "the daily wake mends a lost row": needs(
        replaces(parking, "DAY", 10 * parking.DAY), "progress", PARKED, "lose_rows"
    ),
    "a row without a task is dropped": needs(
        keep_rows_without_tasks,
        "rows",
        posts(job(0, "single", 12), job(1, "single", action="remove", patience=7)),
    ),
    "a step keeps a row through a partition": needs(
        lose_the_row_to_a_standby,
        "progress",
        line("single", *[1] * 24, gap=0.8) | {"seconds": 0},
        "split",
    ),
    "a deploy changes the numbers": needs(
        changes(broker, "SlotRequest", is_first=False),
        "concurrency",
        line("lowered", *[10] * 16) | {"settled": 250},
        "deploy",
    ),
    "a timeout begins with the slot": needs(
        count_the_wait, "waste", line("single", 1, 1, gap=0, timeout=1.2)
    ),
    "a paused limit hands out no slot": needs(
        returns(Ledger, "is_paused", False), "paused", paused(PLAIN, OPERATOR)
    ),
    "a paused key gets no slot": needs(
        finds_nothing("pause", lambda _, key, __: key), "paused", paused("plain/a")
    ),
    "a pause holds a class with secrets": needs(
        returns(step_slot, "digest", "another digest"),
        "paused",
        paused("plain/secret", tenant=SECRET),
    ),
    "a class with secrets stores no key": needs(
        returns(step_slot, "digest", SECRET),
        "secret",
        paused("plain/secret", tenant=SECRET),
    ),
    "a pause takes an offer back": needs(
        take_an_offer_in_a_pause,
        "paused",
        paused(PLAIN, OPERATOR) | {"latency": 0.1},
        "pause_at_an_offer",
    ),
    "a pause joins its turn": needs(
        returns(limit_requests, "calling_turn"),
        "agree",
        paused(PLAIN, ending="rejects"),
    ),
    "a resume commits with its turn": needs(
        commit_no_resume, "agree", paused("plain/a")
    ),
    "the last change of a turn counts": needs(
        let_the_first_change_count,
        "agree",
        paused(PLAIN, switches=((PLAIN, True), (PLAIN, False))),
    ),
    "a resumed key gets a turn": needs(
        give_no_turn_back, "progress", paused("plain/a")
    ),
    "a crash loses no resume": needs(
        leave_the_limit_undue, "progress", paused(PLAIN, OPERATOR), "resume_and_die"
    ),
    "a step has its priority": needs(
        changes(broker, "SlotRequest", priority=0), "priority", urgent_last("aaaaaa")
    ),
    "an urgent step passes its key's line": needs(
        finds_nothing("urgent_line"), "priority", urgent_last("aaaaaa")
    ),
    "an urgent key passes the others": needs(
        finds_nothing("urgent_turns"), "priority", urgent_last("bcdefg")
    ),
    "a priority is first in, first out": needs(
        serve_the_last_first, "order", urgent_last("aaaaaa")
    ),
    "keys take turns within a priority": needs(
        keep_the_first_turn, "turns", urgent_last("aaaabc")
    ),
    "a retry() ends the pause of a step": needs(
        returns(durable_tasks.DurableTasks, "retry"), "progress", SLEEPER
    ),
    "a post that waits counts as a run": needs(overlook("ck_post"), "result", AGAIN),
    "a task that runs hides the result before": needs(
        overlook("ck_task"), "result", AGAIN
    ),
    "a result is stored": needs(
        returns(hook_turn, "keep_outcome"), "progress", posts(job(0))
    ),
    "a result lasts": needs(
        replaces(task_outcome, "DONE_LIFE", -(10**6)), "progress", posts(job(0))
    ),
    "a deletion is a result": needs(
        returns(durable_tasks, "keep_outcome"),
        "progress",
        posts(ENDLESS._replace(action="remove")),
    ),
    "a job leaves no state": needs(
        returns(hook_turn, "_remove_empty_state"), "rows", posts(job(0))
    ),
    "a stuck task has no result": needs(
        returns(stuck, "bug_of"), "result", family(job(0, bugs=1))
    ),
    "a child starts once": needs(
        start_a_child_at_each_start,
        "once",
        posts(job(1, children=(job(0, "pool", 9),), waits="timer", patience=60)),
        "blackout",
    ),
    "a child posts its outcome": needs(
        returns(hook_turn, "tell_parent"), "progress", family(job(0))
    ),
    "a rejection keeps its class": needs(
        changes(outbox, "failure_of", data=b""),
        "result",
        family(job(0, ending="rejects")),
    ),
    "children share an entity": needs(
        run_one_child_at_once,
        "result progress",
        family(*(job(n, "pool", 2, key=SHARED) for n in range(2))),
    ),
    "the end of a parent cancels its children": needs(
        returns(outbox, "cancel_children"),
        "progress",
        family(job(1, children=(ENDLESS,)), action="cancel"),
    ),
    "a stuck parent stores outcomes": needs(
        drop_outcomes_while_stuck,
        "progress",
        family(*(job(n, "single", 1) for n in range(5)), bugs=4, waits="group"),
    ),
    "a child that is given up is cancelled": needs(
        returns(cancelled_steps, "cancel_child"),
        "progress",
        family(ENDLESS, waits="race"),
    ),
}


if __name__ == "__main__":
    for name in sys.argv[2:] or RULES:
        missed = [s for s in range(int(sys.argv[1])) if RULES[name].is_missed(s)]
        print(f"{name}: {missed}", flush=True)  # noqa: T201
