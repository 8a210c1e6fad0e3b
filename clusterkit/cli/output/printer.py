"""Output: data on stdout; errors and notes on stderr.

On a terminal data is a table or a picture, elsewhere one line of JSON for each result.
The JSON is a stable interface; the text for people may change.

All text is escaped here and in `render`, so commands pass it as it is.
"""

from __future__ import annotations

import json
import os
import sys
from shutil import get_terminal_size
from typing import TYPE_CHECKING, Any, Final, TextIO

from clusterkit.cli.errors import HintedError, Incomplete
from clusterkit.cli.output.render import CommandResult, render, render_event
from clusterkit.cli.output.tables import Style
from clusterkit.cli.parsing.parser import PROGRAM
from clusterkit.errors import ClusterError, ConfigError, Rejected
from clusterkit.frozen import frozen
from clusterkit.node.commands.specs.command import View
from clusterkit.text.escapes import continued, escaped
from clusterkit.text.passwords import without_passwords

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.cli.parsing.parser import Request
    from clusterkit.node.commands.specs.command import Command

OK: Final = 0
REFUSED: Final = 1


class OutputLost(Exception):
    """Data cannot be written to stdout: the disk is full, or stdout is closed.

    It is not a `ClusterError`, because those are reported on stdout, too.
    """


@frozen
class Failure:
    """An error in the form that the command line reports.

    Attributes:
        message: The text for people, perhaps with several lines.
        code: The stable code for programs.
        status: The exit status.
    """

    message: str
    code: str
    status: int

    @classmethod
    def of(cls, error: ClusterError) -> Failure:
        """Return how `error` is reported.

        An error from the command server has its own text and exit status.
        """
        match error:
            case Rejected(args=(str(text), int(status))):
                return cls(without_passwords(text), error.code, status)
        return cls(without_passwords(str(error)), error.code, error.exit_status)

    def line(self, **members: Any) -> str:
        """Return the error as a line of JSON, perhaps with further members."""
        error = {"message": self.message, "_error": True, "code": self.code}
        return json.dumps({"ok": False, "error": error, **members})


def result_line(data: Any) -> str:
    """Return a result as a line of JSON; None becomes null."""
    return json.dumps({"ok": True, "data": data})


class Output:
    """Prints results, errors and notes.

    Args:
        as_json: Whether to print JSON even on a terminal.
        at_prompt: Whether commands come line by line; errors do not name the program then.
        environ: The environment; `NO_COLOR` and `TERM` are used.

    Raises:
        OutputLost: Stdout is closed.
    """

    def __init__(
        self,
        *,
        as_json: bool = False,
        at_prompt: bool = False,
        environ: Mapping[str, str] = os.environ,
    ) -> None:
        if sys.stdout is None:
            raise OutputLost("it is closed")
        terminal = sys.stdout.isatty()
        self.as_json = as_json or not terminal
        self.at_prompt = at_prompt
        self._prefix = "" if at_prompt else f"{PROGRAM}: "
        colours = terminal and not environ.get("NO_COLOR")
        self._style = Style(
            colours=colours and environ.get("TERM") != "dumb",
            width=get_terminal_size().columns if terminal else 0,
        )
        for stream in (sys.stdout, sys.stderr):
            _never_fail(stream)

    @property
    def width(self) -> int:
        """Columns of the terminal; 0 if stdout is not a terminal."""
        return self._style.width

    def result(
        self, request: Request, data: Any, beside: Mapping[str, Any] | None = None
    ) -> None:
        """Print the result of a command.

        Args:
            request: The parsed command line.
            data: The result.
            beside: Results of other queries that the table or picture needs, by name.
        """
        command = request.command
        if self.as_json or command is None:
            self.text(result_line(data if command is None else _plain(command, data)))
            return
        if command.unchanged and data is False:
            self.line(command.unchanged.format_map(request.values))
            return
        result = CommandResult(
            data=data, beside=beside or {}, options=request.view, style=self._style
        )
        self._write(render(command.view, result))

    def event(self, data: dict[str, Any]) -> None:
        """Print one event of `watch`."""
        self._write(
            json.dumps(data) if self.as_json else render_event(data, self._style)
        )

    def error(self, error: ClusterError) -> int:
        """Print an error; return its exit status."""
        failure = Failure.of(error)
        if self.as_json:
            result = {"data": error.data} if isinstance(error, Incomplete) else {}
            self.text(failure.line(**result))
        is_list = isinstance(error, ConfigError)  # it has a line for each mistake
        for message in failure.message.split("\n") if is_list else [failure.message]:
            self.note(f"{self._prefix}{message}")
        if isinstance(error, HintedError) and error.hint:
            tell(without_passwords(error.hint))
        return failure.status

    def line(self, text: str) -> None:
        """Print data as one line, whatever it contains; otherwise like `text`."""
        self._write(escaped(text))

    def text(self, text: str) -> None:
        """Print data with its line ends and tabs, and flush it; nothing if it is empty.

        Raises:
            OutputLost: The text cannot be written.
            BrokenPipeError: The process that read stdout has gone.
        """
        self._write(escaped(text, keep="\n\t"))

    def _write(self, text: str) -> None:
        if not text:
            return
        try:
            sys.stdout.write(f"{text}\n")
            sys.stdout.flush()
        except BrokenPipeError:
            raise
        except OSError as error:
            raise OutputLost(error.strerror or str(error)) from error

    def note(self, text: str) -> None:
        """Print a message for the user on stderr."""
        tell(continued(text))


def _plain(command: Command, data: Any) -> Any:
    """Return a result as its JSON shows it, without the fields for people."""
    if command.view is View.DONE:
        return None
    hidden = command.for_people
    if not hidden:
        return data
    return [{k: v for k, v in row.items() if k not in hidden} for row in data]


def tell(text: str) -> None:
    """Print lines on stderr, if possible."""
    try:
        print(escaped(text, keep="\n"), file=sys.stderr, flush=True)
    except OSError:
        # There is no place left for the message; the exit status still reports it.
        discard(sys.stderr)


def discard(stream: TextIO) -> None:
    """Redirect a stream to the null device, with what is still in its buffer.

    Otherwise Python would flush the stream when it exits, and print an error.
    """
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, stream.fileno())
    os.close(nowhere)


def _never_fail(stream: TextIO) -> None:
    """Print `?` for characters that the terminal's encoding does not have."""
    reconfigure = getattr(stream, "reconfigure", None)
    if reconfigure is not None:
        reconfigure(errors="replace")
