"""The operation `delete`: ends an entity, and erases all that the store has of it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import trio

from clusterkit.actors.turn import WAKE, current_turn
from clusterkit.entities.timer_restarts import cancel_restart
from clusterkit.errors import ConfigError, StoreDown
from clusterkit.inspection.ending import stop
from clusterkit.inspection.exclusion import renew_feeds, start_blocked, wait_for_entity
from clusterkit.inspection.known_kind import require_known_kind
from clusterkit.inspection.search import name_of
from clusterkit.inspection.sender import ask
from clusterkit.names import check_timeout, entity_name
from clusterkit.sagas.children.erasure import TaskErasure
from clusterkit.sagas.undo.leftovers import log_all
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.inspection.request import InspectionRequest
    from clusterkit.names import Duration
    from clusterkit.runtime.runtime import Runtime


async def erase(
    runtime: Runtime, kind: object, key: object, timeout: Duration | None
) -> bool:
    """Ask for `delete` on behalf of a program; see `ClusterNode.erase`."""
    name = entity_name(name_of(kind, "erase"), key)
    default = runtime.durable.longest_call(name)
    seconds = default if timeout is None else check_timeout(timeout)
    turn = current_turn.get()
    if turn is not None and not turn.has_ended and turn.activation.name == name:
        host = turn.activation.runtime
        if host is runtime or host.durable.shares_cluster_with(runtime):
            raise ConfigError(
                f"erase would interrupt this turn of {name}; use self.delete()"
            )
    try:
        return bool((await ask(runtime, "delete", name, timeout=seconds))["existed"])
    finally:
        # The watches hear of the erasure only after this answer.
        if runtime.watcher is not None:
            runtime.watcher.outdated(name)


async def delete(request: InspectionRequest) -> dict[str, Any]:
    """Delete an entity without loading it. Messages that wait for it find a new one.

    Returns:
        `existed`, which says whether it had a value, and the number of its `reminders`,
        `tasks`, `posts` and `answers`, and of its `outcomes` and log `entries` if it had any.

    Raises:
        NoSuchActor: Nothing was stored, and the kind has neither a host nor a stored key.
    """
    store, erasure = request.store, TaskErasure(request.kind_name, request.key)
    if request.requester.role != "tool":
        request.kind_or_retry()
    elif not store.is_configured:
        request.hosted_kind()
    async with start_blocked(request):
        existed = ran = False
        if (activation := request.activation) is not None:
            if ran := activation.is_running:
                await stop(activation, request.requester.name)
            await wait_for_entity(request.name, activation.is_at_rest)
            existed, activation.values = bool(activation.values), ()

        def found_any() -> bool:
            return existed or ran or any(erasure.counts.values())

        # Erase in any case: an interrupted delete may have left a copy in SQLite's log.
        try:
            with request.logged("entity_deleted", only_if=found_any):
                if store.is_configured:
                    existed |= await store.erase(erasure)
        except (StoreDown, trio.Cancelled) as error:
            if getattr(error, "outcome", "unknown") == "unknown":
                log_all(erasure.leftovers, outcome="unknown")
            raise
        log_all(erasure.leftovers, **request.requester.log_fields())
        _cancel_starts(request)
        renew_feeds(request)
    if request.kind is None and not found_any():
        await require_known_kind(request.runtime, store.database(), request.kind_name)
    return {"existed": existed, **erasure.counts}


def _cancel_starts(request: InspectionRequest) -> None:
    """Keep timers, erased posts and tasks from starting the entity, whose `init` may write a row."""
    durables = request.host.durables if request.host else None
    if durables is not None and request.kind_name in durables.task_recoveries:
        durables.task_recoveries[request.kind_name].resumed(request.name)
    if request.host and (keeper := request.host.keepers.get(request.kind_name)):
        keeper.note(request.key, ticks=False)  # it may have no activation
    if (activation := request.activation) is None:
        return
    cancel_restart(activation)
    mailbox = activation.mailbox
    for record, origin, *_ in list(mailbox.queue):
        if record[m.KIND] == m.CALL and record[m.EVENT] == WAKE:
            activation.runtime.inbound_calls.reply_now(origin, record, None)
            mailbox.abandoned += 1
    mailbox.purge()
