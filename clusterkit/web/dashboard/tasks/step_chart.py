"""`StepChart`: lays out the steps of one task on a time axis.

Each step is a bar, with red marks for its latest failed tries. The bar of a cancelled step ends
at its cancellation. This *timeline* does not show everything:

- A very large result is left out. So is the result of a local function, a lambda or a
  condition of `run.until`, because it could contain secrets.
- The arguments of a step are not stored, except for those that its undo will get.
- The first try of a step is not stored while it runs. If a cancel interrupts that try, the step
  appears once the task has ended. It is missing if the entity has left its host's memory in
  between, as it may during long undos.
- The steps of an item of `run.each` are deleted when the item has finished.
- A task that has ended keeps its last steps, but not their results. It keeps its own result if
  it is public.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from itertools import accumulate, pairwise
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from clusterkit.web.dashboard.choices import Choices

MAX_BARS: Final = 50
"""With more steps than this, a bar stands for 10, 100 or 1,000 of them."""

MAX_PINNED: Final = 5
"""The unfinished or failed steps that then get a bar of their own as well."""

CUT_FACTOR: Final = 10
"""A gap between two moments is cut if it is this much longer than all shorter ones together."""

_URGENT: Final = (
    "stuck",
    "held",
    "retrying",
    "damaged",
    "running",
    "failed",
    "skipped",
    "waiting",
)


class Bar(NamedTuple):
    """Steps that follow each other, with the numbers of the `first` and the `last`.

    Attributes:
        step: The first of them.
        states: How many have each state.
        child_states: How many wait for a failing child, by that child's state.
        times: The earliest start and the latest end; empty if all are damaged.
    """

    first: int
    last: int
    step: Mapping[str, Any]
    states: Counter[str]
    child_states: Counter[str]
    times: tuple[float, ...]


class Axis:
    """Maps times to 0 to 100. It is linear, but cuts gaps that would dwarf all others.

    Attributes:
        cuts: The start and end of each such gap.
    """

    def __init__(self, moments: Iterable[float]) -> None:
        self._times = sorted(set(moments))
        if len(self._times) == 1:
            self._times.append(self._times[0] + 0.001)
        gaps = [b - a for a, b in pairwise(self._times)]
        longest, total = max(gaps), 0.0
        for shorter, gap in pairwise(sorted(gaps)):
            total += shorter
            if gap > max(CUT_FACTOR * total, 1):
                longest = max(shorter, total / 4)
        self.cuts = [(a, b) for a, b in pairwise(self._times) if b - a > longest]
        places = [0, *accumulate(min(gap, longest) for gap in gaps)]
        self._places = [100 * place / places[-1] for place in places]

    def place(self, time: float) -> float:
        """Return where a time is; at the edge if it is outside."""
        return round(_interpolated(time, self._times, self._places), 2)

    def time(self, place: float) -> float:
        """Return the time at a place."""
        return _interpolated(place, self._places, self._times)


class StepChart:
    """The chosen steps in an answer of the operation `timeline`.

    Attributes:
        count: Their number.
        bars: All of them, by their start.
        pinned: The most urgent ones, if the bars stand for several.
    """

    def __init__(self, task: Mapping[str, Any], choices: Choices) -> None:
        self._steps, self._now = task["steps"], task["now"]
        first, last = int(choices.first or 1), int(choices.last or len(self._steps))
        chosen = {
            n: step.get("child_state") or step["state"]
            for n, step in enumerate(self._steps, 1)
            if first <= n <= last and choices.matches(*_words(step))
        }
        numbers, size, self.count = list(chosen), 1, len(chosen)
        while self.count > size * MAX_BARS:
            size *= 10
        self.bars = [
            self._bar(numbers[n : n + size]) for n in range(0, self.count, size)
        ]
        urgent = sorted(
            (_URGENT.index(s), n) for n, s in chosen.items() if s in _URGENT
        )
        self.pinned = [self._bar([n]) for _, n in urgent[:MAX_PINNED] if size > 1]
        moments = [time for bar in self.pinned + self.bars for time in bar.times]
        self.axis = Axis(moments or [self._now])

    def _bar(self, numbers: Sequence[int]) -> Bar:
        steps = [self._steps[n - 1] for n in numbers]
        known = [step for step in steps if step["start"] is not None]
        times = [t for step in known for t in (step["start"], step["end"] or self._now)]
        states = Counter(step["state"] for step in steps)
        extent = (min(times), max(times)) if times else ()
        children = Counter(s["child_state"] for s in steps if "child_state" in s)
        return Bar(numbers[0], numbers[-1], steps[0], states, children, extent)


def _words(step: Mapping[str, Any]) -> list[str]:
    names = "name", "verb", "state", "child_state", "error", "waits_for"
    return [step.get(name) or "" for name in names]


def _interpolated(x: float, xs: Sequence[float], ys: Sequence[float]) -> float:
    n = bisect_left(xs, x, 1, len(xs) - 1)
    share = min(max((x - xs[n - 1]) / (xs[n] - xs[n - 1]), 0), 1)
    return ys[n - 1] + share * (ys[n] - ys[n - 1])
