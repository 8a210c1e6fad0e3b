"""Keeps the typed states of entities whose handlers outlast the drain of their host.

Such a state is saved as it was last encoded. If there is no store, or the store fails, the
state goes to the next host of its key instead. From the start of this, the entity keeps no
further change: its handler would answer for a change that the next host never sees.
The key's one-off timers follow the state, without the changes of that handler.

A host that only leaves the ring passes on the queued messages, too, or they would run on a
second copy of the entity. A shutdown returns them to their senders.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.entities.handover.batches import RETRY, BatchItem, Unanswered
from clusterkit.entities.handover.protocol import OK, WAIT, Transfer
from clusterkit.entities.handover.rebalancer import POLL_INTERVAL
from clusterkit.entities.handover.timers_under_way import TimersUnderWay
from clusterkit.entities.handover.transfer import report_undelivered, take_casts
from clusterkit.entities.stateful_activation import StatefulActivation
from clusterkit.errors import Moved, Stale, StoreError
from clusterkit.stalls import AwakeTimeout
from clusterkit.wire.messages import CAST, KIND

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.entities.activation import Activation
    from clusterkit.entities.saving.last_save import LastSave
    from clusterkit.entities.saving.stored_value import StoredValue

_TRY_AGAIN: Final = (WAIT, Unanswered.NOT_SENT)


async def rescue_states(
    activations: Iterable[Activation], patience: float, deadline: float = inf
) -> set[Activation]:
    """Save or hand over the states of the entities that still run; return those entities.

    Args:
        activations: The entities of a host. Only those with a typed state count.
        patience: It gives up if no further state is rescued for this many seconds. A fixed
            time would not do, since the work grows with the number of states.
        deadline: It gives up then, even if it still advances.
    """
    rescued: set[Activation] = set()
    timeout = AwakeTimeout(patience)

    async def rescue(activation: StatefulActivation) -> None:
        if await _rescue(activation):
            rescued.add(activation)
            timeout.restart(patience)
        while activation.state == "saving":  # noqa: ASYNC110 - a last save has no event
            await trio.sleep(POLL_INTERVAL)

    typed = (one for one in activations if isinstance(one, StatefulActivation))
    if running := [one for one in typed if one.is_running]:
        with timeout, trio.move_on_at(deadline):
            async with trio.open_nursery() as nursery:
                for activation in running:
                    nursery.start_soon(rescue, activation)
    return rescued


async def _rescue(activation: StatefulActivation) -> bool:
    """Return whether the store or another host has the state."""
    host, stored = activation.host, activation.stored
    if not activation.is_running or (stored is None and activation.kind.is_stored):
        return False
    activation.freeze()
    if stored is None:
        return await _hand_over(activation)
    if not host.outage():
        await stored.wait_for_saves()
    if activation.stored is not stored or stored.is_fenced:
        return False
    try:
        is_saved = await _save(activation, stored)
    except Stale:
        return False
    if is_saved:
        if activation.carries_timers:
            await _give(activation, (), None)
        await _pass_on_messages(activation)
        return True
    is_taken = host.directory.can_take_over(activation.destination())
    return is_taken and activation.stored is stored and await _hand_over(activation)


async def _save(activation: StatefulActivation, stored: StoredValue) -> bool:
    """Try once to save the state; return whether the store has it."""
    host, row = activation.host, activation.last_encoded
    if not stored.differs_from(row):
        return True
    if host.outage() or not (
        save := stored.begin_save(host.store, activation.name, row)
    ):
        return False
    try:
        await save()
    except Stale:
        raise
    except StoreError as error:
        host.report_postponed(activation.kind, activation.name, error)
        return False
    return True


async def _hand_over(activation: StatefulActivation) -> bool:
    """Give the state to the next host. Unless that takes it, it stays for a later move."""
    if not (activation.is_running and activation.is_foreign()):
        return False
    values, save = activation.give_up_state()
    is_given = False
    try:
        is_given = await _give(activation, values, save)
    finally:
        if not is_given:
            activation.take_back_state(values, save)
    if is_given:
        await _pass_on_messages(activation)
    return is_given


async def _pass_on_messages(activation: Activation) -> None:
    """Send the queued casts after the state, and then redirect the queued calls."""
    while activation.runtime.ending is None and activation.state == "closing":
        if not any(item[0][KIND] == CAST for item in activation.mailbox.queue):
            activation.refuse_calls(Moved(activation.destination()))
            return
        if not await _give(activation, (), None):
            return


async def _give(
    activation: Activation, values: tuple[bytes, ...], save: LastSave | None
) -> bool:
    """Send a state, the timers and the oldest casts; return whether the next host takes them."""
    unsaved = None if save is None else save.for_transfer()
    state_size = sum(map(len, values)) + len((save and save.data) or b"")
    while activation.is_foreign() and (node := activation.destination()):
        timers = TimersUnderWay(activation)
        size = state_size + timers.size
        is_ending = activation.runtime.ending is not None
        items, casts = ([], []) if is_ending else take_casts(activation, node, size)
        transfer = Transfer(
            activation.name, [*values], casts, unsaved, timers.packed, activation.age
        )
        is_answered = trio.Event()
        give = BatchItem([*transfer], is_answered.set, size + sum(map(len, casts)))
        activation.host.batches.send(node, "give", give)
        try:
            await is_answered.wait()
        finally:
            timers.settle(node, give.answer)
            is_final = not (
                give.answer in _TRY_AGAIN or timers.are_too_large(give.answer)
            )
            if is_final and give.answer != OK:
                report_undelivered(activation, node, items)
        if is_final:
            return bool(give.answer == OK)
        activation.mailbox.put_back(items)
        await trio.sleep(RETRY)
    return False
