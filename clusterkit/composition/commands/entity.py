"""The node's part of the command `entity`: one function for each request of a tool."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.composition.commands import entity_bulk
from clusterkit.composition.commands.listing import prefix_in
from clusterkit.errors import ConfigError
from clusterkit.inspection.sender import ask
from clusterkit.node.commands.paging import limit_in
from clusterkit.store.pages import read_kinds

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from clusterkit.inspection.requester import Requester
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.store.store import Store

    Handler = Callable[[Runtime, Requester, Mapping[str, Any]], Awaitable[Any]]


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
    handler = _HANDLERS.get(values["action"])
    if handler is None:
        raise ConfigError(f"this node does not have `entity {values['action']:.100}`")
    return await handler(runtime, requester, values)


async def _kinds(runtime: Runtime, store: Store, prefix: str) -> list[str]:
    """Return the kinds that have a host or rows, for completion."""
    kinds = set(runtime.router.placement.kinds)
    if store.is_configured:
        kinds.update(await store.database().read_in_background(read_kinds))
    return sorted(kind for kind in kinds if kind.startswith(prefix))


async def _list(runtime: Runtime, who: Requester, values: Mapping[str, Any]) -> Any:
    page = {
        "prefix": prefix_in(values),
        "after": values.get("after"),
        "limit": limit_in(values),
    }
    values = {**values, "name": f"{values['name']}/"}
    return await _relay(runtime, who, values, "list_keys", **page)


async def _find(runtime: Runtime, who: Requester, values: Mapping[str, Any]) -> Any:
    page = {name: values.get(name) for name in ("where", "after")}
    values = {**values, "name": f"{values['name']}/"}
    return await _relay(
        runtime, who, values, "find_keys", limit=limit_in(values), **page
    )


async def _words(runtime: Runtime, who: Requester, values: Mapping[str, Any]) -> Any:
    values = {**values, "name": f"{values['name']}/", "action": "list"}
    return await _relay(runtime, who, values, "query_words")


async def _show(runtime: Runtime, who: Requester, values: Mapping[str, Any]) -> Any:
    if values.get("is_for_edit"):  # a guard refuses it before the editor opens
        values = {**values, "action": "edit"}
    return await _relay(runtime, who, values, "show_stored", whole=values.get("whole"))


async def _edit(runtime: Runtime, who: Requester, values: Mapping[str, Any]) -> Any:
    given = {name: values.get(name) for name in ("state", "version", "revision")}
    return await _relay(runtime, who, values, "edit_stored", **given)


async def _as_it_is(runtime: Runtime, who: Requester, values: Mapping[str, Any]) -> Any:
    return await _relay(runtime, who, values, values["action"])


async def _relay(
    runtime: Runtime,
    who: Requester,
    values: Mapping[str, Any],
    operation: str,
    **arguments: Any,
) -> Any:
    name, action, timeout = values["name"], values["action"], values["timeout"]
    return await ask(
        runtime,
        operation,
        name,
        arguments,
        requester=who,
        action=action,
        timeout=timeout,
    )


_HANDLERS: Final[dict[str, Handler]] = {
    "list": _list,
    "find": _find,
    "query_words": _words,
    "show": _show,
    "edit": _edit,
    "delete": _as_it_is,
    "end": _as_it_is,
    "export": entity_bulk.read_page,
    "check": entity_bulk.read_page,
    "import": entity_bulk.import_batch,
    "rewrite": entity_bulk.rewrite_batch,
}
