"""The command `limits`. It reads the store of the connected node."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from clusterkit.errors import ConfigError
from clusterkit.inspection.request import Forbidden
from clusterkit.node.commands.admission import Admission
from clusterkit.node.commands.paging import cursor, cursor_in, limit_in, prefix_in
from clusterkit.runtime.redaction import redact
from clusterkit.store.limits import usage
from clusterkit.store.rows import check_text
from clusterkit.text.passwords import HIDDEN, without_passwords

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.inspection.requester import Requester
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.store.database import Database


async def run_limits(
    runtime: Runtime, database: Database, tool: Requester, values: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the result of the command.

    Raises:
        ConfigError: An option is not allowed, or the named limit is not in use.
        Forbidden: It searches keys that the node does not show.
        StoreError: The store has failed.
    """
    if values.get("action") == "show":
        return await _show(runtime, database, tool, values)
    if values.get("name") is not None:
        raise ConfigError("a list takes no name; use `limits show`, or --prefix")
    count, [last] = limit_in(values), cursor_in(values, 1)
    work = partial(usage.page, prefix_in(values), last, count + 1)
    found = await database.read_in_background(work)
    after = cursor(found[count - 1]["name"]) if found[count:] else None
    return {"action": "list", "limits": found[:count], "after": after}


async def _show(
    runtime: Runtime, database: Database, tool: Requester, values: Mapping[str, Any]
) -> dict[str, Any]:
    if values.get("name") is None:
        raise ConfigError("say which limit to show; `limits` lists them")
    if values.get("after") is not None:
        raise ConfigError("`limits show` has no pages; use --limit or --prefix")
    name = check_text(values["name"], "the name of a limit")
    count, prefix = limit_in(values), prefix_in(values)
    if prefix and not runtime.config.show_values:
        raise Forbidden(f"{runtime.name} searches no keys: show_values is off")
    work = partial(usage.details, name, prefix, count + 1)
    if (found := await database.read_in_background(work)) is None:
        raise ConfigError(
            f"no step uses the limit {name!r} now; `limits` lists those in use"
        )
    keys, holders = found.keys[:count], found.holders[:count]
    steps = [*holders, *(row["first"] for row in keys if row["first"])]
    admission = Admission(runtime, tool, "tasks", "list", values["timeout"] / 2)
    admitted, refused = await admission.sift((s["kind"], s["key"]) for s in steps)

    def is_admitted(step: Mapping[str, Any] | None) -> bool:
        return step is not None and step["key"] in admitted.get(step["kind"], ())

    # The key of a limit is often that of an entity, so a refusal hides it too.
    known = {step["limit_key"] for step in steps if is_admitted(step)}
    for row in (*keys, *steps):
        key = row["limit_key"]
        is_hidden = refused and key not in known
        row["limit_key"] = key and (HIDDEN if is_hidden else redact(runtime, key))
    for step in steps:
        step["step"] = without_passwords(step["step"])
    return {
        "action": "show",
        "limits": [found.limit],
        "keys": [r if is_admitted(r["first"]) else r | {"first": None} for r in keys],
        "holders": [*filter(is_admitted, holders)],
        "more": bool(found.keys[count:] or found.holders[count:]),
        "refused": refused,
    }
