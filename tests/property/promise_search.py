"""Checks the ring's promises in every order, and with every loss, of its messages.

    .venv/bin/python -m tests.property.promise_search [START ...]

The nodes are those of `promise_world.py`, so they run the real state machine of `core/ring`.
From each start, the search gives every command, and then every further one. Each link
delivers in order, but may lose any message, and the links take turns in any order. At any
moment the network may recover: the nodes then gossip until they are quiet, and `PromiseJudge`
checks the promises of docs/reference/ring.md. A failure is reported as a history, in the
notation of `World.play`.

Not searched: gossip timers before the recovery, the random choice of peers, repeated
messages, new weights, restarts without a state file, and the forgetting of removals.
"""

from __future__ import annotations

import gc
import sys
import time
from collections import deque
from copy import copy
from typing import NamedTuple

from .promise_judge import Command
from .promise_world import ForkingWorld


class Start(NamedTuple):
    """Where a search begins, and how far it goes.

    Attributes:
        rings: The first rings, each as its members' letters.
        history: What has happened since. Its last commands need not have settled.
        rounds: The most commands that overlap, for each round. A recovery ends a round.
        kinds: The kinds of command.
        found_cut: One side of a partition that has just healed, as failure detectors see it.
    """

    rings: str
    history: str
    rounds: tuple[int, ...]
    kinds: str = "meet insert find leave remove remove_dead restart"
    found_cut: str = ""


def settled(history):
    """Return a history in which each step settles before the next."""
    return "".join(f"{step} settle() " for step in history.split())


SPLIT = "cut(cd) a.remove(cd) c.remove(ab) drain() lose() settle() "
"""Two sides of a ring have removed each other."""

STARTS = {
    "one-ring": Start("abc", "", (2,)),
    "two-rings": Start("ab c", "", (1, 1)),
    "lone-nodes": Start("a b c", "", (2,), "meet find leave restart"),
    "lone-survivor": Start("ab c d", settled("b.stop() a.remove(b)"), (1, 1)),
    "untold-removal": Start("abc", "a.remove(c) lose()", (1, 1)),
    "removed-while-down": Start("abc", "a.remove(c) lose() c.restart()", (1,)),
    "removed-as-dead": Start("abc", "a.remove_dead(c) drain()", (1, 1)),
    "remover-moved": Start("ab c", "a.remove(b) lose() a.find(c) settle()", (1, 1)),
    "outvoted": Start("abc", "c.remove(ab)", (1,), found_cut="c"),
    "handover": Start("ab c d", settled("b.stop() a.leave()"), (1, 1)),
    "handover-of-removal": Start(
        "abcd",
        settled("c.stop() d.stop() a.remove(c) a.leave() b.leave()")
        + "d.start() lose()",
        (1,),
        "meet insert find leave restart",  # a removal is lost if its last holder is removed
    ),
    "split": Start("abcd", SPLIT, (1,)),
    "split-handover": Start("abcd", SPLIT + settled("d.stop() c.leave()"), (1, 1)),
    "split-newcomer": Start("abcd e", SPLIT + settled("e.find(c)"), (1,), "meet find"),
    "split-one-back": Start("abcd", SPLIT + settled("d.remove(c) a.insert(c)"), (1,)),
}
"""The starts for CI."""


def deeper(name, *rounds):
    return STARTS[name]._replace(rounds=rounds)


DEEP_STARTS = {
    "pair-3": Start("ab", "", (3,)),
    "two-rings-2": deeper("two-rings", 2),
    "removed-while-down-1-1": deeper("removed-while-down", 1, 1),
    "outvoted-1-1": deeper("outvoted", 1, 1),
    "handover-of-removal-1-1": deeper("handover-of-removal", 1, 1),
    "split-1-1": deeper("split", 1, 1),
}
"""The starts for a release. A name ends with the numbers of commands in its rounds."""


class SearchWorld(ForkingWorld):
    """A world that is cheap to copy. Only `run` and `settle` need a full `fork`.

    Attributes:
        steps: The history that has led to this world.
        budget: How many more commands the present round may give.
    """

    steps, budget = (), 0

    def __init__(self, start):
        self.origin, self.caches = self, {}
        super().__init__(start.rings.split())
        self.play(start.history)
        self.steps = tuple(start.history.split())
        self.found_cut = frozenset(start.found_cut)

    def deliveries(self):
        """Yield the worlds after a link has lost some messages, and delivered the next."""
        for (sender, to), waiting in self.links.items():
            for at, message in enumerate(waiting):
                arguments = sender, message, self._reached_by(to)
                node, sent = self._after(self.nodes[to], "receive", arguments)
                if node is self.nodes[to] and not sent:
                    continue  # it has no effect, so it is as good as lost
                world = copy(self)
                world.nodes, world.links = {**self.nodes}, {**self.links}
                world.story = []
                for lose in [True] * at + [False]:
                    world.deliver((sender, to), lose=lose)
                world.steps += (f"{sender}/{to}",) * at + (f"{sender}>{to}",)
                yield world

    def after(self, command):
        world = self.fork()
        world.run(command)
        world.steps += (str(command),)
        world.budget -= 1
        return world

    def recovered(self):
        """Return the world after the loss of all messages, and a recovery."""
        world = self.fork()
        world.links = {}
        world.settle()
        world.steps += ("lose()", "settle()")
        return world

    def choices(self):
        """Return the commands, also those that remove a member that is down."""
        found = super().choices()
        for name in self.stopped:
            listing = (n for n, it in self.nodes.items() if name in it.ring)
            found += [Command("remove", by, name) for by in listing]
        return found

    def facts(self):
        """Return all that decides this round's verdict, if no message arrives any more."""
        nodes = frozenset(self.nodes.values()), frozenset(self.stopped.values())
        judge = self.judge
        notes = judge.left_last, judge.futile, judge.exposed, self.untold.items()
        return *nodes, *map(frozenset, notes), self.overlap, *sorted(self.commands)

    def memory(self):
        """Return what the judge takes along into the next round."""
        parts = vars(self.judge).values()
        return tuple(frozenset(it.items() if type(it) is dict else it) for it in parts)

    def _after(self, node, action, arguments):
        """Remember results for each time and view of the network, which nodes also read."""
        self.origin.now = self.now  # the clock of all nodes
        key = self.now, self.found_cut, *self.nodes
        self.shared.results = self.caches.setdefault(key, {})
        return super()._after(node, action, arguments)


class Search:
    """All histories that begin at one start.

    Attributes:
        states: How many states of the nodes and their links it has visited.
        verdicts: How many histories the judge has checked.
    """

    def __init__(self, start):
        self.start, self.states, self.verdicts = start, 0, 0

    def failures(self):
        """Yield a report for each history that breaks a promise."""
        quiet = [SearchWorld(self.start).fork()]
        for budget in self.start.rounds:
            ends = {}
            for first in quiet:
                first.budget = budget
                for world in self._round(first):
                    self.verdicts += 1
                    if world.faults:
                        yield self._report(world)
                    else:
                        ends.setdefault((world.facts(), world.memory()), world)
            quiet = ends.values()

    def first_failure(self):
        """Return the first report, or None if all histories keep the promises."""
        gc.disable()  # nearly all objects live until the end, so a collection is in vain
        try:
            return next(self.failures(), None)
        finally:
            gc.enable()

    def _round(self, first):
        """Yield a recovered world for each outcome of the commands that `first` may give."""
        kinds = self.start.kinds.split()
        seen, todo = {first.facts(): [first.links]}, deque([first])
        while todo:
            world = todo.popleft()
            self.states += 1
            later = [*world.deliveries()]
            if world.budget:
                later += [world.after(c) for c in world.choices() if c.kind in kinds]
            for after in later:
                known = seen.setdefault(after.facts(), [])
                if not known:
                    yield after.recovered()
                if not any(covers(links, after.links) for links in known):
                    known.append(after.links)
                    todo.append(after)

    def _report(self, world):
        history = f"[{self.start.rings}] {' '.join(world.steps)}"
        return "\n".join([history, f"ends as {world.views()}", *world.faults])


def covers(more, fewer):
    """Return whether losing messages can turn the links `more` into the links `fewer`."""
    for pair, waiting in fewer.items():
        rest = map(id, more.get(pair, ()))
        if not all(id(message) in rest for message in waiting):
            return False
    return True


def main(names):
    """Search from these starts, and print their sizes; return whether one has failed."""
    failed = False
    for name in names or STARTS:
        began, search = time.process_time(), Search((STARTS | DEEP_STARTS)[name])
        failure = search.first_failure()
        size = f"{search.states:,} states, {search.verdicts:,} verdicts"
        sys.stdout.write(f"{name}: {size}, {time.process_time() - began:.1f} s\n")
        if failure:
            failed = True
            sys.stdout.write(f"{failure}\n\n")
    return failed


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
