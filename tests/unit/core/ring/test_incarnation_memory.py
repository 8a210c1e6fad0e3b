"""`IncarnationMemory`: which process of each node was the latest in a ring."""

from __future__ import annotations

from random import Random

from clusterkit.core.ring.effects import Send
from clusterkit.core.ring.incarnation_memory import IncarnationMemory
from clusterkit.core.ring.membership import Membership
from clusterkit.core.validation import MAX_INCARNATION


def start(name, incarnation):
    return Membership(f"{name}@{name}:1", incarnation=incarnation, rng=Random(name))


def deliver(sender, effects, *nodes):
    """Carry the messages among `effects`, and the answers to them."""
    by_name = {node.name: node for node in nodes}
    todo = [(sender.name, effect) for effect in effects]
    while todo:
        name, effect = todo.pop(0)
        if isinstance(effect, Send):
            receiver = by_name[effect.to]
            answers = receiver.receive(name, effect.message)
            todo += [(receiver.name, answer) for answer in answers]


def test_a_ring_remembers_the_incarnation_that_a_node_wrote():
    a, b = start("a", 7), start("b", 9)
    memory = IncarnationMemory(a)
    assert (memory.latest("a"), memory.latest("b")) == (7, 0)
    deliver(b, b.meet("a"), a, b)
    deliver(b, b.update("b@b:1", 3), a, b)
    assert (memory.latest("a"), memory.latest("b")) == (7, 9)


def test_an_inserted_node_has_not_written_anything():
    a = start("a", 7)
    a.insert("b@b:1")
    assert IncarnationMemory(a).latest("b") == 0


def test_the_last_possible_incarnation_does_not_count():
    assert IncarnationMemory(start("a", MAX_INCARNATION)).latest("a") == 0
    assert IncarnationMemory(start("a", MAX_INCARNATION - 1)).latest("a") > 0
