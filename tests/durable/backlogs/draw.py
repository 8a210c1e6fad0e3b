"""Draws a backlog from a seed: a batch of jobs, and the probes that should overtake it.

Counts are those of a real application. `Backlog.scale` divides them for a run.
"""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

FORMS = (
    ("handler", "none"),
    ("saga", "tenant keys"),
    ("saga", "no keys"),
    ("saga", "none"),
)
"""What a job is, and its limit. The seeds take turns, so any four in a row have them all."""


@dataclass(frozen=True)
class Probe:
    """A few jobs whose wait is measured.

    Attributes:
        role: "new" for ordinary jobs, "urgent" for those with a priority, and "tenant" for
            those of a small tenant.
        moment: They lie "amid" the batch, or are posted singly "just after" or "long after" it.
        has_own_handler: Whether they go to another handler or saga than the batch.
    """

    role: str
    moment: str
    has_own_handler: bool = False

    def __str__(self):
        handler = ", own handler" * self.has_own_handler
        return f"{self.role} jobs {self.moment} the batch{handler}"


@dataclass(frozen=True)
class Backlog:
    """A batch that one transaction posts, each job to a new key.

    Attributes:
        cost: The seconds for which a job computes.
        slots: The concurrency of the limit.
        is_down: Whether no host runs while the batch is posted.
        scale: Divides `size`, `slots`, and the product's bounds; see `scaling.py`.
    """

    seed: int
    size: int
    cost: float
    job: str
    limit: str
    slots: int
    hosts: int
    is_down: bool
    probes: tuple[Probe, ...]
    scale: int = 32

    def scaled(self, count):
        return max(1, round(count / self.scale))

    def scaled_batch(self, count):
        """Scale the receivers that start together, or the slots for which they compete.

        Each start of receivers takes some passes of the loop, and each pass runs a job. So
        with fewer than an eighth of them, loading would be hardly faster than working.
        """
        return round(count / min(self.scale, 8))

    @property
    def jobs(self):
        return self.scaled(self.size)

    def text(self):
        slots = f" and {self.scaled_batch(self.slots)} slots" * (self.limit != "none")
        return (
            f"{self.jobs} jobs ({self.size}/{self.scale}), each a {self.job} of {self.cost} s; "
            f"limit: {self.limit}{slots}; hosts: {self.hosts}, "
            f"{'down' if self.is_down else 'up'} while the batch is posted"
        )


def draw(seed):
    rng = Random(f"{seed}/backlog")
    job, limit = FORMS[seed % len(FORMS)]
    probes = [Probe("new", m, rng.random() < 0.7) for m in ("just after", "long after")]
    roles = {"none": (), "no keys": ("urgent",), "tenant keys": ("urgent", "tenant")}
    moments = "amid", "amid", "just after", "long after"
    probes += [Probe(role, rng.choice(moments)) for role in roles[limit]]
    return Backlog(
        seed,
        size=rng.randrange(3000, 12_000 if job == "handler" else 7000, 100),
        cost=rng.choice([0.1, 0.2, 0.5]),
        job=job,
        limit=limit,
        slots=rng.choice([30, 100, 150, 200]),
        hosts=rng.choice([1, 1, 2]),
        # A running host loads up to 4,000 new posts at once, which is most of a batch of sagas.
        is_down=rng.random() < (0.5 if job == "handler" else 0.75),
        probes=tuple(probes),
    )
