"""Keeps an entity from starting while its row is repaired. Its messages wait meanwhile.

That spares callers a `NotSaved`. Safety does not depend on it: an entity on another host
cannot overwrite the repair, because the version of the row has changed.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import CallTimeout

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from clusterkit.inspection.request import InspectionRequest

POLL_INTERVAL: Final = 0.01
"""Seconds between two polls of an entity. It has no event for the end of its run, since that
would cost memory for each entity."""

WAIT_SHARE: Final = 0.75
"""The share of a request's time for which it waits for a busy entity."""


@asynccontextmanager
async def start_blocked(request: InspectionRequest) -> AsyncIterator[None]:
    """Keep the entity from starting on this node, and make other repairs of it wait."""
    repairs, name = request.host.repairs if request.host else {}, request.name
    while (other := repairs.get(name)) is not None:
        await other.wait()
    repairs[name] = trio.Event()
    try:
        if request.host and (keeper := request.host.keepers.get(request.kind_name)):
            await keeper.wait_for_claim(request.key)  # or the repair misses its timers
        yield
    finally:
        repairs.pop(name).set()
        if (activation := request.activation) is not None and not activation.is_running:
            activation.mailbox.wake()


def wait_budget() -> float:
    """Return the seconds for which the current request may wait for an entity."""
    left = trio.current_effective_deadline() - trio.current_time()
    return WAIT_SHARE * max(left, 0.0)


async def poll_until(condition: Callable[[], bool], seconds: float) -> bool:
    """Poll until a condition holds or the time is up. Return whether it holds."""
    with trio.move_on_after(seconds):
        while not condition():  # noqa: ASYNC110 - see `POLL_INTERVAL`
            await trio.sleep(POLL_INTERVAL)
    return condition()


async def wait_for_entity(name: str, condition: Callable[[], bool]) -> None:
    """Wait for a condition of an entity. Raise `CallTimeout` if it stays busy."""
    if not await poll_until(condition, wait_budget()):
        raise CallTimeout(
            f"{name} is busy, so nothing was changed; `show {name}` says where it waits, "
            f"and `entity end {name}` ends it"
        )


def renew_feeds(request: InspectionRequest) -> None:
    """Send new snapshots to the watchers of an entity whose row has changed."""
    if request.runtime.feeds is not None:
        request.runtime.feeds.outdated(request.name)
