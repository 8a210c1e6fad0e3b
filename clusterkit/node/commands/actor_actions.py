"""The commands that start, stop, restart, pause and resume actors, and their completion."""

from __future__ import annotations

from heapq import nsmallest
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import BadArguments, ConfigError
from clusterkit.names import split_target
from clusterkit.node.commands.dispatcher import Forbidden, command
from clusterkit.node.commands.other_nodes import ask_members
from clusterkit.node.commands.specs.actors import ON_ACTORS
from clusterkit.node.messaging import runtime_of
from clusterkit.node.overview.actions import candidates
from clusterkit.node.overview.overview import overview_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.actors.handlers import CallHandler
    from clusterkit.actors.server import GenServer
    from clusterkit.node.commands.dispatcher import CommandDispatcher
    from clusterkit.runtime.runtime import Runtime

MAX_OFFERS: Final = 100
"""Actors of one member that Tab offers."""


def action_command(action: str) -> CallHandler[Any, ..., Any]:
    """Return the handler of a command that acts on an actor of any member."""

    async def handler(
        server: CommandDispatcher, target: str, user: str = "", *, force: bool = False
    ) -> dict[str, Any]:
        tool, runtime = server.tool(), runtime_of(server.node)
        if runtime.middleware.role_of(tool) != "tool":
            raise Forbidden(f"only a tool may use the command `{action}`, not a client")
        actor, member = split_target(target, may_be_pool=True)
        if member is None or "/" in actor:  # this node refuses an entity
            member = runtime.name
        elif "@" in member:
            raise ConfigError(
                f"write {actor}@{member.partition('@')[0]}, without an address"
            )
        order = "force_stop" if action == "stop" and force is True else action
        by = f"{user!s:.100} ({tool.name})".lstrip()
        outcome = await overview_of(server.node).act(order, member, actor, by=by)
        return {"action": action, "actor": actor, "node": member} | outcome

    handler.__name__ = ON_ACTORS[action].handler
    return command(handler)


async def offers(
    runtime: Runtime, members: Sequence[str], action: str, typed: str
) -> list[str]:
    """Return the targets that an action would change, for a word that is partly typed."""
    prefix, at, _ = typed.partition("@")
    answers, _ = await ask_members(runtime, members, "candidates", action, prefix)
    own = [] if at else answers.pop(runtime.name, [])
    return own + [f"{n}@{member}" for member, names in answers.items() for n in names]


def answer_candidates(server: GenServer, runtime: Runtime) -> None:
    """Add the handler behind `offers` to the actor `_node`."""

    @server.on_call("candidates")
    async def with_prefix(action: object, prefix: object) -> list[str]:
        if type(action) is not str or type(prefix) is not str:
            raise BadArguments("an action and the beginning of a name are needed")
        names = candidates(runtime, action)
        return nsmallest(MAX_OFFERS, (n for n in names if n.startswith(prefix)))
