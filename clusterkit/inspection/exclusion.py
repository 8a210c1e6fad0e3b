"""Keeps an entity from starting while its row is repaired. Its messages wait meanwhile.

That spares callers a `NotSaved`. Safety does not depend on it: the version of the row
fences an entity on another host.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import CallTimeout

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from clusterkit.inspection.request import Request

LOOKS_AGAIN: Final = 0.01
"""Seconds between two looks at an entity. It gives no signal when its run ends, since
that would cost memory for each entity."""

PATIENCE: Final = 0.75
"""The share of a request's time for which it waits for a busy entity."""


@asynccontextmanager
async def excluded(request: Request) -> AsyncIterator[None]:
    """Let no run of the entity begin on this node, and no other repair of it."""
    repairs, name = request.host.repairs if request.host else {}, request.name
    while (other := repairs.get(name)) is not None:
        await other.wait()
    repairs[name] = trio.Event()
    try:
        yield
    finally:
        repairs.pop(name).set()
        if (activation := request.activation) is not None and not activation.is_running:
            activation.mailbox.wake()


def patience() -> float:
    """Return the seconds for which the current request may wait for an entity."""
    return PATIENCE * max(trio.current_effective_deadline() - trio.current_time(), 0.0)


async def came_true(condition: Callable[[], bool], seconds: float) -> bool:
    """Wait for a condition of an entity; return whether it holds."""
    with trio.move_on_after(seconds):
        while not condition():  # noqa: ASYNC110 - see `LOOKS_AGAIN`
            await trio.sleep(LOOKS_AGAIN)
    return condition()


async def wait_for_entity(name: str, condition: Callable[[], bool]) -> None:
    """Wait for a condition of an entity. Raise `CallTimeout` if it stays busy."""
    if not await came_true(condition, patience()):
        raise CallTimeout(
            f"{name} is busy, so nothing was changed; `show {name}` says where it waits, "
            f"and `entity end {name}` ends it"
        )


def renew_feeds(request: Request) -> None:
    """Send new snapshots to the watchers of an entity whose row has changed."""
    if request.runtime.feeds is not None:
        request.runtime.feeds.outdated(request.name)
