"""What each action of `entity` works with: the typed words, the node and the output."""

from __future__ import annotations

import json
import shlex
from typing import TYPE_CHECKING, Any

from clusterkit.cli.output.printer import result_line
from clusterkit.frozen import frozen
from clusterkit.node.commands.specs.entity import ENTITY

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.cli.client import Client
    from clusterkit.cli.output.printer import Output


@frozen(kw_only=True)
class Invocation:
    """One `entity` command that is being carried out.

    Attributes:
        values: The arguments and options that were given, by name.
        client: The connection to the node.
        timeout: Seconds for each request to the node.
        output: Prints results and notes.
    """

    values: Mapping[str, Any]
    client: Client
    timeout: float
    output: Output

    @property
    def name(self) -> str:
        """The kind, or `kind/key`."""
        return str(self.values["name"])

    async def ask(self, action: str, /, **values: Any) -> Any:
        """Send one request about `name` to the node, and return its result.

        Raises:
            ClusterError: The node refused, or did not answer.
        """
        request = {"action": action, "name": self.name, **values}
        return await self.client.ask(ENTITY, request, self.timeout)

    def quoted(self, word: str) -> str:
        """Return a word as the user has to type it here: in a shell, or at the prompt."""
        if self.output.at_prompt and "'" in word:
            return json.dumps(word, ensure_ascii=False)
        return shlex.quote(word)

    def report(self, data: Any, text: str) -> None:
        """Print the result: `data` as JSON, or `text` as one line on a terminal."""
        self.output.line(result_line(data) if self.output.as_json else text)
