"""The node's part of the command `entity`: it passes a tool's requests on to the hosts."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.composition.commands import entity_bulk
from clusterkit.composition.commands.listing import prefix_in
from clusterkit.errors import ConfigError
from clusterkit.inspection.sender import ask
from clusterkit.node.commands.paging import limit_in
from clusterkit.store.search.pages import read_kinds

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.inspection.requester import Requester
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.store.store import Store

_BULK: Final = {
    "export": entity_bulk.read_page,
    "check": entity_bulk.read_page,
    "import": entity_bulk.import_batch,
    "rewrite": entity_bulk.rewrite_batch,
}


async def run_entity(
    runtime: Runtime, store: Store, requester: Requester, values: Mapping[str, Any]
) -> Any:
    """Return the result of one request.

    Args:
        runtime: The node's.
        store: The node's.
        requester: The tool that asks.
        values: `action`, `name` and `timeout`, whose types are checked; and what the
            action takes.

    Raises:
        ConfigError: The action is unknown, or a value is not allowed.
    """
    if values["action"] == "kinds":
        return await _kinds(runtime, store, values["name"])
    if handler := _BULK.get(values["action"]):
        return await handler(entity_bulk.KindAsker(runtime, requester, values), values)
    return await _relay(runtime, requester, values)


async def _relay(runtime: Runtime, who: Requester, values: Mapping[str, Any]) -> Any:
    """Ask a host for the one operation that an action needs."""
    action, name = values["action"], values["name"]
    send = partial(ask, runtime, requester=who, timeout=values["timeout"])
    match action:
        case "list":
            page = {
                "prefix": prefix_in(values),
                "after": values.get("after"),
                "limit": limit_in(values),
            }
            return await send("list_keys", f"{name}/", page, action=action)
        case "find":
            query = {each: values.get(each) for each in ("where", "after")}
            page = {"limit": limit_in(values), **query}
            return await send("find_keys", f"{name}/", page, action=action)
        case "query_words":
            return await send("query_words", f"{name}/", {}, action="list")
        case "show":
            if values.get("is_for_edit"):  # a guard refuses it before the editor opens
                action = "edit"
            given = {"whole": values.get("whole")}
            return await send("show_stored", name, given, action=action)
        case "edit":
            given = {n: values.get(n) for n in ("state", "version", "revision")}
            return await send("edit_stored", name, given, action=action)
        case "delete" | "end":
            return await send(action, name, {}, action=action)
    raise ConfigError(f"this node does not have `entity {action:.100}`")


async def _kinds(runtime: Runtime, store: Store, prefix: str) -> list[str]:
    """Return the kinds that have a host or rows, for completion."""
    kinds = set(runtime.router.placement.kinds)
    if store.is_configured:
        kinds.update(await store.database().read_in_background(read_kinds))
    return sorted(kind for kind in kinds if kind.startswith(prefix))
