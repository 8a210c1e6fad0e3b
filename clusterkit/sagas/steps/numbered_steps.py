"""`NumberedSteps`: finds moved work whose arguments include the number of its step.

In `run.step(f"pay {n}", pay, n, payee)`, a payee that moves to another step gets another
digest. So the arguments of an unfinished step are tried with the numbers of those finished
steps whose own arguments have changed. Other steps cost nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.sagas.steps.arguments import NUMBER, renumbered

if TYPE_CHECKING:
    from collections.abc import Sequence

MAX_DIGESTS: Final = 50_000
"""Comparisons in one run. A deploy that changes an argument of thousands of steps would need
millions. A new order of so many items shows in the first few steps."""


class NumberedSteps:
    """Compares the steps of one run whose names differ only in their last number."""

    def __init__(self) -> None:
        # By function and form of the name: the name, its number, and a digest or arguments.
        self._changed: dict[object, list[tuple[str, int, str]]] = {}
        self._unfinished: dict[object, list[tuple[str, int, Any]]] = {}
        self._left = MAX_DIGESTS

    def __repr__(self) -> str:
        return f"<NumberedSteps left={self._left}>"

    def add_changed(
        self, name: str, called: str, former: str
    ) -> tuple[str, str] | None:
        """Note a finished step that has had another digest.

        Returns:
            That step and the one that gets its work, if there is one.
        """
        group, number = _split(name, called)
        if number is None:
            return None
        self._changed.setdefault(group, []).append(changed := (name, number, former))
        return self._find([changed], self._unfinished.get(group, ()))

    def add_unfinished(
        self, name: str, called: str, function: object, args: Sequence[Any]
    ) -> tuple[str, str] | None:
        """Note a step that is about to run, and return as `add_changed` does."""
        group, number = _split(name, called)
        if number is None:
            return None
        step = name, number, (function, args)
        self._unfinished.setdefault(group, []).append(step)
        return self._find(self._changed.get(group, ()), [step])

    def forget_unfinished(self) -> None:
        """Drop their arguments, since no finished step is left to come."""
        self._unfinished.clear()

    def _find(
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
