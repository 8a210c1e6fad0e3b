"""Supervision trees under random crashes, exits, stops, outages and new children.

Some handlers take longer than an actor may take to end.

A child never begins before an older one that it may need, and never outlives its
supervisor. Every call ends. After the faults the whole tree is up again.
"""

from __future__ import annotations

from itertools import count

import trio

from clusterkit import Config, GenServer, Supervisor, call, cast
from clusterkit.errors import ClusterError
from clusterkit.testing import simulate
from tests.promises import STRICT, Promise, overtime

PATIENT = (3, 5.0, 4.0)
IN_ORDER = ("one_for_all", "rest_for_one")
CONFIG = Config(call_timeout=30.0, drain_timeout=0.3)

COMES_BACK = Promise("supervisor-keeps-restarting")
ENDS_FIRST = Promise("supervisor-order")
BEGINS_LATER = Promise("supervisor-order")


class Tree:
    """What is known of all actors, and the plan of the tree.

    Attributes:
        runs: The actors whose `init` has begun, and whose `terminate` has not.
        up: Those whose `init` has returned, by name.
        wrong: What must not happen, and did.
        begun: How many runs have begun.
        away: Names whose `init` fails for now.
        ended: Names of ended runs, in order.
        stopped: Names of actors that were stopped for good.
    """

    def __init__(self, rng):
        self.rng = rng
        self.runs = set()
        self.up = {}
        self.wrong = []
        self.begun = 0
        self.away = set()
        self.ended = []
        self.stopped = set()
        self.names = (f"n{i}" for i in count())

    def plan(self, depth):
        """Return the class of an actor, and its arguments."""
        if depth == 0 or self.rng.random() < 0.4:
            return Leaf, (self, None)
        strategy = self.rng.choice(["one_for_one", *IN_ORDER])
        cls = {"one_for_one": Branch, "one_for_all": All, "rest_for_one": Rest}[
            strategy
        ]
        below = [(next(self.names), *self.plan(depth - 1)) for _ in range(3)]
        return cls, (self, below)

    async def begin(self, actor, siblings):
        """Check that the actor may begin: its supervisor lives, and so do the older."""
        self.begun += 1
        self.stopped.discard(actor.name)
        parent, older, in_order = siblings
        if parent is not None and parent not in self.runs:
            self.wrong.append(f"{actor.name} began without {parent.name}")
        there = {*self.up, *self.stopped}
        down = [name for name in older if in_order and name not in there]
        if down:
            self.wrong.append(f"{actor.name} began before {down}")
        await trio.sleep(self.rng.random() * 0.05)
        if actor.name in self.away or self.rng.random() < 0.02:
            raise OSError("away")

    async def end(self, actor):
        """Check that nobody below the actor is left."""
        self.up.pop(actor.name, None)
        self.runs.discard(actor)
        below = [name for name in actor.started if name in self.up]
        if below:
            self.wrong.append(f"{below} outlived {actor.name}")
        await trio.sleep(self.rng.random() * 0.05)
        self.ended.append(actor.name)


class Member(GenServer):
    """Handlers that all actors of the tree have."""

    def __init__(self, tree, below, siblings=(None, (), False)):
        self.tree = tree
        self.below = below or ()
        self.siblings = siblings
        self.started = []

    async def init(self):
        self.tree.runs.add(self)
        await self.tree.begin(self, self.siblings)
        for name, cls, args in self.below:
            await self.add(name, cls, args)
        self.tree.up[self.name] = self

    async def terminate(self, reason):
        await self.tree.end(self)

    @call
    async def ping(self):
        return self.name

    @call
    async def slow(self, seconds):
        await trio.sleep(seconds)

    @call
    async def crash(self):
        raise ValueError("crash")

    @cast
    async def leave(self):
        self.exit()


class Leaf(Member):
    intensity = (2, 2.0)


class Branch(Member, Supervisor):
    intensity = (2, 2.0)

    async def add(self, name, cls, args):
        in_order = self.strategy in IN_ORDER
        siblings = (self, tuple(self.started), in_order)
        self.started.append(name)
        await self.start_child(name, cls, *args, siblings)

    @call
    async def grow(self, name):
        await self.add(name, Leaf, (self.tree, None))


class All(Branch):
    strategy = "one_for_all"


class Rest(Branch):
    strategy = "rest_for_one"


class Root(Rest):
    intensity = PATIENT


async def disturb(tree, node, ends, lasting):
    """Do harm at random; `lasting` are the actors that must not be stopped for good."""
    rng = tree.rng
    while trio.current_time() < ends:
        await trio.sleep(rng.random() * rng.choice([0.05, 0.5, 3]))
        name = rng.choice([*tree.up, "root"])
        what = rng.random()
        if what < 0.5:
            await ask(node, name, "crash")
        elif what < 0.6:
            await node.cast(name, "leave")
        elif what < 0.75:
            tree.away.add(name)
            await ask(node, name, "crash")
            await trio.sleep(rng.random() * 20)
            tree.away.clear()
        elif what < 0.8 and name not in lasting:
            tree.stopped.add(name)
            with trio.move_on_after(20 * rng.random()):
                await node.stop(name)
        elif what < 0.85:
            await ask(node, name, "grow", next(tree.names))
        else:
            await ask(node, name, "slow", rng.choice([1, 3, 15]) * rng.random())
    tree.away.clear()


async def ask(node, name, event, *args):
    """Call an actor; any answer or error will do, if it comes."""
    try:
        await node.call(name, event, *args)
    except ClusterError as error:
        if STRICT and error.code == "timeout":
            raise AssertionError(f"{name} did not answer {event}") from error


async def schedule(sim):
    tree = Tree(sim.rng)
    node = await sim.start("a", config=CONFIG)
    below = [(next(tree.names), *tree.plan(2)) for _ in range(3)]
    while True:
        try:
            await node.start("root", Root, tree, below)
            break
        except OSError:
            with ENDS_FIRST:
                assert not tree.up
    async with trio.open_nursery() as nursery:
        lasting = ["root", *(name for name, *_ in below)]
        for _ in range(4):
            nursery.start_soon(disturb, tree, node, trio.current_time() + 40, lasting)
    await trio.sleep(30)
    await overtime(lambda: tree.up.keys() >= set(lasting))
    for name in lasting:
        with COMES_BACK:
            assert await node.call(name, "ping") == name
    tree.ended.clear()
    up = set(tree.up)
    await node.stop("root")
    with ENDS_FIRST:
        assert set(tree.ended) >= up
        assert tree.ended[-1] == "root"
        assert not tree.up
        assert [actor.name for actor in node.statistics().actors] == ["command"]
    with BEGINS_LATER, ENDS_FIRST:
        assert tree.wrong == []
    if STRICT:
        assert set(tree.ended) == up
        assert not node._runtime.here.open_calls
        assert tree.begun > 20


def test_trees_are_whole_again_after_random_faults(sim_seed):
    simulate(schedule, seed=sim_seed)
