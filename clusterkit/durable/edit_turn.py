"""`EditTurn`: an operator's change of a running entity's state, as a turn."""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from clusterkit.runtime.process.mailbox import CALLBACK

if TYPE_CHECKING:
    from clusterkit.durable.activation import DurableActivation
    from clusterkit.entities.activation import RowEdit


class EditTurn:
    """Replaces the state of a running entity between two messages, for an operator.

    The entity takes no message until the commit. Then its run ends, since `init` may have
    derived attributes from the old state. Messages and durable tasks wait for the next run.
    The entity keeps running if only the encoding of the row changes, as with
    `entity rewrite`.
    """

    def __init__(self, activation: DurableActivation, edit: RowEdit) -> None:
        self._activation, self._edit = activation, edit
        self._has_begun = self._is_given_up = False
        self._done = trio.Event()
        self._revisions: tuple[int, int] | None = None
        self._error: Exception | None = None

    async def run(self) -> tuple[int, int] | None:
        """Queue the edit for the entity's own trio task, and wait until it is done."""
        activation, callback = self._activation, [CALLBACK, self._run_in_entity]
        activation.mailbox.put_first(callback)
        try:
            await self._edit.wait_for(
                lambda: self._has_begun or not activation.is_running
            )
            if self._has_begun:
                await self._done.wait()
        finally:
            self._is_given_up = True
            activation.mailbox.withdraw_internal(callback)
        if self._error is not None:
            raise self._error
        return self._revisions

    async def _run_in_entity(self) -> None:
        self._has_begun = True
        try:
            await self._commit()
        except Exception as error:  # noqa: BLE001 - it fails the request, not the entity
            self._error = error
        finally:
            self._done.set()

    async def _commit(self) -> None:
        activation, gate = self._activation, self._activation.gate
        await gate.wait_until_empty()
        store = activation.host.store
        revision, old = await store.load_encoded(activation.kind.name, activation.key)
        if gate.failure is not None or self._is_given_up:
            return
        if (row := self._edit.change(revision, old)) is None:
            self._revisions = revision, revision
            return
        before, activation.kept = activation.kept.row, activation.state_of(row)
        with self._edit.logged():
            turn = activation.begin()
            turn.changes_value, turn.value = True, row
            activation.end(turn)
            await gate.wait_until_empty()
            if (failure := activation.gate.failure) is not None:
                raise failure
        self._revisions = revision, gate.version
        if activation.kept.row != before:
            activation.close("shutdown")
        activation.outdate_feeds()  # do this before the next turn publishes events
