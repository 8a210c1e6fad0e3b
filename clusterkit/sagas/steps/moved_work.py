"""`MovedWork`: notices that the function and arguments of a finished step have gone to another.

That happens when a new process iterates over a set in another order. A deploy may change
arguments in any other way.

In `run.step(f"pay {n}", pay, n, payee)`, a payee that moves to another step gets another
digest. So the arguments of an unfinished step are tried with the numbers of those finished
steps whose own arguments have changed. Other steps cost nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeAlias

from clusterkit.sagas.steps.arguments import NUMBER, renumbered
from clusterkit.sagas.steps.function import function_name

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.sagas.steps.commits import StepCommits

_Digests: TypeAlias = dict[str, str]

MAX_DIGESTS: Final = 50_000
"""Comparisons in one run. A deploy that changes an argument of thousands of steps would need
millions. A new order of so many items shows in the first few steps."""


class MovedWork:
    """Compares the steps of one run with those that other nodes have finished.

    Args:
        foreign: The digest of each such step, until the run comes to that step.
        own: The digests that this node has stored.
    """

    def __init__(self, commits: StepCommits, foreign: _Digests, own: _Digests) -> None:
        self._record, self._server = commits.record, commits.tasks.server
        self._foreign, self._own = foreign, own
        # By function and digest: the step that no longer has that work, and that gets it.
        self._vacated: dict[tuple[str, str], str] = {}
        self._claimed: dict[tuple[str, str], str] = {}
        # By function and form of the name: the name, its number, and a digest or arguments.
        self._changed: dict[object, list[tuple[str, int, str]]] = {}
        self._unfinished: dict[object, list[tuple[str, int, Any]]] = {}
        self._left = MAX_DIGESTS

    def __repr__(self) -> str:
        return f"<MovedWork left={self._left}>"

    def find(
        self, name: str, function: Any, args: Sequence[Any], digest: str
    ) -> tuple[str, str] | None:
        """Note a step; return a finished one and the one that gets its work, if there is one.

        `digest` is that of the arguments which it has in this run.
        """
        former, own = self._foreign.pop(name, ""), self._own.get(name)
        if not (former or self._foreign or self._vacated) or digest == (former or own):
            return None
        called = "" if function is None else function_name(function, self._server)
        works = [(called, digest)]
        self._claimed[called, digest] = name
        if former:
            # A child's digest includes its task, and a local function has no note.
            called = called and (self._record.notes_of(name).function or called)
            works.append((called, former))
            self._vacated[called, former] = name
        for work in works:
            if work in self._claimed and work in self._vacated:
                return self._vacated.pop(work), self._claimed[work]
        (group, number), moved = _split(name, called), None
        if number is not None and former:
            self._changed.setdefault(group, []).append(old := (name, number, former))
            moved = self._find_renumbered([old], self._unfinished.get(group, ()))
        elif number is not None and not self._record.acted(name):
            new = name, number, (function, args)
            self._unfinished.setdefault(group, []).append(new)
            moved = self._find_renumbered(self._changed.get(group, ()), [new])
        if not self._foreign:  # no finished step is left to come
            self._unfinished.clear()
        return moved

    def _find_renumbered(
        self,
        changed: Sequence[tuple[str, int, str]],
        unfinished: Sequence[tuple[str, int, Any]],
    ) -> tuple[str, str] | None:
        for name, number, (function, args) in unfinished:
            for finished, its_number, former in changed:
                for shift in 0, -1, 1:  # one of the two may count from 1
                    if (left := self._left) == 0:
                        return None
                    self._left = left - 1
                    if former == renumbered(
                        function, args, number + shift, its_number + shift
                    ):
                        return finished, name
        return None


def _split(name: str, called: str) -> tuple[object, int | None]:
    """Return the group of a step, and the last number in its name."""
    numbers = NUMBER.findall(name)
    group = called, NUMBER.sub("", name), *numbers[:-1]
    return group, int(numbers[-1]) if numbers else None
