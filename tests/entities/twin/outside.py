"""The world outside of the cluster: all that a program's users see of one run."""

import math
from collections import defaultdict
from contextlib import contextmanager
from typing import NamedTuple


class Due(NamedTuple):
    asked: float
    at: float


class Outside:
    def __init__(self, sim):
        self.sim = sim
        self.story = []
        self.dues = defaultdict(list)
        """By key and name, the effects that the model expects."""
        self.first_asked = {}
        """By key, when the entity has got its first request."""
        self.times = defaultdict(list)
        """By key and name, when the effects have come."""
        self.pauses = []
        """The beginning and the end of each event."""
        self.last_outage = -math.inf
        """When the cluster has last been without a host."""
        self.surprises = []
        """Violations that a user notices at once, such as a call that fails."""
        self.views = {}
        """By key and view, such as a state or a feed, its counts of effects in the end."""
        self.offers = {}
        """By key, the number of its service's providers in the end."""
        self.closed_at = None
        self._served, self._occupied = set(), set()

    @property
    def is_closed(self):
        """Whether the program has stopped to have effects, so that the views stand still."""
        return self.closed_at is not None

    def say(self, text):
        self.story.append(f"{self.sim.now:8.3f} {text}")

    def surprise(self, kind, text):
        self.surprises.append((kind, text))
        self.say(f"{kind}: {text}")

    def effect(self, key, name, host, idempotency_key=None):
        if idempotency_key not in self._served:  # see `REPEATED_STEP`
            self._served |= {idempotency_key} - {None}
            self.times[key, name].append(self.sim.now)
            self.say(f"{key:.12}: {name} on {host}")

    @contextmanager
    def alone_in(self, place):
        if place in self._occupied:
            self.surprise("overlap", f"two are in {place}")
        self._occupied.add(place)
        try:
            yield
        finally:
            self._occupied.discard(place)

    def lacks_effects(self):
        return any(len(self.times[one]) < len(dues) for one, dues in self.dues.items())
