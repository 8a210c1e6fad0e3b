"""The judges of `ring_world.py`.

`AgreementJudge` checks only a promise, on any seed. `WriteJudge` also follows each write by
its stamp, so it notices a lost handover. That is more than the ring promises, so it runs only
on fixed seeds. Give it no further excuse: if a seed fails under a documented limit, drop it.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from tests.property.promise_judge import AGREEMENT


@dataclass
class Op:
    """An operation that was acknowledged, and the nodes that have what it wrote."""

    kind: str
    name: str
    by: str
    stamp: tuple
    step: int
    ids: frozenset
    meetings: bool
    """Whether its node took part in a pending request to unite rings."""
    listed_at: tuple
    """The latest stamp at which any node listed the operation's node."""
    member_since: tuple
    """The stamp at which the operation's node listed itself."""
    elsewhere: bool
    """Whether an unrelated ring listed the name. Uniting with it may list the name
    again."""
    holders: set
    alone: set = field(default_factory=set)
    """The nodes that had it while alone in their ring, and then left that ring."""
    former_holders: set = field(default_factory=set)
    exempt: bool = False


class AgreementJudge:
    """Checks that the nodes agree at the end of a schedule.

    Args:
        nodes: All nodes by name; the world keeps this up to date.
        down: The names of the nodes that are down; likewise.
    """

    def __init__(self, nodes, down):
        self.nodes, self.down = nodes, down
        self.ops, self.meets, self.faults = [], [], []
        self.wiped = dict.fromkeys(nodes, -1)
        self.rings = {}
        self.accounted = None
        self.lone = set()

    def up(self):
        return [node for name, node in self.nodes.items() if name not in self.down]

    def account(self, *, wiped=False):
        """Follow no write."""

    def judge(self):
        """Two nodes list each other or neither does; if so, their states are equal."""
        for one in self.up():
            for other in self.up():
                if other.name not in one.lists():
                    continue
                if one.name not in other.lists():
                    self.faults.append(f"{AGREEMENT}: {other.name} lacks {one.name}")
                elif (one.ids, one.registers()) != (other.ids, other.registers()):
                    self.faults.append(f"{AGREEMENT}: {one.name}, {other.name} differ")


class WriteJudge(AgreementJudge):
    """Also checks that no write is lost, and that nobody returns without a cause."""

    # After every step: which nodes have what was written.

    def account(self, *, wiped=False):
        """Update the nodes that have each write.

        A write may be lost with a disk, or with a ring of one node that leaves it. A
        removal may also be lost with the membership of the node that made it.
        """
        now = {name: rings(node) for name, node in self.nodes.items()}
        facts = now, [dict(node.left) for node in self.nodes.values()], len(self.ops)
        if facts == self.accounted:
            return  # most messages change nothing
        for op in self.ops:
            if not op.exempt:
                self.account_for(op, now, wiped=wiped)
        self.rings, self.accounted = now, facts
        for name, node in self.nodes.items():
            if node.lists() == {name}:
                self.lone.add((name, tuple(node.registers()[name][0])))

    def account_for(self, op, now, *, wiped):
        before = op.holders
        op.holders = {n.name for n in self.nodes.values() if knows(n, now[n.name], op)}
        op.alone |= {n for n in before - op.holders if self.circle(n, op) <= {n}}
        op.former_holders |= before
        if op.holders:
            return
        op.exempt = True
        removals = [r for r in self.ops if (r.kind, r.name) == ("remove", op.name)]
        if any(
            r.stamp >= op.stamp and r.by in op.former_holders and self.is_void(r)
            for r in removals
        ):
            return  # it is a void removal, or one has overwritten it
        known = set().union(*(self.circle(name, op) for name in before))
        same_ring = {n.name for n in self.up() if n.ids & op.ids}
        if known & same_ring - before - op.alone and not wiped:
            self.faults.append(f"{op} lost, though {sorted(same_ring)} are in its ring")

    def is_void(self, removal):
        """Return whether another node has removed the remover, or inserted it anew."""
        return any(
            op.kind in {"remove", "insert"}
            and op.name == removal.by
            and op.stamp > removal.member_since
            for op in self.ops
        )

    def circle(self, name, op):
        """Return the members that a node listed before this step, where it had `op`."""
        known = [
            registers for ids, registers in self.rings.get(name, ()) if ids & op.ids
        ]
        return {
            n for registers in known if covers(registers, op) for n in listed(registers)
        }

    # At the end.

    def judge(self):
        super().judge()
        live = {node.name for node in self.up()}
        for op in self.ops:
            if op.kind in {"remove", "leave"} and op.holders & live and not op.exempt:
                self.judge_absence(op, live)
        for node in self.up():
            for ids, registers in node.owes():
                self.judge_handover(node, ids, registers)

    def judge_handover(self, node, ids, registers):
        for name in listed(registers) - self.down:
            if name in self.nodes and self.nodes[name].ids & ids:
                self.faults.append(f"{node.name} could have handed over to {name}")

    def judge_absence(self, op, live):
        """A node that left or was removed is not a member again without a cause."""
        for node in self.up():
            if not node.ids & op.ids or op.name not in node.lists() or self.cause(op):
                continue
            if (op.elsewhere and node.ids - op.ids) or node.lists() == {op.name}:
                continue
            stamp = tuple(node.registers()[op.name][0])
            if stamp < op.stamp and {node.name, op.name} & op.holders & live:
                self.faults.append(f"{node.name} lists {op.name} in spite of {op}")
            ours = (op.name, stamp) in self.lone and stamp > op.stamp
            at_once = op.listed_at >= stamp > op.stamp
            if node.name == op.name == op.by and not (ours or at_once):
                self.faults.append(f"{op.name} is a member again without a cause: {op}")

    def cause(self, gone):
        """Return whether something made a node a member again after `gone`."""
        return (
            gone.meetings
            or self.wiped[gone.name] >= gone.step
            or any(at > gone.step and gone.name in pair for at, *pair in self.meets)
            or any(
                op.kind == "insert"
                and op.name == gone.name
                and (
                    op.step > gone.step
                    or op.stamp > gone.stamp
                    or not op.ids & gone.ids
                )
                for op in self.ops
            )
        )


def knows(node, its_rings, op):
    """Return whether what `op` wrote would survive if only this node were left."""
    for ids, registers in its_rings:
        if ids & op.ids and covers(registers, op):
            return True
    gone = op.name == node.name and op.kind != "update"
    return gone and any(node.left[i] >= op.stamp for i in op.ids & node.left.keys())


def rings(node):
    """Return ids and registers of a node's ring, and of those it has to hand over."""
    return [(node.ids, node.registers()), *node.owes()]


def listed(registers):
    return {name for name, (member, _) in registers.items() if member[1]}


def covers(registers, op):
    """Return whether the registers have what `op` wrote, or something later."""
    entry = registers.get(op.name)
    if entry is None:
        return False
    stamp = entry[1][0] if op.kind == "update" else entry[0]
    return tuple(stamp) >= op.stamp
