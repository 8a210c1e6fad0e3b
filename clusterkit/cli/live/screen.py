"""Shows a board on the whole terminal, and restores the terminal whatever happens.

trio drives the input and output of prompt_toolkit directly. Without a second event loop
in a thread, each way out passes the same `finally`.
"""

from __future__ import annotations

import errno
import os
import signal
import sys
from contextlib import ExitStack
from math import inf
from typing import TYPE_CHECKING, Final

import trio
from prompt_toolkit.input import create_input
from prompt_toolkit.output import ColorDepth, create_output
from prompt_toolkit.styles import Style

from clusterkit.cli.output.printer import discard
from clusterkit.runtime.crash_barrier import collapsed_groups

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from clusterkit.cli.live.board import Board

ENDING: Final = (
    *(signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1),
    *(signal.SIGUSR2, signal.SIGALRM, signal.SIGVTALRM, signal.SIGPROF, signal.SIGXCPU),
    signal.SIGABRT,
)
_HANDLED: Final = (*ENDING, signal.SIGWINCH, signal.SIGTSTP, signal.SIGCONT)
_SIGNAL_KEYS: Final = {"c-c": signal.SIGINT, "c-\\": signal.SIGQUIT}

ESCAPE_AFTER: Final = 0.1
"""Seconds after which Esc counts as a key, and not as the start of a sequence."""


def is_possible() -> bool:
    """Return whether input and output are a terminal that can move its cursor."""
    is_terminal = sys.stdin is not None and sys.stdin.isatty() and sys.stdout.isatty()
    return is_terminal and os.environ.get("TERM") not in {"dumb", "unknown"}


class Screen:
    """The terminal, for one `run`."""

    def __init__(self, board: Board) -> None:
        self._board = board
        self._input, self._output = create_input(), create_output()
        self._styles = None if os.environ.get("NO_COLOR") else Style([])
        self._taken = ExitStack()
        self._scope = trio.CancelScope()
        self._signal = 0

    async def run(self, update: Callable[[], Awaitable[None]]) -> int:
        """Call `update` and draw, again and again; return the ending signal, or 0."""
        handled = [n for n in _HANDLED if signal.getsignal(n) != signal.SIG_IGN]
        with (
            trio.open_signal_receiver(*handled) as came,
            self._taken,
            collapsed_groups(),
            self._scope,
        ):
            self._take()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._handle_signals, came)
                nursery.start_soon(self._handle_keys)
                while True:
                    self._draw()
                    await update()
        return self._signal

    def _take(self) -> None:
        self._taken.enter_context(self._input.raw_mode())
        self._taken.callback(self._give_back)
        self._output.enter_alternate_screen()
        self._output.disable_autowrap()
        self._output.hide_cursor()

    def _give_back(self) -> None:
        self._output.enable_autowrap()
        self._output.quit_alternate_screen()
        self._output.show_cursor()
        self._flush()

    def _draw(self) -> None:
        output = self._output
        height, width = output.get_size()
        for row, line in enumerate(self._board.lines(width, height), 1):
            output.cursor_goto(row, 1)
            output.erase_end_of_line()
            if self._styles is not None and line.style:
                attributes = self._styles.get_attrs_for_style_str(line.style)
                output.set_attributes(attributes, ColorDepth.ANSI_COLORS_ONLY)
            output.write(line.text)
            output.reset_attributes()
        self._flush()

    def _flush(self) -> None:
        try:
            self._output.flush()
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            discard(sys.stdout)  # the terminal was closed
            self._end(signal.SIGHUP)

    def _end(self, number: int) -> None:
        self._signal = number
        self._scope.cancel()

    def _suspend(self, *, whole_group: bool) -> None:
        self._taken.close()
        handler = signal.signal(signal.SIGTSTP, signal.SIG_DFL)
        os.kill(0 if whole_group else os.getpid(), signal.SIGTSTP)
        signal.signal(signal.SIGTSTP, handler)
        self._take()

    async def _handle_signals(self, came: AsyncIterator[int]) -> None:
        async for number in came:
            if number in ENDING:
                self._end(number)
            elif number == signal.SIGTSTP:
                self._suspend(whole_group=False)
            elif number == signal.SIGCONT:  # a shell has had the terminal meanwhile
                self._taken.close()
                self._take()
            self._draw()

    async def _handle_keys(self) -> None:
        patience = inf
        while not self._input.closed:
            with trio.move_on_after(patience) as waiting:
                await trio.lowlevel.wait_readable(self._input.fileno())
            if waiting.cancelled_caught:
                presses, patience = self._input.flush_keys(), inf
            else:
                presses, patience = self._input.read_keys(), ESCAPE_AFTER
            for press in presses:
                self._press(getattr(press.key, "value", press.key))
            if presses:
                self._draw()
        self._end(signal.SIGHUP)

    def _press(self, key: str) -> None:
        self._board.press(key)
        if self._board.is_closed or key in _SIGNAL_KEYS:
            self._end(_SIGNAL_KEYS.get(key, 0))
        elif key == "c-z":
            self._suspend(whole_group=True)
