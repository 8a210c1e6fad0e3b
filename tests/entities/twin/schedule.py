"""Draws a case: a program, its users' requests, a deployment, and orderly events."""

import math
from dataclasses import dataclass, fields, replace
from random import Random
from typing import NamedTuple

from tests.entities.twin.features import BASES, FEATURES, LINKS

REQUESTS = 10

KEYS = "k{}", "{}", "a/b/{}", "ann{}@a", "zoë {}", "_x:{}", "{}.*", "x" * 124 + "{}"
"""The forms of keys. Each gets a drawn number, so that any host may own it."""

EVENTS = {
    "roll": 2,  # the hosts restart one by one
    "together": 3,  # all hosts stop, and then all start
    "surge": 1,  # each host is replaced by a new one, which starts first
    "up": 1,
    "down": 1,
    "leave": 1,
    "offline": 1,
}
"""With their weights."""


class Request(NamedTuple):
    at: float
    key: int
    """An index into the case's keys."""
    feature: str
    seconds: int = 1


class Event(NamedTuple):
    at: float
    what: str
    gap: float = 0
    """The seconds between its steps."""


@dataclass(frozen=True)
class Case:
    base: str
    features: tuple[str, ...]
    script: tuple[Request, ...]
    events: tuple[Event, ...] = ()
    keys: tuple[str, ...] = ("main", "second", "third")
    always: bool = False
    """Whether the first key is a singleton."""
    idle: float | None = None
    init: float = 0
    """The seconds that `init` takes."""
    via: str | None = None
    """How each effect is passed on to the ledger."""
    front: str = "trio"
    hosts: int = 1
    store: str | None = "shop.db"
    lag: float = 0
    """The latency of the store."""
    seeds: bool = True
    disk: bool = False
    caller: str = "host"
    """Users ask a `host`, a `client`, or a `member` that hosts nothing."""

    def __str__(self):
        shown = [
            one.name for one in fields(self) if getattr(self, one.name) != one.default
        ]
        return f"Case({', '.join(f'{name}={getattr(self, name)!r}' for name in shown)})"

    def on_one_calm_host(self):
        return replace(self, hosts=1, events=(), caller="host")

    def is_valid(self):
        """Whether clusterkit accepts the program, and its state has somewhere to stay.

        A slow `init` after each request would overload a single host, too.
        """
        chosen = [FEATURES[name] for name in self.features]
        may_tick = self.always or (self.idle and self.base != "durable")
        needs_store = (
            self.base == "durable"
            or self.via == "post"
            or self.idle not in (None, math.inf)
            or not self.seeds
            or any(one.needs_store for one in chosen)
            or any(event.what == "together" for event in self.events)  # `LAST_HOST`
        )
        return (
            (self.store or not needs_store)
            and (self.always or not any(one.needs_always for one in chosen))
            and (may_tick or "tick" not in self.features)
            and not (self.init and {"exit", "crash"} & {*self.features})
            and (self.seeds or self.caller != "member")
        )


def draw(seed):
    rng = Random(seed)
    base = rng.choices(BASES, [2, 4, 5, 1])[0]
    features = draw_features(rng, base)
    keys = tuple(rng.choice(KEYS).format(n) for n in rng.sample(range(1000), 3))
    while True:
        case = Case(
            base,
            features,
            script=(),
            events=draw_events(rng),
            keys=keys,
            always=base != "worker" and rng.random() < 0.35,
            idle=None if base == "worker" else rng.choice([None, None, 4, math.inf]),
            init=rng.choice([0, 1, 8] if base == "worker" else [0, 0, 1]),
            via=rng.choice([None, None, None, "call", "cast", "post"]),
            front=rng.choice(["trio", "asyncio"]),
            hosts=rng.choice([1, 1, 2, 2, 3]),
            store=rng.choice(["shop.db", "postgresql://db/shop", None, None]),
            lag=rng.choice([0, 0.005, 0.03]),
            seeds=rng.random() < 0.6,
            disk=rng.random() < 0.5,
            caller=rng.choice(["host", "host", "client", "member"]),
        )
        if case.is_valid():
            return replace(case, script=draw_script(rng, case))


def draw_features(rng, base):
    allowed = [one for one in FEATURES.values() if base in one.bases]
    chosen = []
    for one in rng.sample(allowed, rng.choice([3, 4, 5, 6])):
        if not any(one.name in it.clashes or it.name in one.clashes for it in chosen):
            chosen.append(one)
    return tuple(sorted(one.name for one in chosen))


def draw_events(rng):
    kinds = rng.choices(list(EVENTS), list(EVENTS.values()), k=rng.choice([1, 1, 2]))
    times = sorted(round(rng.uniform(2, 9), 1) for _ in kinds)
    return tuple(
        Event(at, what, rng.choice([0, 0.3, 3]))
        for at, what in zip(times, kinds, strict=True)
    )


def draw_script(rng, case):
    """Aim most requests, or their effects, at an event. Or keep one key busy through it."""
    asked = [name for name in case.features if FEATURES[name].effects] * 3 + ["add"]
    keys = [0, 0, 1, 2] if rng.random() < 0.75 else [1, 2]
    pace = rng.choice([None, None, None, 0.4, 1.5])
    if pace:
        asked, keys = rng.sample(asked, min(2, len(asked))), [rng.choice(keys)]
    script = []
    for number in range(REQUESTS):
        name, seconds = rng.choice(asked), rng.choice(list(LINKS))
        delays = [delay for _, delay in FEATURES[name].effects(name, seconds)]
        spread = rng.choice([0.1, 1, 4]) * rng.uniform(-0.5, 1)
        at = rng.choice(case.events).at + spread - rng.choice([0, *delays])
        if pace:
            at = case.events[0].at + pace * (number - 1)
        elif at < 0 or rng.random() < 0.3:
            at = rng.uniform(0, 8)
        key = 0 if case.base == "worker" or name == "news" else rng.choice(keys)
        script.append(Request(round(at, 2), key, name, seconds))
    return tuple(sorted(script))
