"""`LoneChild`: makes a saga stuck if a child without the option `undo` does not run alone.

Say a payroll runs its transfers in a task group. If one is refused, the group cancels the others,
perhaps between debit and credit. Only a child's author knows whether it may stop there, and says
so with `undo=True` or `undo=False`. A stuck parent cancels no child, so the children that an
earlier release has started run to their ends.

Each task of asyncio or trio that the method starts is other work, even if it is the only one. A
`run.timeout` around the child is not. The rule applies only if both parent and child are sagas.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from clusterkit.sagas.steps.runner import StepRunner


class LoneChild:
    """The child without that option that a run's method has reached last."""

    def __init__(self, runner: StepRunner) -> None:
        self._record, self._open = runner.record, runner.waits.open
        self._divergence, self._order = runner.divergence, runner.order
        self._name: str | None = None
        self._saga = ""

    async def admit(self, name: str, saga: str, timeouts: tuple[str, ...]) -> None:
        """Require that a child runs in the method, where only `timeouts` can interrupt it."""
        if is_in_method := self._divergence.is_in_method:
            # The method may just have started a branch, or cancelled the loser of a race.
            await self._order.make_passes(is_branch=True)
        self._name, self._saga = name, saga
        others = (one for one in self._open if one != name and one not in timeouts)
        if not is_in_method or any(one not in self._record.steps for one in others):
            self.refuse_beside()

    def refuse_beside(self) -> None:
        """Make the saga stuck if it still awaits the child, since other work begins."""
        name = self._name
        if name is not None and name in self._open and name not in self._record.steps:
            self._divergence.report(
                name,
                "is a child beside other work, whose failure would interrupt it",
                f"give the saga {self._saga} undo=True to undo its steps then, or "
                "undo=False if it may stop between any two",
            )
