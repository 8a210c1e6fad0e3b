"""Rules of tasks and feeds, each with a patch that switches it off.

Each also has a schedule that makes its absence show. To see which of 5 seeds fail without
a rule:

    python -m tests.entities.feeds.rules 5 [NAME...]
"""

from __future__ import annotations

import sys
from collections.abc import Callable  # noqa: TC003 - a field
from dataclasses import dataclass, field

import pytest

from clusterkit.durable.logs import Logs
from clusterkit.entities.handover.holds import Holds
from clusterkit.feeds import host
from clusterkit.feeds.feed_source import FeedSource
from clusterkit.feeds.held_events import HeldEvents
from clusterkit.feeds.topic import Topic
from clusterkit.runtime.watch.replica import Replica
from clusterkit.runtime.watch.update_buffer import UpdateBuffer
from clusterkit.sagas import attempts
from clusterkit.sagas.recovery.task_recovery import TaskRecovery
from clusterkit.store.database import Database
from tests.durable.rules import around, returns, returns_later

from .room_world import AMPLE, Schedule, play


@dataclass(frozen=True)
class Rule:
    """How to switch a rule off, and which promise breaks then under which schedule."""

    switch_off: Callable[[pytest.MonkeyPatch], object]
    breaks: str
    faults: str = ""
    mix: str = "note begin"
    options: dict[str, object] = field(default_factory=dict)

    def schedule(self, seed):
        usual = {"is_harsh": True, "seconds": 3, "settled": 35, "rest": 0.5}
        mix = dict.fromkeys(self.mix.split(), 1)
        return Schedule(seed, tuple(self.faults.split()), mix, **usual | self.options)

    def is_missed(self, seed):
        """Return whether a seed breaks the promise without the rule."""
        with pytest.MonkeyPatch.context() as patch:
            self.switch_off(patch)
            violations, _, _ = play(self.schedule(seed))
        return any(v.promise == self.breaks for v in violations)


@around(HeldEvents, "_settle")
def send_undone_events(held, settle, outcome, **_):
    settle(held, outcome)


@around(HeldEvents, "add")
def let_tokens_overtake(held, add, outcome, send, size=0):
    return send() if outcome is None else add(held, outcome, send, size)


@around(UpdateBuffer, "read")
def skip_dropped_events(buffer, read, number):
    return read(buffer, max(number, buffer.events.dropped + 1))


@around(Database, "_await_standby")
async def overlook_failovers(database, wait):
    epoch = database._epoch
    await wait(database)
    database._engine._store._run.__self__.epoch = epoch


@around(Logs, "last_number")
def show_withheld_entries(logs, _, name):
    return logs._heads[name].last if name in logs._heads else 0


RULES = {
    "events wait for their commit": Rule(
        returns(HeldEvents, "outcome_for"), "committed", mix="note"
    ),
    "events wait for their save": Rule(
        returns(HeldEvents, "outcome_for"), "committed", options={"is_durable": False}
    ),
    "an undone turn drops its events": Rule(send_undone_events, "order", mix="refuse"),
    "the events of a task wait for earlier ones": Rule(let_tokens_overtake, "order"),
    "a gap brings a snapshot": Rule(
        skip_dropped_events,
        "order",
        mix="pair",
        options={"is_tight": True, "rest": 0, "tabs": 6},
    ),
    "a watcher subscribes again": Rule(returns(Replica, "retry"), "final", "crash"),
    "a watched entity starts again after a crash": Rule(
        returns_later(FeedSource, "_request_callback_at"),
        "final",
        "",
        "crash",
        {"busy": 2, "idle": 300},
    ),
    "idle keys are compared with the store": Rule(
        returns_later(host, "renew_stale"),
        "final",
        "late_commits",
        "note",
        {
            "is_durable": False,
            "store_timeout": 0.5,
            "busy": 1.5,
            "seconds": 1,
            "idle": 0.3,
        },
    ),
    "an entity hears of its watchers": Rule(returns(Topic, "take_changes"), "presence"),
    "a move waits for tasks": Rule(
        lambda patch: patch.setattr(Holds, "begin_move", lambda _, a: a.close("moved")),
        "grace",
        "deploy",
        options={"grace": AMPLE},
    ),
    "marks wake their entity": Rule(
        returns(TaskRecovery, "_try_start"),
        "lost",
        "deploy",
        "begin",
        {"tabs": 0, "busy": 1, "rest": 0},
    ),
    "a deploy uses up no attempt": Rule(
        returns(attempts, "release_all"), "outcomes", "deploy", options={"attempts": 1}
    ),
    "a read waits for the standby": Rule(
        returns_later(Database, "_await_standby"),
        "committed",
        "failover",
        "note",
        {"store_timeout": 0.5},
    ),
    "a read is repeated after a failover": Rule(
        overlook_failovers, "committed", "failover", "note", {"is_durable": False}
    ),
    "a snapshot hides a withheld entry": Rule(
        show_withheld_entries, "readable", options={"greets": True, "rest": 1}
    ),
    "the commit of a withheld entry brings a snapshot": Rule(
        returns(Logs, "_renew_snapshots"),
        "final",
        options={"greets": True, "rest": 1, "idle": 300},
    ),
}


def main(seeds, *names):
    for name in names or RULES:
        missed = [seed for seed in range(int(seeds)) if RULES[name].is_missed(seed)]
        print(f"{name}: {missed}", flush=True)  # noqa: T201


if __name__ == "__main__":
    main(*sys.argv[1:])
