"""Execute typed lines one by one over a persistent connection."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.cli.commands.execution import perform, perform_here
from clusterkit.cli.output.help_pages import page
from clusterkit.cli.output.printer import OK, Output
from clusterkit.cli.parsing.parser import parse_line
from clusterkit.cli.parsing.tokenizer import split
from clusterkit.errors import ClusterError
from clusterkit.node.commands.specs.command import Where

if TYPE_CHECKING:
    from clusterkit.cli.parsing.parser import Request
    from clusterkit.cli.prompt.persistent_connection import PersistentConnection


class Interpreter:
    """Executes typed lines.

    Args:
        kept: The connection to the node.
        as_json: Whether to print JSON even without `--json` in a line.

    Attributes:
        over: Whether `exit` was typed.
    """

    def __init__(self, kept: PersistentConnection, *, as_json: bool) -> None:
        self._kept = kept
        self._as_json = as_json
        self.over = False

    async def run(self, line: str) -> int:
        """Execute a line and print its result; ignore empty lines and comments (`#`).

        Returns:
            The exit status that the line would have as a one-shot command.
        """
        output = Output(as_json=self._as_json, at_prompt=True)
        try:
            words = split(line) if not line.lstrip().startswith("#") else []
            if words:
                request = parse_line(words)
                if request.options.get("json"):
                    output = Output(as_json=True, at_prompt=True)
                await self._perform(request, output)
        except ClusterError as error:
            return output.error(error)
        return OK

    async def _perform(self, request: Request, output: Output) -> None:
        command, options = request.command, request.options
        assert command is not None  # noqa: S101 - the line is not empty
        if request.page:
            output.text(page(command, at_prompt=True, width=output.width))
        elif command.where is Where.HERE:
            perform_here(request, output, at_prompt=True)
            self.over = command.name == "exit"
        elif request.is_live:
            from clusterkit.cli.live.execution import from_prompt

            await from_prompt(request, self._kept, output)
        else:
            timeout = options["timeout"] or self._kept.to.timeout
            await perform(request, command, self._kept.client, timeout, output)
