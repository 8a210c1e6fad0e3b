"""`AdoptionPolicy`: gives undos to a run that began before its saga had `undo=True`.

Such a run has stored no undos, so unwinding it would lose a refund. Its former method may also
have refunded under `except`, so unwinding it could refund twice. The run therefore replays
first, even if it is cancelled, and that stores the undo of each step.

The run *adopts* the undos once the replay has reached every step that has acted, and comes to an
unfinished step or wait. Only then does its record get the suffix `UNDOES`. If the run has to
unwind before that, it gets stuck, and its former method can still finish it. So does a run that
was stored with a cancel. To end such a run without any undo, an operator runs `tasks cancel`, and
once more if the run is still listed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.errors import ConfigError
from clusterkit.sagas.undo.forward import UndoPolicy
from clusterkit.sagas.undo.requests import stop_method_if_undoing

if TYPE_CHECKING:
    from clusterkit.durable.turn import Turn


class AdoptionPolicy(UndoPolicy):
    """Follows one run of a record that `is_adopting`."""

    _has_adopted = False

    def admit(self, verb: str) -> None:
        """Adopt the undos if the replay has caught up with the former method."""
        super().admit(verb)
        # The timer of a `run.timeout` does not tell how far its block has come.
        if self._has_adopted or verb == "timeout":
            return
        record, is_cancelled = self._record, bool(self._record.status.asked)
        # Its `except` may be due, and the new method may lack the matching `undo=`.
        if record.loaded_level:
            self._stick("was cancelled as such a run")
        for skipped in self._runner.replay.unreached:
            if record.acted(skipped) or record.notes_of(skipped).failed:
                if is_cancelled:
                    self._stick(f"skips its step {skipped!r}")
                return
        if is_cancelled and self.finals.is_running:
            self._stick("cannot tell whether its final step has begun")
        self._adopt()
        self._commits.is_stopped |= is_cancelled and not record.tails

    def _admit_end(self) -> None:
        if self._has_adopted:
            return
        if self._record.has_steps:
            self._stick("ends where its former method may have begun to compensate")
        self._adopt()

    def _adopt(self) -> None:
        def store(turn: Turn) -> None:
            self._record.undoes = True
            self._tasks.rewrite(turn, self._record)
            stop_method_if_undoing(self._tasks, turn, self._record)

        self._has_adopted = True
        self._commits.queue(store, outlasts_stop=True)

    def _stick(self, why: str) -> None:
        self._runner.divergence.make_stuck(
            ConfigError(
                f"this run of {self._record.label} began without undo=True, and {why}; deploy "
                "its former method under this name, and give the new saga another name"
            )
        )
