"""SIGTERM and SIGHUP between the start of a program and `serve_forever`.

By default SIGHUP would kill the program in that time, and SIGTERM would be lost if the
program is process 1 of a container. So `cluster-cli` calls `hold` before anything else. This
module imports nothing slow for that reason. It also keeps the signals of a forked child
apart from those of its parent.
"""

from __future__ import annotations

import atexit
import os
import signal
from contextlib import contextmanager
from threading import get_ident
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

HELD_SIGNALS: Final = (signal.SIGTERM, signal.SIGHUP)

REPEAT_TIME: Final = 0.5
"""Seconds after a request to stop in which another signal counts as the same request. Such
duplicates occur because systemd signals all processes of a service, and a parent such as
`uv run` passes its own signal on. After a quick shutdown, `serve_forever` keeps its handlers
for the rest of this time."""

_before: dict[int, Any] = {}
"""The handlers that this process had before those of clusterkit."""

_masks: dict[int, set[int]] = {}
"""The blocked signals of each thread that is forking."""


class Hangups:
    """Tells the two meanings of SIGHUP apart; create it before signals are handled.

    The kernel sends SIGHUP when the terminal closes, and the node ends. An operator
    sends it to a daemon to have files read again. A process that ignores SIGHUP, as
    under `nohup`, does not end with its terminal.
    """

    def __init__(self) -> None:
        ignored = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
        self._terminal = not ignored and has_terminal()

    def ignore_terminal(self) -> None:
        """Let no SIGHUP end the node."""
        self._terminal = False

    def ends(self) -> bool:
        """Whether the process had a terminal and has lost it."""
        return self._terminal and not has_terminal()


def has_terminal() -> bool:
    """Whether this process has a controlling terminal."""
    try:
        descriptor = os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY | os.O_CLOEXEC)
    except OSError:
        return False
    os.close(descriptor)
    return True


class EarlySignals:
    """Handles the signals until `serve_forever` does.

    Attributes:
        hangups: Tells whether a SIGHUP ends the node.
        ended: Whether a signal has come that ends the node.
        reload: Whether a SIGHUP has come that reloads the cookie file.
        is_supervised: Whether `supervise` was called.
    """

    def __init__(self) -> None:
        self.hangups = Hangups()
        self.ended = self.reload = self._acted = self.is_supervised = False
        self._end: Callable[[], object] | None = None
        self._repeats_until = 0.0
        for number in HELD_SIGNALS:
            _before[number] = signal.signal(number, self._handle)
        # `env --block-signal` can keep these signals pending while Python itself starts.
        signal.pthread_sigmask(signal.SIG_UNBLOCK, HELD_SIGNALS)
        atexit.register(self._ignore_repeats)

    def supervise(self) -> None:
        """Ignore a second signal and a closed terminal: the parent process handles them.

        A signal to a whole group of processes arrives twice: the parent passes it on.
        """
        self.is_supervised = True
        self.hangups.ignore_terminal()

    def note_request(self) -> None:
        """Note that the program acts upon its first request to stop."""
        self._acted = True
        self._repeats_until = monotonic() + REPEAT_TIME

    def note_ending(self) -> None:
        """Treat the next stop signal or Ctrl-C as a second signal: the node has stopped."""
        self._acted = True
        self.hold_interrupts()

    def hold_interrupts(self) -> None:
        """Handle Ctrl-C, too. Otherwise a repeated one would raise `KeyboardInterrupt`."""
        _before.setdefault(signal.SIGINT, signal.signal(signal.SIGINT, self._handle))

    def _ignore_repeats(self) -> None:
        """Ignore duplicate signals at exit, when Python drops handlers but keeps `SIG_IGN`."""
        if monotonic() < self._repeats_until:
            for number in (*HELD_SIGNALS, signal.SIGINT):
                signal.signal(number, signal.SIG_IGN)

    def _handle(self, number: int, _: object) -> None:
        if number == signal.SIGHUP and not self.hangups.ends():
            self.reload = True
        elif self._acted:
            if not self.is_supervised and monotonic() > self._repeats_until:
                os._exit(1)  # as a second signal does in `serve_forever`
        else:
            self.ended = True
            self._act()

    def _act(self) -> None:
        if self.ended and self._end is not None:
            self.note_request()
            self._end()

    @contextmanager
    def ending(self, end: Callable[[], object]) -> Iterator[None]:
        """Call `end` at the first signal to stop, or at once if one has already arrived.

        Args:
            end: Called by the signal handler, between any two steps of the program.
        """
        self._end = end
        try:
            self._act()
            yield
        finally:
            self._end = None

    def release(self) -> None:
        """Restore the previous handlers, and resend a signal that was not acted upon.

        After a request to stop this object's handlers stay installed, so that a second
        signal gives the usual exit status.
        """
        if self._repeats_until:
            self.note_ending()
            return
        if signal.getsignal(signal.SIGINT) == self._handle:
            signal.signal(signal.SIGINT, _before.pop(signal.SIGINT))
        for number in HELD_SIGNALS:
            handler = _before.pop(number)
            if handler is signal.SIG_DFL and os.getpid() == 1:
                handler = _exit  # the kernel ignores the default action of process 1
            signal.signal(number, handler)
        if self._acted:
            return
        if self.ended:
            os.kill(os.getpid(), signal.SIGTERM)
        elif self.reload:
            os.kill(os.getpid(), signal.SIGHUP)


def _exit(number: int, _: object) -> None:
    os._exit(128 + number)


held: EarlySignals | None = None
"""The `EarlySignals` of this process, between the calls of `hold` and `release`."""


def hold() -> None:
    """Defer SIGTERM and SIGHUP until the program can act upon them."""
    global held  # noqa: PLW0603 - a process has its signals once
    held = EarlySignals()


def release() -> None:
    """Give signals their usual effect, if they are held."""
    global held
    if held is not None:
        early, held = held, None
        early.release()


@contextmanager
def restored_in_children(*numbers: int) -> Iterator[None]:
    """Restore the current handlers in children that are forked within the block.

    Otherwise a child would inherit the handlers installed in the block, but no event loop
    that acts upon them, and SIGTERM (`Process.terminate` of multiprocessing) would not end
    it.
    """
    added = [number for number in numbers if number not in _before]
    _before.update({number: signal.getsignal(number) for number in added})
    try:
        yield
    finally:
        for number in added:
            del _before[number]


def _block() -> None:
    """Block signals for a fork: Python would drop those a child gets before `_restore`."""
    _masks[get_ident()] = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    signal.pthread_sigmask(signal.SIG_BLOCK, (*HELD_SIGNALS, signal.SIGINT))


def _unblock() -> None:
    if (mask := _masks.pop(get_ident(), None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _restore() -> None:
    # Otherwise the parent's event loop would take the child's signals for its own.
    signal.set_wakeup_fd(-1)
    for number, handler in _before.items():
        signal.signal(number, handler or signal.SIG_DFL)
    _unblock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_block, after_in_parent=_unblock, after_in_child=_restore
    )
