"""The save of an entity that has stopped. It is repeated until it succeeds.

The host keeps the key until then. If the key moves, the unsaved value moves with it. If the
store answers but refuses writes, the entity restarts with this value, and not with the
older one in its row.

The *value* is what the entity's `dump` has returned. A *run* is the life of one instance of
the entity. `Stale` means that another node has saved the key since.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import Stale, StoreDown, StoreError
from clusterkit.runtime.faults import describe

if TYPE_CHECKING:
    from clusterkit.entities.activation import Activation
    from clusterkit.entities.saving.stored_value import StoredValue

RETRY: Final = 1.0
"""Seconds between two tries."""


class LastSave:
    """The value of a stopped entity that is not saved yet.

    Attributes:
        row: What is known of the row that the value is to replace.
        data: The encoded value; None deletes the stored one.
        error: Why the latest try has failed.
        fits: Whether the value fits into a message, as far as known.
    """

    __slots__ = ("data", "error", "fits", "row")

    def __init__(self, row: StoredValue, data: bytes | None) -> None:
        self.row = row
        self.data = data
        self.error: StoreError | None = None
        self.fits = True

    def __repr__(self) -> str:
        return f"<LastSave on version {self.row.version}>"

    def for_transfer(self) -> list[Any]:
        """Return this save in the form in which a handover sends it to the next host."""
        return [self.row.version, self.data, self.row.unconfirmed_with(self.data)]

    def why_lost(self) -> str:
        """Return the reason for an `EntityLost`."""
        why = describe(self.error) if self.error else "the store has not answered"
        return f"its last changes are not saved: {why}"


async def repeat_last_save(activation: Activation) -> None:
    """Return when the save is over, or can pass to the next run or to another host."""
    host = activation.host
    try:
        while (save := activation.last_save) is not None:
            activation.state = "saving"
            is_over = await _try_once(activation, save)
            if activation.last_save is not save:  # the drain has reported it as lost
                continue
            if is_over:
                activation.last_save = None
            elif host.has_ended or isinstance(save.error, Stale):
                activation.drop_last_save()
            elif _can_pass_on(activation, save):
                return
            else:
                host.postponed.add(activation.name)  # the entities that wait to retry
                await activation.wait(host.runtime.now() + RETRY)
    finally:
        host.postponed.discard(activation.name)


async def _try_once(activation: Activation, save: LastSave) -> bool:
    """Try to write the value; return whether that has succeeded."""
    host, name = activation.host, activation.name
    save.error = host.outage()  # a try would block the key for `store_timeout`
    if save.error is None:
        try:
            await save.row.write(host.store, name, save.data)
        except StoreError as error:
            save.error = error.with_traceback(None)
        else:
            return True
    if not isinstance(save.error, Stale):
        host.report_postponed(activation.kind, name, save.error)
    return False


def _can_pass_on(activation: Activation, save: LastSave) -> bool:
    """Return whether the next run here, or the key's next host, can take the value."""
    node = activation.destination()
    if node == activation.runtime.name:
        return bool(activation.mailbox.queue) and not isinstance(save.error, StoreDown)
    return save.fits and activation.host.directory.can_take_over(node)
