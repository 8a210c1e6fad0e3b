"""Programs as plain data. A printed program is Python, so it can be played again."""

from __future__ import annotations

from dataclasses import MISSING, dataclass, fields

CLIENT, SCRIPT = "client", "script"
"""Processes that are no members. A script ends after its last cast."""

DESK, ECHO = "desk", "echo"
"""Actors on each node. The desk promises answers, and another node's echo casts them."""

SPIN = 0.25
"""Seconds for one round of an endless loop."""

ECHO_TIME = 0.2
"""Seconds until an echo answers: a shutdown can begin meanwhile."""

BEAT = 1.0
"""The period of an entity's timer."""


def numbered(name, copy):
    return f"{name}-{copy}" if copy else name


class Data:
    """Prints only the fields that differ from their defaults."""

    def __repr__(self):
        given = (
            f"{field.name}={getattr(self, field.name)!r}"
            for field in fields(self)
            if field.default is MISSING or getattr(self, field.name) != field.default
        )
        return f"{type(self).__name__}({', '.join(given)})"


@dataclass(frozen=True, repr=False)
class Actor(Data):
    """A worker. For each cast or order it sleeps, calls, and casts to the next workers."""

    name: str
    node: str  # "" for an entity, which the hosts of the program have
    on_asyncio: bool = False
    mailbox: int = 8192
    seconds: float = 0.0
    concurrent: bool = False
    to: tuple[str, ...] = ()
    back: str = ""  # where a cast goes instead while it has laps left
    calls: str = ""  # a worker, or the desk of a node, as `desk@b`
    later: bool = False  # a timer gives its answers
    loop: str = ""  # `init` or `timer` begins endless casts to itself
    timer: float = 0.0  # the period of a timer that casts to the next workers
    farewell: str = ""  # `terminate` casts to this worker; or it awaits the `echo`
    supervised: bool = False
    keep: bool = False
    poison: tuple[int, ...] = ()  # which of its casts raise, counted as they begin
    exits: tuple[int, ...] = ()  # and which call `exit`
    bad_init: bool = False  # `init` fails at its first restart on each node
    fragile: bool = False  # it keeps the default intensity despite its faults
    outage: tuple[float, ...] = ()  # from when until when its calls time out
    copies: int = 1  # so many actors, or keys, share the load
    closing: float = 0.0  # seconds that `terminate` takes before its farewell
    has_value: bool = False  # the entity remembers its casts and orders
    beats: bool = False  # the entity sets a timer in `init`
    opening: float = 0.0  # seconds of its first `init`; with faults, of its second
    is_late: bool = False  # a source starts it

    @property
    def has_faults(self):
        return bool(self.poison or self.exits)


@dataclass(frozen=True, repr=False)
class Source(Data):
    """Code outside of handlers: a task, or on real nodes a thread."""

    via: str  # a node, `CLIENT` or `SCRIPT`
    to: str
    count: int
    gap: float = 0.0
    at: float = 0.0
    size: int = 0
    laps: int = 0
    # Or `call`; `order`, a call that works like a cast, and does not wait for the one
    # before; `stream`, which reads one until it ends; or `start`, for a late actor.
    does: str = "cast"
    timeout: float = 120.0  # by default longer than all the work in front of any call
    waits: float = 0.0  # seconds for which a concurrent handler of the order waits


@dataclass(frozen=True, repr=False)
class Event(Data):
    """What happens to a node, `after` seconds after the event before it has ended."""

    # `restart`, `leave` (for good), `join`, `cut`, `partition`, `offline` or `remove`
    kind: str
    node: str
    after: float = 0.0
    seconds: float = 0.0  # how long the node is away or cut off
    others: tuple[str, ...] = ()  # the nodes that end together with it
    gone: tuple[str, ...] = ()  # those that do not come back from a restart
    removed: str = ""  # the first node removes this one meanwhile, which then ends
    lag: float = 0.0  # seconds until it does so
    runs_on: float = 3.0  # seconds for which the removed node still runs
    rejoins: bool = False  # whether it starts again after its end

    @property
    def ending(self):
        return (self.node, *self.others) if self.kind in ("restart", "leave") else ()

    @property
    def returning(self):
        """The nodes that start at its end."""
        nodes = {"restart": self.ending, "join": (self.node,)}.get(self.kind, ())
        nodes += (self.removed,) if self.removed and self.rejoins else ()
        return [node for node in nodes if node not in self.gone]

    @property
    def leaving(self):
        """The nodes that end for good."""
        return {*self.ending, self.removed} - {"", *self.returning}


@dataclass(frozen=True, repr=False)
class Program(Data):
    """Nodes, their actors in the order of their starts, the load and the events."""

    seed: int
    nodes: tuple[str, ...]
    actors: tuple[Actor, ...] = ()
    sources: tuple[Source, ...] = ()
    events: tuple[Event, ...] = ()
    state_files: bool = True
    strategy: str = "one_for_one"
    config: tuple[tuple[str, int], ...] = ()
    only_hosts: tuple[str, ...] = ()  # by default all nodes host the entities
    store: bool = False
    watches_members: bool = False  # each node notes whom it takes for dead

    @property
    def hosts(self):
        return self.only_hosts or self.nodes

    @property
    def first_nodes(self):
        joining = [event.node for event in self.events if event.kind == "join"]
        return [node for node in self.nodes if node not in joining]

    @property
    def keeps_a_host(self):
        """Whether each host that ends has another one that can take its keys."""
        running = set(self.first_nodes)
        for event in self.events:
            running -= {*event.ending, event.removed}
            if event.kind == "offline":
                running.discard(event.node)
            if not running.intersection(self.hosts):
                return False
            running.update(event.returning)
        return True

    def actor(self, name):
        """Return the worker of that name; None for a desk or an echo."""
        return next((actor for actor in self.actors if actor.name == name), None)

    def copy_for(self, name, turn):
        """Return which copy of a worker gets that message of a source."""
        actor = self.actor(name)
        return turn % actor.copies if actor else 0

    def address(self, name, copy=0):
        actor = self.actor(name)
        if actor is None:
            return name
        if actor.node:
            return f"{numbered(name, copy)}@{actor.node}"
        return f"{name}/{numbered('key', copy)}"

    def echo_for(self, node):
        return f"{ECHO}@{self.nodes[node == self.nodes[0]]}"

    def start_order(self, node):
        """Return the names on a node. The supervised workers start last, but for late ones."""
        here = [actor for actor in self.actors if actor.node == node]
        here.sort(key=lambda actor: (actor.is_late, actor.supervised))
        return [f"{ECHO}@{node}", f"{DESK}@{node}", *(actor.name for actor in here)]

    def text(self):
        """Return the program with a line for each part."""
        text = repr(self)
        for word in ("actors=", "sources=", "events="):
            text = text.replace(f" {word}", f"\n  {word}")
        for word in ("Actor(", "Source(", "Event("):
            text = text.replace(word, f"\n    {word}")
        return text.replace(" \n", "\n")
