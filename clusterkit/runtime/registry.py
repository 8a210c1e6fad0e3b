"""The registry of a node: its actors, by name."""

from __future__ import annotations

import re
from collections import Counter
from itertools import count
from typing import TYPE_CHECKING, Final

from clusterkit.errors import NameTaken
from clusterkit.names import check_name

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.runtime.process.loop import Loop
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.process.tasks.actor_tasks import Tasks


MAX_FORMER: Final = 4096
"""Names of former actors that are remembered."""

_MADE_UP: Final = "actor-"
"""How a generated name begins."""


class Registry:
    """The names of the local actors. Each name belongs to at most one actor.

    Args:
        run_id: A random number of this run of the node. Each generated name contains it,
            so a reference from an earlier run reaches no actor of this one.

    Attributes:
        table: The actors and entities, by name or alias; only to be read.
        tasks: The `@task`s of each actor that uses any. They are kept here so that other
            actors need no attribute for them.
        at_end: The callbacks of `on_instance_end`, for the actors that have some.
        task_ends: How many tasks have ended, by class, name and outcome.
        longest_grace: The most seconds by which tasks can prolong a shutdown.
    """

    __slots__ = (
        "_count",
        "_former",
        "_named",
        "_prefix",
        "at_end",
        "get",
        "longest_grace",
        "table",
        "task_ends",
        "tasks",
    )

    def __init__(self, run_id: int) -> None:
        self.tasks: dict[Loop, Tasks] = {}
        self.at_end: dict[Process, dict[object, Callable[[], object]]] = {}
        self.task_ends: Counter[tuple[str, str, str]] = Counter()
        self.longest_grace = 0.0
        self.table: dict[str, Process] = {}
        # The actors that are no entities: the same dict until there is an entity.
        self._named = self.table
        self._prefix = f"{_MADE_UP}{run_id:012x}-"
        self._count = count(1)
        self._former: set[str] = set()
        self.get = self.table.get
        """Return the actor with a name, or None. The dict's own method, for speed."""

    def __len__(self) -> int:
        return len(self._named)

    def __iter__(self) -> Iterator[Process]:
        return iter([p for name, p in self._named.items() if name == p.name])

    def active(self) -> Iterator[Process]:
        """Yield the actors and entities that are not idle."""
        for p in list(self.table.values()):
            if p.current or p.mailbox.load or p.mailbox.queue or p.is_in_init:
                yield p

    def claim(
        self, name: str | None, process: Process, *, reserved: bool = False
    ) -> str:
        """Register an actor under a name.

        Args:
            name: The name; None to have one generated.
            process: The actor.
            reserved: Whether the name may be one of the node's own, which begin with
                `_`.

        Returns:
            The name.

        Raises:
            NameTaken: Another actor on this node has the name, not only as an alias.
            ConfigError: The name is not valid.
        """
        if name is None:
            while name is None or name in self.table:
                name = f"{self._prefix}{next(self._count)}"
        elif not reserved:
            check_name(name, "actor name")
        holder = self.table.get(name)
        if holder is not None and holder.name == name:
            raise NameTaken(f"an actor named {name!r} runs on this node already")
        self.table[name] = self._named[name] = process
        return name

    def expect_grace(self, seconds: float) -> None:
        """Note that a task with this grace period may run on the node."""
        self.longest_grace = max(self.longest_grace, seconds)

    def add_entity(self, process: Process) -> None:
        """Let `get` find an entity. Iteration skips entities, as there are so many."""
        if self._named is self.table:
            self._named = {p.name: p for p in self}
        self.table[process.name] = process

    def remove_entity(self, process: Process) -> None:
        """Remove an entity that `add_entity` has added."""
        del self.table[process.name]

    def alias(self, name: str, process: Process) -> None:
        """Register an actor under an additional name, unless another actor has it."""
        self.table.setdefault(name, process)

    def unalias(self, name: str) -> None:
        """Remove a name that `alias` added; do nothing if there is none."""
        holder = self.table.get(name)
        if holder is not None and holder.name != name:
            del self.table[name]

    def release(self, process: Process) -> None:
        """Free the name of an actor, if it still has it."""
        if self.table.get(process.name) is process:
            del self.table[process.name]
            self._named.pop(process.name, None)
            if not is_generated(process.name) and len(self._former) < MAX_FORMER:
                self._former.add(process.name)

    def had(self, name: str) -> bool:
        """Return whether an actor that has stopped is known to have had a name."""
        return name in self._former

    def may_have_had(self, name: str) -> bool:
        """Return whether an actor that has stopped may have had a name.

        A cast to such an actor is no mistake of its sender: it may have been on its way
        when the actor stopped.
        """
        known = self.had(name) or is_generated(name)
        return known or len(self._former) >= MAX_FORMER


def is_generated(name: str) -> bool:
    """Return whether a name looks like one that a node has generated."""
    return re.fullmatch(rf"{_MADE_UP}([0-9a-f]{{12}}-)?\d+", name) is not None
