"""The signals that begin a shutdown, abort it, or reload the cookies."""

from __future__ import annotations

import signal
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.node import early_signals
from clusterkit.node.early_signals import REPEAT_TIME, Hangups, restored_in_children

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from clusterkit.cluster.shutdown_once import Shutdown

STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)
HANDLED_SIGNALS: Final = (*STOP_SIGNALS, signal.SIGHUP)
"""The signals that `serve_forever` handles."""

REPEAT_STEPS: Final = 5
"""The number of short waits into which `REPEAT_TIME` is split. A blocked event loop uses up
only one of them, so a signal that is read late still counts as repeated."""


async def in_foreground(
    ending: Shutdown,
    shutdown: Callable[[], Awaitable[object]],
    reload: Callable[[], Awaitable[object]],
    say: Callable[[], object],
    task_status: trio.TaskStatus[None],
) -> None:
    """Wait for SIGTERM, SIGINT or the node's end, then shut it down.

    Args:
        ending: The node's shutdown.
        shutdown: Starts the shutdown and waits for it.
        reload: Reads the cookie file again at SIGHUP; raises nothing.
        say: Called before `shutdown`.
        task_status: Started when signals are handled.

    Raises:
        SystemExit: A second signal came during the shutdown.

    Cancellation:
        Restores the previous signal handlers.
    """
    early = early_signals.held
    hangups = Hangups() if early is None else early.hangups
    if early is not None:
        early.hold_interrupts()
    with (
        restored_in_children(*HANDLED_SIGNALS),
        trio.open_signal_receiver(*HANDLED_SIGNALS) as signals,
    ):
        task_status.started()
        lingers_until = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_cancel_when_over, ending, nursery.cancel_scope)
            if early is not None and early.reload:
                early.reload = False
                await reload()
            await until_ending_signal(signals, hangups, reload)
            lingers_until = trio.current_time() + REPEAT_TIME
            nursery.cancel_scope.cancel()
        say()
        async with trio.open_nursery() as nursery:
            if early is None or not early.is_supervised:
                nursery.start_soon(_exit_on_second_signal, signals, ending)
            await shutdown()
            if early is None:  # otherwise the handlers of `early` take over
                await trio.sleep_until(lingers_until)
            nursery.cancel_scope.cancel()


async def _cancel_when_over(ending: Shutdown, scope: trio.CancelScope) -> None:
    await ending.wait()
    scope.cancel()


async def _exit_on_second_signal(signals: AsyncIterator[int], ending: Shutdown) -> None:
    await until_second_signal(signals)
    ending.cut()
    raise SystemExit(1)


async def until_ending_signal(
    signals: AsyncIterator[int],
    hangups: Hangups,
    reload: Callable[[], Awaitable[object]],
) -> None:
    """Return at the first signal that ends the node; reload at each SIGHUP before.

    Args:
        signals: Signal numbers, as they arrive.
        hangups: Tells whether a SIGHUP ends the node.
        reload: Reads the cookie file again; raises nothing.
    """
    async for number in signals:
        if number != signal.SIGHUP or hangups.ends():
            if early_signals.held is not None:
                early_signals.held.note_request()
            return
        await reload()


async def until_second_signal(signals: AsyncIterator[int]) -> None:
    """Return at the next request to stop that does not just repeat the first."""
    for _ in range(REPEAT_STEPS):
        with trio.move_on_after(REPEAT_TIME / REPEAT_STEPS):
            async for _ in signals:
                pass
    while await anext(signals) not in STOP_SIGNALS:
        pass  # a node that is shutting down needs no new cookies
