"""Keeps the typed states of entities whose handlers outlast the drain of their host.

Such a state is saved as it was last encoded. If there is no store, or the store fails, the
state goes to the next host of its key instead. The entity then keeps no further change.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from clusterkit.entities.handover.batches import RETRY, BatchItem, Unanswered
from clusterkit.entities.handover.protocol import OK, WAIT, Transfer
from clusterkit.entities.stateful_activation import StatefulActivation
from clusterkit.errors import Stale, StoreError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.entities.activation import Activation


async def rescue_states(
    activations: Iterable[Activation], deadline: float
) -> set[Activation]:
    """Save or hand over the states of the entities that still run; return those entities."""
    rescued: set[Activation] = set()

    async def rescue(activation: StatefulActivation) -> None:
        if await _rescue(activation):
            rescued.add(activation)

    typed = (one for one in activations if isinstance(one, StatefulActivation))
    if running := [one for one in typed if one.is_running]:
        with trio.move_on_at(deadline):
            async with trio.open_nursery() as nursery:
                for activation in running:
                    nursery.start_soon(rescue, activation)
    return rescued


async def _rescue(activation: StatefulActivation) -> bool:
    """Return whether the store or another host has the state."""
    host, stored = activation.host, activation.stored
    if stored is None:
        return not activation.kind.is_stored and await _hand_over(activation)
    if not host.outage():
        await stored.wait_for_saves()
    if activation.stored is not stored or stored.is_fenced:
        return False
    if not stored.differs_from(row := activation.last_encoded):
        return True
    save = not host.outage() and stored.begin_save(host.store, activation.name, row)
    if save:
        try:
            await save()
        except Stale:
            return False
        except StoreError as error:
            host.report_postponed(activation.kind, activation.name, error)
        else:
            return True
    is_taken = host.directory.can_take_over(activation.destination())
    return is_taken and activation.stored is stored and await _hand_over(activation)


async def _hand_over(activation: StatefulActivation) -> bool:
    """Give the state to the next host. Unless that takes it, it stays for a later move."""
    if not (activation.is_running and activation.is_foreign()):
        return False
    values, save = activation.give_up_state()
    unsaved = None if save is None else save.for_transfer()
    transfer = Transfer(activation.name, [*values], [], unsaved)
    size = sum(map(len, values)) + len((save and save.data) or b"")
    answer: object = WAIT
    try:
        while activation.is_foreign() and (node := activation.destination()):
            is_answered = trio.Event()
            give = BatchItem([*transfer], is_answered.set, size)
            activation.host.batches.send(node, "give", give)
            await is_answered.wait()
            if (answer := give.answer) not in (WAIT, Unanswered.NOT_SENT):
                break
            await trio.sleep(RETRY)
    finally:
        if answer != OK:
            activation.take_back_state(values, save)
    return answer == OK
