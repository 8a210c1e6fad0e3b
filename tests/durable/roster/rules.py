"""The rules of the roster, each with a patch that switches it off.

Each has one fault that makes its absence show. To see which of 5 seeds fail without a rule:

    python -m tests.durable.roster.rules 5 [NAME...]
"""

from __future__ import annotations

import sys

from clusterkit.durable.roster import decision
from clusterkit.durable.roster.losses import Losses
from clusterkit.durable.roster.meetings import HostMeetings
from clusterkit.durable.roster.others import OtherHosts
from clusterkit.durable.roster.roster import Roster
from clusterkit.durable.roster.view import HostView
from clusterkit.entities.kind_waits import KindWaits
from tests.durable.rules import Rule, around, returns

from .world import NEW_HOSTS, Fault, Schedule, play


class RosterRule(Rule):
    """A rule that the roster's world notices, with three hosts and no callers on the other side."""

    def play(self, seed):
        faults = tuple(Fault(what, 1, 15) for what in self.faults.split())
        usual = {"hosts": 3, "has_callers": False, "hooks_remind": False}
        violations, _, story = play(
            Schedule(seed, faults=faults, **usual | self.options)
        )
        return violations, story


@around(HostView, "sight")
def work_from_the_start(view, sight):
    found = sight(view)
    return found._replace(excused={*found.excused, *found.new})


@around(HostView, "wish")
def always_ask(view, wish):
    return wish(view)._replace(asks=True)


@around(OtherHosts, "note_read")
def answer_no_new_host(others, note_read, *args, **options):
    note_read(others, *args, **options)
    if any(row.name in NEW_HOSTS for row in others.rows.values()):
        others.owes_answer = False


RULES = {
    "a new host waits": RosterRule(work_from_the_start, "kept", "stray"),
    "a host that has lost another votes": RosterRule(
        returns(Roster, "_note_loss"), "kept", "partition"
    ),
    "a host that sees less than half loses the vote": RosterRule(
        returns(decision, "_vote", decision._Vote.WON), "kept", "partition"
    ),
    "a host redials the lost before it votes": RosterRule(
        returns(Losses, "_may_return", False), "blackout", "blackout"
    ),
    "a waiting host starts no entity for stored work": RosterRule(
        returns(KindWaits, "stands_by", False), "kept", "partition"
    ),
    "a living host answers": RosterRule(answer_no_new_host, "kept", "stray"),
    "a silent row is deleted": RosterRule(
        returns(OtherHosts, "dead", {}), "progress", "wipe"
    ),
    "a host dials the hosts in the store": RosterRule(
        returns(HostMeetings, "meet_next"), "meet", "no_seeds"
    ),
    "only a new or waiting host asks": RosterRule(always_ask, "idle", "no_seeds"),
}


if __name__ == "__main__":
    seeds, *names = sys.argv[1:]
    for name in names or RULES:
        missed = [seed for seed in range(int(seeds)) if RULES[name].is_missed(seed)]
        print(f"{name}: {missed}", flush=True)  # noqa: T201
