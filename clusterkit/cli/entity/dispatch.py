"""From a parsed `entity` command to the function of its action."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.cli.entity import (
    check,
    edit,
    export,
    import_,
    reading,
    removal,
    rewrite,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.cli.entity.invocation import Invocation

_ACTIONS: Final[dict[str, Callable[[Invocation], Awaitable[None]]]] = {
    "list": reading.list_keys,
    "find": reading.list_keys,
    "show": reading.show,
    "edit": edit.edit,
    "delete": removal.delete,
    "end": removal.end,
    "export": export.export_rows,
    "import": import_.import_rows,
    "check": check.check_rows,
    "rewrite": rewrite.rewrite_rows,
}


async def carry_out_entity(invocation: Invocation) -> None:
    """Carry out the action, and print its result.

    Raises:
        ClusterError: It was refused, or has failed.
    """
    await _ACTIONS[invocation.values["action"]](invocation)
