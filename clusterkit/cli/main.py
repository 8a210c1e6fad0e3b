"""`cluster-cli`: the entry point, from the command line to the exit status.

Every expected error ends here as one line and an exit status. Only an unexpected one
shows a traceback.
"""

from __future__ import annotations

import os
import sys
from itertools import takewhile
from typing import TYPE_CHECKING, Final

import trio

import clusterkit
from clusterkit.cli.commands.execution import perform_here, perform_once
from clusterkit.cli.destination import destination
from clusterkit.cli.output.help_pages import overview, page
from clusterkit.cli.output.printer import (
    OK,
    REFUSED,
    Output,
    OutputLost,
    discard,
    result_line,
    tell,
)
from clusterkit.cli.parsing.parser import PROGRAM, parse
from clusterkit.cli.startup import INTERRUPTED, loaded
from clusterkit.errors import ClusterError
from clusterkit.node import early_signals
from clusterkit.node.commands.specs.command import Where
from clusterkit.text.tracebacks import escaped_traceback
from clusterkit.wire.messages import PROTOCOL

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.cli.parsing.parser import Request

VERSION: Final = f"{PROGRAM} {clusterkit.__version__} (protocol {PROTOCOL})"


def main(words: Sequence[str] | None = None) -> int:
    """Run `cluster-cli`.

    Args:
        words: The arguments after the program's name; by default those of the process.

    Returns:
        The exit status.
    """
    try:
        loaded()
        occupy_standard_streams()
        return _run(sys.argv[1:] if words is None else words)
    except KeyboardInterrupt:
        return INTERRUPTED
    except BrokenPipeError:
        discard(sys.stdout)  # the reader has gone, as in `| head -1`: exit silently
        return REFUSED
    except OutputLost as error:
        tell(f"{PROGRAM}: cannot write to stdout: {error}")
        if sys.stdout is not None:
            discard(sys.stdout)
        return REFUSED


def occupy_standard_streams() -> None:
    """Open the null device for each standard stream that is closed.

    Otherwise the next file or socket would get the number of the closed stream, and the
    program would read or write it in place of the stream.
    """
    for number in range(3):
        try:
            os.fstat(number)
        except OSError:
            os.open(os.devnull, os.O_RDWR)  # gets the lowest free number: this one
    if sys.stderr is None:
        sys.stderr = open(os.devnull, "w")  # noqa: SIM115, PTH123 - never closed


def _run(words: Sequence[str]) -> int:
    if len(words) == 2 and words[0] == "--complete":  # only completion files type that
        from clusterkit.cli.commands.shell_names import complete

        early_signals.release()
        complete(words[1])
        return OK
    options = takewhile(lambda word: word != "--", words)
    output = Output(as_json="--json" in options)
    try:
        return _execute(parse(words), output)
    except ClusterError as error:
        return output.error(error)
    except (BrokenPipeError, OutputLost):
        raise
    except Exception as error:  # noqa: BLE001 - the last line of defence
        tell(escaped_traceback(error))
        return output.error(ClusterError(f"{type(error).__name__}: {error}"))


def _execute(request: Request, output: Output) -> int:
    command = request.command
    if command is None or command.name != "run":
        early_signals.release()
    if request.page == "version":
        output.text(VERSION)
    elif request.page == "help":
        width = output.width
        output.text(
            overview(width=width) if command is None else page(command, width=width)
        )
    elif command is None:
        return _read_commands(request, output)
    elif command.where is Where.NODE:
        to = destination(request.options, output.note)
        if request.is_live:
            from clusterkit.cli.live.execution import from_shell

            return trio.run(from_shell, request, to, output)
        return trio.run(perform_once, request, to, output)
    elif command.where.at_prompt:
        perform_here(request, output)
    else:
        return _execute_local(command.name, request, output)
    return OK


def _execute_local(name: str, request: Request, output: Output) -> int:
    if name == "run":
        from clusterkit.cli.run.dispatch import carry_out_run

        return carry_out_run(request.values, output)
    if name == "demo":
        from clusterkit.cli.demo.tour import run_demo
        from clusterkit.cli.demo.ui import run_dashboard_demo

        demo = run_dashboard_demo if request.values.get("ui") else run_demo
        return trio.run(demo, output)
    if name == "config":
        from clusterkit.cli.commands.config import carry_out_config

        return carry_out_config(request, output)
    if name == "completion":
        from clusterkit.cli.commands.shell_completion import script

        text = script(request.values["shell"])
        output.text(result_line(text) if request.options.get("json") else text)
        return OK
    if name == "store":
        from clusterkit.cli.commands.store import carry_out_store

        return carry_out_store(request, output)
    from clusterkit.cli.commands.cookie import carry_out_cookie

    return carry_out_cookie(request, output)


def _read_commands(request: Request, output: Output) -> int:
    """Run a prompt on a terminal, or else the commands on standard input."""
    to = destination(request.options, output.note)
    if sys.stdin is not None and sys.stdin.isatty() and sys.stdout.isatty():
        from clusterkit.cli.prompt.repl import interact

        return trio.run(interact, to, output)
    from clusterkit.cli.prompt.pipe import run_lines

    return trio.run(run_lines, to, output)
