"""The interactive prompt: read a line, execute it, print the result.

Ctrl-C discards the typed line or cancels the running command; Ctrl-D and `exit` leave
the prompt. While the connection is lost, commands fail at once, and the prompt shows
`(disconnected)`.
"""

from __future__ import annotations

import signal
from dataclasses import replace
from typing import TYPE_CHECKING, Final, Protocol

import trio

from clusterkit.cli.output.printer import OK
from clusterkit.cli.parsing.tokenizer import commands_of
from clusterkit.cli.prompt.history import open_history, state_folder
from clusterkit.cli.prompt.interpreter import Interpreter
from clusterkit.cli.prompt.known_names import KnownNames
from clusterkit.cli.prompt.persistent_connection import PersistentConnection
from clusterkit.runtime.crash_barrier import collapsed_groups

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from pathlib import Path

    from clusterkit.cli.client import Destination
    from clusterkit.cli.output.printer import Output
    from clusterkit.cli.prompt.completion import NameSnapshot

STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGHUP)
"""The signals that end the prompt. Their default action would leave the terminal as the
prompt has set it."""


class Asking(Protocol):
    """Reads lines from the user; `prompt.Prompt` does so on a terminal."""

    async def ask(self) -> str | None:
        """Return the next line; None at the end."""
        ...

    def redraw(self) -> None:
        """Draw the prompt's text again."""
        ...


class Repl:
    """The state behind a prompt.

    Args:
        to: The node, and how to connect to it.
    """

    def __init__(self, to: Destination, output: Output) -> None:
        self._kept = PersistentConnection(to, output.note, self._changed, any_node=True)
        self._names = KnownNames(self._kept)
        self._runner = Interpreter(self._kept, as_json=output.as_json)
        self._running: trio.CancelScope | None = None
        self._prompt: Asking | None = None
        self._status = OK

    @property
    def known(self) -> NameSnapshot:
        """The names that Tab completes."""
        return replace(self._names.snapshot, stored=self._names.stored)

    @property
    def text(self) -> str:
        """The text of the prompt."""
        state = "" if self._kept.connected else " (disconnected)"
        return f"{self._kept.name}{state}> "

    async def run(self, make_prompt: Callable[[Repl], Asking]) -> int:
        """Read and execute lines until the end.

        Args:
            make_prompt: Creates the prompt; called once the node is connected.

        Returns:
            The exit status.

        Raises:
            ClusterError: The first attempt to connect to the node failed.
        """
        with collapsed_groups():
            async with trio.open_nursery() as nursery:
                await nursery.start(self._kept.run)
                self._prompt = make_prompt(self)
                nursery.start_soon(self._names.run)
                with trio.open_signal_receiver(signal.SIGINT, *STOP_SIGNALS) as came:
                    nursery.start_soon(self._handle_signals, came, nursery.cancel_scope)
                    await self._read_lines(self._prompt)
                nursery.cancel_scope.cancel()
        return self._status

    async def _read_lines(self, prompt: Asking) -> None:
        while not self._runner.over:
            text = await prompt.ask()
            if text is None:
                return
            with trio.CancelScope() as self._running:
                await self._run_all(text)
            self._running = None
            self._names.refresh()

    async def _run_all(self, text: str) -> None:
        """Execute each line; a pasted text may have several."""
        for line in commands_of(text):
            await self._runner.run(line)
            if self._runner.over:
                return

    async def _handle_signals(
        self, came: AsyncIterator[int], everything: trio.CancelScope
    ) -> None:
        """Handle signals; at the prompt Ctrl-C is a key, not a signal."""
        async for number in came:
            if number in STOP_SIGNALS:
                self._status = 128 + number  # as shells report it
                everything.cancel()
            elif self._running is not None:
                self._running.cancel()

    def _changed(self) -> None:
        if self._prompt is not None:
            self._prompt.redraw()


async def interact(to: Destination, output: Output, folder: Path | None = None) -> int:
    """Run a prompt on this terminal; return the exit status.

    It keeps its history in `folder`, by default in the user's folder for state.
    """

    def make_prompt(repl: Repl) -> Asking:
        from clusterkit.cli.prompt.line_editor import Prompt

        file = to.follower.file if to.follower else None
        history = open_history(folder or state_folder(), to.cookies, file)
        return Prompt(lambda: repl.text, lambda: repl.known, history)

    return await Repl(to, output).run(make_prompt)
