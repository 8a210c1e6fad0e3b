"""Complete a command with the addresses of members that the user left out.

The node knows them. They are added here and not on the node, so that a node of an
earlier release gets the same request as from its own command line.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.cli.errors import UsageError
from clusterkit.errors import NotInRing
from clusterkit.node.commands.spec import Kind

if TYPE_CHECKING:
    from clusterkit.cli.client import Client
    from clusterkit.node.commands.spec import Command


async def with_addresses(
    command: Command, values: dict[str, Any], client: Client, timeout: float
) -> dict[str, Any] | None:
    """Return the values of a command with the address of each member.

    Args:
        command: The command's row of the table.
        values: The values that the user gave.
        client: The connection to the node.
        timeout: Seconds for the node's answer.

    Returns:
        None if the command would change nothing, since it removes nodes that are not
        members.

    Raises:
        NotInRing: The command needs the address of a node that is not a member.
        UsageError: `update` was given neither an address nor a weight.
    """
    several = any(a.looked_up and a.kind is Kind.TRIPLE for a in command.arguments)
    one = any(a.looked_up and a.name not in values for a in command.arguments)
    if not one and not (several and any(len(n) == 1 for n in values["nodes"])):
        return values
    if command.name == "update" and "weight" not in values:
        raise UsageError(
            "nothing to change: give a host and a port, or a weight with -w"
        )
    members = await client.call("nodes", {}, timeout)
    places = {row["id"]: (row["host"], row["port"]) for row in members}
    if several:
        nodes = [
            [*node, *places.get(node[0], ())] if len(node) == 1 else node
            for node in values["nodes"]
        ]
        whole = [node for node in nodes if len(node) == 3]
        return {**values, "nodes": whole} if whole else None
    place = places.get(values["id"])
    if place is not None:
        return {**values, "host": place[0], "port": place[1]}
    if command.unchanged:
        return None
    raise NotInRing(f"{values['id']} is not a member: give its host and port, too")
