"""Passes a command from the node's command server to the module of its name."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from clusterkit.inspection.requester import USER, Requester
from clusterkit.inspection.sender import ask
from clusterkit.node.commands.dispatcher import Forbidden
from clusterkit.node.commands.entities import check_no_node
from clusterkit.runtime.addressing import parse_target

if TYPE_CHECKING:
    from clusterkit.actors.server import GenServer

_MAX_USER: Final = 200


async def run(name: str, server: GenServer, values: dict[str, Any]) -> Any:
    """Return the result of the command that the server is handling.

    Raises:
        Forbidden: The client of a program has sent it, and not a tool.
    """
    node, runtime = server.node, server._clusterkit_process.runtime  # noqa: SLF001
    tool = Requester.of(runtime, server.caller)
    if tool.role != "tool":
        raise Forbidden(f"only a tool may use the command `{name}`, not a client")
    if type(user := values.get("user")) is str:
        tool.metadata[USER] = user[:_MAX_USER]
    if name == "show":
        actor, at = parse_target(node.kernel, values["target"])
        timeout = values["timeout"]
        return await ask(runtime, name, actor, requester=tool, node=at, timeout=timeout)
    module = import_module(f"clusterkit.composition.commands.{name}")  # each is large
    if name == "entity":
        if values.get("action") == "end":
            await check_no_node(runtime, str(values.get("name")))
        return await module.run_entity(runtime, node.store, tool, values)
    listing = getattr(module, f"{name.title()}Command")
    return await listing(node, runtime, tool, values).run()
