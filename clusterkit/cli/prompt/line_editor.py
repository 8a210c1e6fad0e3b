"""The prompt on a terminal: line editing, history and Tab completion.

prompt_toolkit runs its own event loop in a thread, while trio keeps the main thread and
the connection alive. Import this module only for a prompt: it would slow down one-shot
commands.
"""

from __future__ import annotations

import threading
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import trio
from prompt_toolkit import PromptSession
from prompt_toolkit.application import get_app_or_none
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.patch_stdout import patch_stdout

from clusterkit.cli.prompt.completion import offers
from clusterkit.text.escapes import escaped

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from prompt_toolkit.application import Application
    from prompt_toolkit.document import Document
    from prompt_toolkit.history import History
    from prompt_toolkit.input import Input
    from prompt_toolkit.output import Output

    from clusterkit.cli.prompt.completion import NameSnapshot


CLOSE_TIMEOUT: Final = 3.0
"""Seconds that a cancelled prompt has to restore the terminal."""


class TableCompleter(Completer):
    """Completes words from the command table and the snapshot of names."""

    def __init__(self, known: Callable[[], NameSnapshot]) -> None:
        self._known = known

    def get_completions(
        self, document: Document, complete_event: CompleteEvent
    ) -> Iterable[Completion]:
        """Yield the possible completions at the cursor."""
        for offer in offers(document.text_before_cursor, self._known()):
            if escaped(offer.word) == offer.word:  # with escapes it is another name
                meaning = escaped(offer.help)
                yield Completion(offer.word, -len(offer.typed), display_meta=meaning)


class Prompt:
    """Reads lines from the terminal.

    Args:
        text: Returns the prompt's text; called each time it is drawn.
        known: Returns the names for completion.
        history: The lines typed before.
        input: The terminal's input; tests pass another one.
        output: The terminal's output; tests pass another one.
    """

    def __init__(
        self,
        text: Callable[[], str],
        known: Callable[[], NameSnapshot],
        history: History,
        input: Input | None = None,
        output: Output | None = None,
    ) -> None:
        self._session: PromptSession[str] = PromptSession(
            lambda: escaped(text()),
            completer=TableCompleter(known),
            complete_while_typing=False,
            enable_history_search=True,
            history=history,
            input=input,
            output=output,
        )

    async def ask(self) -> str | None:
        """Return the next line; None after Ctrl-D, "" after Ctrl-C.

        Cancellation:
            Closes the prompt and waits for that, so that the terminal's settings are
            restored.
        """
        left = threading.Event()
        try:
            ask = partial(self._ask, left)
            return await trio.to_thread.run_sync(ask, abandon_on_cancel=True)
        except EOFError:
            return None
        except KeyboardInterrupt:
            return ""
        except trio.Cancelled:
            with trio.CancelScope(shield=True), trio.move_on_after(CLOSE_TIMEOUT):
                while not left.is_set():
                    _leave()  # again and again: the prompt may only be about to begin
                    await trio.sleep(0.01)
            raise

    def redraw(self) -> None:
        """Draw the prompt again if it is shown, because its text may have changed."""
        self._session.app.invalidate()

    def _ask(self, left: threading.Event) -> str:
        # Output of other tasks appears above the prompt.
        try:
            with patch_stdout(raw=True):
                return self._session.prompt()
        finally:
            left.set()


def _leave() -> None:
    """Close the prompt that is shown, if any."""
    # Not the session's own application: a dumb terminal has another one.
    app = get_app_or_none()
    loop = None if app is None else app.loop
    if app is not None and loop is not None:
        with suppress(RuntimeError):  # the loop has been closed since
            loop.call_soon_threadsafe(partial(_exit, app))


def _exit(app: Application[str]) -> None:
    if app.is_running and not app.is_done:
        app.exit(result="")
