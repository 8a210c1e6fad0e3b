"""`entity delete` and `entity end`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.cli.entity.progress import counted
from clusterkit.cli.entity.question import has_terminal
from clusterkit.cli.errors import UsageError

if TYPE_CHECKING:
    from clusterkit.cli.entity.invocation import Invocation

_PARTS: Final = ("reminders", "tasks", "posts", "answers", "entries", "outcomes")


async def delete(invocation: Invocation) -> None:
    """Delete all that is stored for an entity. At a terminal the user has agreed."""
    name = invocation.name
    if not (invocation.values.get("yes") or has_terminal()):
        raise UsageError(
            f"there is no terminal to ask whether to delete {name}; add --yes"
        )
    result = await invocation.ask("delete")
    parts = ", ".join(
        counted(result[part], part) for part in _PARTS if result.get(part)
    )
    if result["existed"]:
        text = f"{name} is deleted" + (parts and f", with {parts}")
    elif parts:
        text = f"no state is stored for {name}; deleted {parts}"
    else:
        text = (
            f"nothing to delete: nothing is stored for {name}; check the key with "
            f"`entity list {name.partition('/')[0]}`"
        )
    invocation.report({"entity": name, **result}, text)


async def end(invocation: Invocation) -> None:
    """End a running entity, even in a handler that hangs."""
    name, result = invocation.name, await invocation.ask("end")
    text = f"{name} does not run"
    if result["ended"]:
        where = f" in {result['handler']}" if result["handler"] else ""
        then = "its next message starts it again, and any durable tasks go on by themselves"
        if result.get("restarts"):
            then = "it starts again by itself"
        text = f"{name} is ended{where} on {result['node']}; {then}"
    invocation.report({"entity": name, **result}, text)
