"""Draws programs in which work is due when nodes end, move or join.

A program has one or two parts, such as a shop or a crowd of devices, and one story of its
nodes. The parts run on b, and a feeds them. Most have work that fits into a shutdown.
"""

from __future__ import annotations

from random import Random

from tests.core.casts.programs import CLIENT, Actor, Event, Program, Source

HANGS = 35.0
"""Seconds of a handler that outlasts any shutdown."""


def draw_ending(seed):
    sketch = Sketch(Random(f"endings/{seed}"))
    parts = sketch.rng.sample(PARTS, sketch.pick(1, 1, 2))
    work = sketch.pick(0.5, 2, 3.5, 3.5, 5, 5, 6, 6, 12, 25) / len(parts)
    hardest = HARDEST.get(parts[0]) if sketch.chance(0.4) else None
    (hardest or sketch.pick(*STORIES))(sketch)
    for part in dict.fromkeys(parts):
        part(sketch, work)
    if sketch.chance(0.1):
        sketch.add_hanging_handler()
    return sketch.program(seed)


class Sketch:
    """A program while it is drawn. A receiver is added before its senders."""

    def __init__(self, rng):
        self.rng = rng
        self.actors, self.sources, self.events = [], [], []
        self.hosts = self.pick(("b",), ("b", "c"), ("b", "c"), ("a", "b", "c"))
        self.others = ("a", "c")  # the nodes beside b that run from the start
        self.state_files = self.chance(0.65)

    def pick(self, *choices):
        return self.rng.choice(choices)

    def chance(self, p):
        return self.rng.random() < p

    def program(self, seed):
        if self.chance(0.15):
            self.rng.shuffle(self.actors)
        has_entities = any(not actor.node for actor in self.actors)
        return Program(
            seed,
            ("a", "b", "c"),
            *map(tuple, (self.actors, self.sources, self.events)),
            state_files=self.state_files,
            only_hosts=self.hosts if has_entities else (),
            store=has_entities and self.chance(0.6),
        )

    def add(self, name, node="b", **given):
        self.actors.append(Actor(name, node, on_asyncio=self.chance(0.3), **given))
        return name

    def add_sink(self, name):
        """Add a quick receiver, perhaps behind a relay; return where casts go."""
        node, mailbox = self.pick("b", "b", "b", "a"), self.pick(4, 8192, 8192)
        sink = self.add(name, node, mailbox=mailbox)
        return self.add(f"{name}_relay", to=(sink,)) if self.chance(0.35) else sink

    def happen(self, kind, node, *others):
        after = self.pick(0.05, 0.3, 1.0) if not self.events else self.pick(0.5, 2.0)
        away = self.pick(0.0, 0.5, 3.0) if kind == "restart" else 0.0
        self.events.append(Event(kind, node, after, away, others))

    # Stories

    def restart_one(self):
        self.happen("restart", "b")

    def restart_in_turn(self):
        for node in self.pick("bc", "cb", "bca"):
            self.happen("restart", node)

    def restart_together(self):
        self.happen("restart", *self.pick("bc", "bc", "abc", "cba"))

    def scale_in(self):
        self.happen("leave", *self.pick("b", "b", "bc"))

    def lose_a_neighbour(self):
        self.state_files = self.chance(0.25)
        self.happen("leave", "c")
        if self.chance(0.6):
            self.happen("restart", "b")

    def scale_out(self):
        self.hosts, self.others = ("b", "c"), ("a",)
        self.happen("join", "c")
        if self.chance(0.5):
            self.happen(self.pick("restart", "leave"), "b")

    # Parts

    def add_mailer(self, work):
        """A backlog of casts."""
        count = self.pick(3, 3, 10, 40)
        to = (self.add_sink("archive"),) if self.chance(0.4) else ()
        mailbox = self.pick(2, 8192, 8192, 8192)
        self.add("mailer", seconds=round(work / count, 3), to=to, mailbox=mailbox)
        self.sources.append(Source(self.pick("a", "a", "b", CLIENT), "mailer", count))

    def add_shop(self, work):
        """A backlog of calls whose handlers cast."""
        count, gap = self.pick(5, 20, 45), self.pick(0.0, 0.0, 0.05)
        self.add("shop", seconds=round(work / count, 3), to=(self.add_sink("books"),))
        via = self.pick("a", "a", "b")
        self.sources.append(Source(via, "shop", count, gap, does="order"))

    def add_devices(self, work):
        """Up to hundreds of actors that cast in `terminate`."""
        copies = self.pick(1, 5, 50, 50, 50, 200, 300)
        if self.chance(0.5):
            to = self.add("billing", concurrent=True, seconds=self.pick(0.05, 0.2))
        else:
            to = self.add_sink("billing")
        closing = round(min(work, 12) / copies, 3)
        self.add("device", copies=copies, closing=closing, farewell=to)

    def add_carts(self, work):
        """Entities with values and timers."""
        copies, each = self.pick(1, 4, 12), self.pick(1, 3)
        concurrent = self.chance(0.25)
        self.add(
            "cart",
            "",
            copies=copies,
            seconds=round(work / (1 if concurrent else copies * each), 3),
            concurrent=concurrent,
            to=(self.add_sink("stock"),) if self.chance(0.35) else (),
            has_value=True,
            beats=self.chance(0.5),
        )
        does = "cast" if concurrent else self.pick("cast", "cast", "order")
        via = self.pick("a", "a", "b", *[CLIENT] * (does == "cast"))
        self.sources.append(Source(via, "cart", copies * each, does=does))

    def add_rooms(self, _work):
        """Rooms that keep casting to subscribers on other nodes, and are called."""
        to = tuple(self.add(f"gateway_{node}", node) for node in self.others)
        if self.chance(0.5):
            self.add("room", to=to)
        else:
            self.add("room", "", to=to, copies=self.pick(1, 4), has_value=True)
        self.sources.append(Source("a", "room", 12, gap=0.5))
        self.sources.append(Source("a", "room", 4, 0.0, 2.5, does="call", timeout=15))

    def add_hanging_handler(self):
        """A handler that hangs, between two actors with a quick `terminate`."""
        log = self.add("log")
        self.add("first_buffer", closing=0.05, farewell=log)
        self.add("hung", self.pick("b", "b", ""), seconds=HANGS)
        self.add("last_buffer", closing=0.05, farewell=log)
        self.sources.append(Source(self.pick("a", "b"), "hung", 1))


STORIES = (
    Sketch.restart_one,
    Sketch.restart_in_turn,
    Sketch.restart_together,
    Sketch.scale_in,
    Sketch.lose_a_neighbour,
    Sketch.scale_out,
)

PARTS = (
    Sketch.add_mailer,
    Sketch.add_shop,
    Sketch.add_devices,
    Sketch.add_carts,
    Sketch.add_carts,
    Sketch.add_rooms,
)

HARDEST = {
    Sketch.add_mailer: Sketch.scale_in,
    Sketch.add_carts: Sketch.restart_together,
    Sketch.add_rooms: Sketch.lose_a_neighbour,
}
"""The story that asks most of a part, and so comes more often with it."""
