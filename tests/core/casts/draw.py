"""Draws ordinary programs, for which the rules of casts are enough.

So calls go only to actors that wait for nobody, a cycle does not multiply its casts,
one node restarts at a time, and a cut is shorter than `down_after`.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from tests.core.casts.programs import (
    CLIENT,
    DESK,
    ECHO,
    SCRIPT,
    Actor,
    Event,
    Program,
    Source,
)

SMALL = (("window_records", 16), ("outbox_messages", 128))
LARGE_MESSAGE = 70_000  # travels in pieces


def draw(seed, *, keep=False):
    """Return the program of a seed; with `keep`, one whose actors also crash."""
    sketch = Sketch(seed, Random(f"casts/{seed}/{keep}"))
    if sketch.chance(0.8):
        sketch.add_workers()
        sketch.add_events()
    else:
        sketch.rng.choice(SCENES)(sketch)
    sketch.add_habits()
    sketch.add_load()
    if keep:
        sketch.add_faults()
    return sketch.program()


def draw_for_threads(seed):
    """Return a quick pipeline for real nodes, whose sources are threads."""
    rng, nodes = Random(f"threads/{seed}"), ("a", "b")
    names = ["w0", "w1", "w2"][: rng.randint(1, 3)]
    actors = tuple(
        Actor(
            name,
            # Only b restarts. It makes no cast within itself, so it may lose none.
            node="ba"[number > 0],
            on_asyncio=rng.random() < 0.5,
            mailbox=rng.choice((2, 8, 8192)),
            seconds=rng.choice((0.0, 0.001)),
            concurrent=rng.random() < 0.3,
            to=tuple(names[number + 1 : number + 2]),
        )
        for number, name in enumerate(names)
    )
    sources = tuple(
        Source(via, "w0" if via == CLIENT else rng.choice(names), 60, size=size)
        for via, size in (("a", 0), ("a", rng.choice((0, LARGE_MESSAGE))), (CLIENT, 0))
    )
    events = (Event("restart", "b"),) * (rng.random() < 0.75)
    config = rng.choice(((), (("window_records", 16),)))
    return Program(seed, nodes, actors, sources, events, config=config)


class Sketch:
    """A program while it is drawn."""

    def __init__(self, seed, rng):
        self.seed, self.rng = seed, rng
        self.nodes = ("a", "b", "c")[: rng.choice((2, 2, 3))]
        self.actors, self.sources, self.events = {}, [], []
        self.config = SMALL if self.chance(0.8) else ()
        self.state_files = self.chance(0.65)
        self.strategy = rng.choice(("one_for_one", "one_for_all", "rest_for_one"))
        self.laps, self.leaver = 0, None

    def chance(self, p):
        return self.rng.random() < p

    def change(self, name, **changes):
        self.actors[name] = replace(self.actors[name], **changes)

    def program(self):
        actors = list(self.actors.values())
        self.rng.shuffle(actors)
        parts = map(tuple, (actors, self.sources, self.events))
        options = self.state_files, self.strategy, self.config
        return Program(self.seed, self.nodes, *parts, *options)

    def worker(self, name, **given):
        rng = self.rng
        drawn = {
            "node": rng.choice(self.nodes),
            "on_asyncio": self.chance(0.35),
            "mailbox": rng.choice((1, 2, 4, 8, 8, 16, 8192)),
            "seconds": rng.choice((0.0, 0.0, 0.01, 0.05, 0.2, 0.2, 0.5, 1.0, 2.0, 3.0)),
            "concurrent": self.chance(0.25),
            "supervised": self.chance(0.2),
        }
        self.actors[name] = Actor(name, **drawn | given)

    def add_workers(self):
        rng = self.rng
        shape = rng.choice(("pipeline", "pipeline", "fan", "cycle"))
        names = [f"w{n}" for n in range(rng.choice((1, 2, 2, 3, 3, 4)))]
        for n, name in enumerate(names):
            to = names[n + 1 : n + 2] if shape != "fan" else names[1:] * (n == 0)
            self.worker(name, to=tuple(to))
        if shape == "cycle":
            self.change(names[-1], back=rng.choice((names[0], rng.choice(names))))
            self.laps = rng.choice((1, 2))
        elif self.chance(0.25):
            name = rng.choice(names)
            seconds = min(self.actors[name].seconds, 1.0)
            self.change(name, node="", seconds=seconds, supervised=False)

    def add_events(self):
        rng = self.rng
        kind = rng.choice(("none", "one", "one", "rolling", "rolling", "leave"))
        busy = [actor.node for actor in self.actors.values() if actor.node]
        if kind == "leave":
            self.nodes, self.leaver, self.state_files = ("a", "b", "c"), "c", False
            name = rng.choice(list(self.actors))
            if self.actors[name].node:
                self.change(name, node="c")
            self.events.append(Event("leave", "c", round(rng.uniform(0.2, 3), 2)))
        elif kind != "none":
            nodes = rng.sample(self.nodes, len(self.nodes))
            for node in nodes if kind == "rolling" else [rng.choice(busy or nodes)]:
                after, away = round(rng.uniform(0.2, 3), 2), rng.choice((0.0, 0.5, 3.0))
                self.events.append(Event("restart", node, after, away))
        if self.chance(0.25):
            cut = Event("cut", rng.choice(self.nodes), 0.5, rng.choice((0.0, 0.3, 1.0)))
            self.events.insert(
                rng.randint(0, len(self.events) - bool(self.leaver)), cut
            )

    def restart(self, node):
        after, away = round(self.rng.uniform(0.5, 2), 2), self.rng.choice((0.0, 0.5))
        self.events.append(Event("restart", node, after, away))

    def begin_with_a_rejoin(self):
        """A relay comes back, and casts to a member that is not its seed."""
        self.nodes, self.state_files = ("a", "b", "c"), False
        self.worker("w0", node="b", seconds=0.0, to=("w1",), timer=0.5)
        self.worker("w1", node="c", seconds=0.01)
        self.restart("b")

    def begin_with_a_promise(self):
        """A node ends while its actor owes an answer that a cast will bring."""
        self.worker("w0", node="a", seconds=0.01, calls=f"{DESK}@b")
        self.sources.append(Source("a", "w0", 15, gap=0.15))
        self.restart("b")

    def begin_with_a_blocked_stage(self):
        """A node ends while its handler waits for room on another node."""
        self.worker("w0", node="a", seconds=0.02, concurrent=False, to=("w1",))
        self.worker("w1", node="b", seconds=2.0, concurrent=False, mailbox=4)
        self.change("w0", mailbox=16)
        self.sources.append(Source("a", "w0", 12))
        self.restart("a")

    def begin_with_a_full_cycle(self):
        """Two actors with full mailboxes cast to each other."""
        for name, edge in (("w0", {"to": ("w1",)}), ("w1", {"back": "w0"})):
            mailbox = self.rng.choice((1, 2))
            self.worker(name, seconds=0.05, concurrent=False, mailbox=mailbox, **edge)
        self.laps = 1
        self.add_events()

    def add_habits(self):
        """Add calls, timers, loops, streams and `terminate`."""
        rng = self.rng
        staying = [node for node in self.nodes if node != self.leaver]
        named = [actor.name for actor in self.actors.values() if actor.node]
        if self.chance(0.35):
            caller, node = rng.choice(list(self.actors)), rng.choice(staying)
            if self.chance(0.3):
                self.change(caller, calls=f"{DESK}@{node}")
            else:
                seconds, later = rng.choice((0.0, 0.02, 0.1)), self.chance(0.3)
                self.worker("callee", node=node, seconds=seconds, later=later)
                self.change("callee", supervised=False)
                self.change(caller, calls="callee")
                if self.chance(0.5):
                    self.change("callee", mailbox=rng.choice((1, 2, 4)))
                    at = round(rng.uniform(0, 2), 2)
                    self.sources.append(
                        Source(rng.choice(staying), "callee", 15, at=at)
                    )
        for name in named:
            actor = self.actors[name]
            if self.chance(0.12):
                self.change(name, loop=rng.choice(("init", "timer")))
            if actor.to and self.chance(0.2):
                slowest = max(each.seconds for each in self.actors.values())
                self.change(name, timer=max(0.3, 2 * slowest))
            if self.chance(0.25):
                self.add_farewell(name)
            elif self.chance(0.05):
                self.add_stream(name)

    def add_farewell(self, name):
        if self.chance(0.4):
            self.change(name, farewell=ECHO)
            return
        if "log" not in self.actors:
            node = self.actors[name].node if self.chance(0.6) else "a"
            self.worker("log", node=node, seconds=0.0, supervised=False)
        self.change(name, farewell="log")
        if self.chance(0.5):
            self.add_stream(name)

    def add_stream(self, name):
        # An open stream takes a place in the mailbox.
        self.change(name, mailbox=max(self.actors[name].mailbox, 4))
        self.sources.append(Source(self.rng.choice(self.nodes), name, 1, does="stream"))

    def add_load(self):
        """Add sources that give the slowest worker up to 20 s of work."""
        rng, workers = self.rng, self.actors.values()
        slowest = max(
            actor.seconds / (min(actor.mailbox, 4) if actor.concurrent else 1)
            for actor in workers
        )
        number = rng.choice((1, 1, 2))
        for _ in range(number):
            work = rng.choice((4, 12, 20, 30)) / number / (1 + self.laps)
            count = max(3, min(40 // number, int(work / (slowest or 0.01))))
            span = rng.choice((0, 0, 1, 4, 10))
            via = rng.choice((*self.nodes, *self.nodes, CLIENT, SCRIPT))
            size = LARGE_MESSAGE if self.chance(0.08) else 0
            if size:
                count = min(count, 12)
                self.config = (*dict(self.config, mailbox_bytes=200_000).items(),)
            gap, at = round(span / count, 3), rng.choice((0.0, 0.0, 1.0))
            self.sources.append(Source(via, "w0", count, gap, at, size, self.laps))

    def add_faults(self):
        rng = self.rng
        names = [name for name in self.actors if name[0] == "w"]
        names = [name for name in names if self.actors[name].node]
        for name in names:
            self.change(name, keep=self.chance(0.9))
        fault = rng.choice(("crash", "crash", "exit", "siblings", "flood", "outage"))
        if fault == "flood" or not names:
            self.add_flood()
            return
        name = rng.choice(names)
        numbers = tuple(sorted(rng.sample(range(8), rng.randint(1, 3))))
        if fault == "outage":
            self.change(name, keep=True, supervised=False, outage=(0.5, 8.0))
            self.change(name, seconds=min(self.actors[name].seconds, 0.05))
        elif fault == "exit":
            self.change(name, exits=numbers, bad_init=self.chance(0.3))
            if self.chance(0.5):
                # Its backlog would outlast the time that its handlers get to end.
                self.change(name, concurrent=True, mailbox=1, seconds=2.0)
                if all(self.actors[other].seconds <= 2 for other in names):
                    self.sources.append(Source(CLIENT, name, 16))
        else:
            self.change(name, poison=numbers, bad_init=self.chance(0.3))
            if self.chance(0.3):
                self.change(name, loop=rng.choice(("init", "timer")))
        if fault == "siblings":
            self.add_sibling(name)
        # An open stream would delay each restart of its actor by `drain_timeout`.
        self.sources = [source for source in self.sources if source.does != "stream"]

    def add_sibling(self, name):
        node, self.strategy = self.actors[name].node, "one_for_all"
        seconds = self.rng.choice((0.05, 0.2, 0.5))
        self.change(name, supervised=True)
        self.worker("sibling", node=node, seconds=seconds, supervised=True, keep=True)
        self.sources.append(Source(self.rng.choice(self.nodes), "sibling", 20))

    def add_flood(self):
        """Queue many poison casts at once, so that only the first crash counts."""
        rng, node = self.rng, self.rng.choice(self.nodes)
        poison = tuple(range(rng.choice((6, 10, 28))))
        self.actors["flooded"] = Actor(
            "flooded",
            node,
            on_asyncio=self.chance(0.35),
            seconds=0.005,
            keep=True,
            poison=poison,
            fragile=True,
        )
        self.sources.append(Source(node, "flooded", 32))
        self.sources.append(Source(node, "flooded", 1, at=0.008, does="call"))


SCENES = (
    Sketch.begin_with_a_rejoin,
    Sketch.begin_with_a_promise,
    Sketch.begin_with_a_blocked_stage,
    Sketch.begin_with_a_full_cycle,
)
"""Beginnings that chance alone seldom finds. The rest of the program is drawn as usual."""
