"""`StartUndo`: withdraws a service or a candidacy if the `node.start` that began it fails."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from clusterkit.runtime.process.instance_end import on_instance_end

if TYPE_CHECKING:
    from collections.abc import Callable, Container

    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime


class StartUndo:
    """Calls `undo` if the `node.start` of one of `actors` raises or is cancelled.

    Args:
        actors: The actor that has begun the offer or candidacy, and its supervisors.
    """

    def __init__(
        self, runtime: Runtime, actors: list[str], undo: Callable[[], object]
    ) -> None:
        self._undo = undo
        self._processes = [
            p for p in map(runtime.local, actors) if p.startup is not None
        ]
        for process in self._processes:
            on_instance_end(process.server.init, partial(self._check, process))

    def __repr__(self) -> str:
        return f"<StartUndo for {[process.name for process in self._processes]}>"

    @property
    def is_pending(self) -> bool:
        """Whether one of the actors is still starting."""
        return any(process.startup is not None for process in self._processes)

    def keep_only(self, actors: Container[str]) -> None:
        """From now on, ignore a failed start of any actor that is not in `actors`.

        Several workers may make the same offer. Once a second worker has renewed the offer,
        the first worker's failure must not end it.
        """
        self._processes = [p for p in self._processes if p.name in actors]

    def _check(self, process: Process) -> None:
        stop = process.stop_request
        has_failed = process.startup is not None or (stop and stop.is_disowned)
        if has_failed and process in self._processes:
            self._undo()
