"""Takes the signals of `serve_forever` from an asyncio loop, and gives them back.

`loop.add_signal_handler` would discard the callback that the program has added, and no
loop tells what that was. So the program's callbacks stay, but the loop does not learn of
these signals: it reads them from the wakeup descriptor, which this module replaces.
"""

from __future__ import annotations

import os
import signal
import socket
from asyncio import AbstractEventLoop, BaseEventLoop
from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING

from clusterkit.bridge.foreground import SIGNALS, handling_signals

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

_by_loop: dict[AbstractEventLoop, tuple[list[Callable[[int], None]], ExitStack]] = {}


@contextmanager
def signals_to(
    callback: Callable[[int], None], loop: AbstractEventLoop
) -> Iterator[None]:
    """Let the loop call `callback` with each signal, in place of the program's handlers.

    The blocks of several nodes may overlap. Each gets all signals.
    """

    def handle(number: int, _: object) -> None:
        for each in callbacks:
            loop.call_soon_threadsafe(each, number)

    callbacks, taken = _by_loop.get(loop) or ([], ExitStack())
    callbacks.append(callback)
    try:
        if loop not in _by_loop:
            _by_loop[loop] = callbacks, taken
            taken.enter_context(_hidden_from(loop))
            taken.enter_context(handling_signals(handle))
        yield
    finally:
        callbacks.remove(callback)
        if not callbacks:
            del _by_loop[loop]
            taken.close()


@contextmanager
def _hidden_from(loop: AbstractEventLoop) -> Iterator[None]:
    """Pass only the other signals on to the loop's wakeup descriptor."""

    def pass_on() -> None:
        with suppress(BlockingIOError):  # none has come, or the loop is far behind
            others = reader.recv(4096).translate(None, bytes(SIGNALS))
            if others and previous != -1:
                os.write(previous, others)

    reader, writer = socket.socketpair()
    with reader, writer, ExitStack() as stack:
        reader.settimeout(0)
        writer.settimeout(0)
        loop.add_reader(reader.fileno(), pass_on)
        stack.callback(loop.remove_reader, reader.fileno())
        try:
            previous = signal.set_wakeup_fd(writer.fileno())
        except ValueError as error:  # as `add_signal_handler` of this kind of loop does
            kind = RuntimeError if isinstance(loop, BaseEventLoop) else ValueError
            raise kind("serve_forever must run in the main thread") from error
        try:
            yield
        finally:
            # The loop sets its own again if the program adds a callback meanwhile.
            current = signal.set_wakeup_fd(-1)
            signal.set_wakeup_fd(previous if current == writer.fileno() else current)
            pass_on()
