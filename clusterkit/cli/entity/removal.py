"""`entity delete` and `entity end`."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, Final

from clusterkit.cli.entity.progress import counted
from clusterkit.cli.entity.question import agrees, has_terminal
from clusterkit.cli.errors import UsageError
from clusterkit.errors import ClusterError

if TYPE_CHECKING:
    from clusterkit.cli.entity.invocation import Invocation

_PARTS: Final = ("reminders", "tasks", "posts", "answers", "entries")


class Declined(ClusterError):
    """The user has answered no."""

    code: ClassVar[str] = "declined"


async def delete(invocation: Invocation) -> None:
    """Delete all that is stored for an entity, if the user agrees."""
    name = invocation.name
    if not invocation.values.get("yes"):
        if not has_terminal():
            raise UsageError(
                f"there is no terminal to ask whether to delete {name}; add --yes"
            )
        if not await agrees(
            f"Delete {name}, with its logs, reminders, tasks and posts?"
        ):
            raise Declined(f"{name} is not deleted")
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
        text = f"{name} is ended{where} on {result['node']}; its next message starts it again"
    invocation.report({"entity": name, **result}, text)
