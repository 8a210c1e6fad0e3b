"""The state of the drawn entities."""

from dataclasses import dataclass, field


@dataclass
class Book:
    counts: dict[str, int] = field(default_factory=dict)
    """How often each effect has come."""
    total: int = 0
    title: str = ""
    due: dict[str, float] = field(default_factory=dict)
    approved: list[str] = field(default_factory=list)

    def enter(self, name):
        self.counts[name] = self.counts.get(name, 0) + 1
        self.total += 1
