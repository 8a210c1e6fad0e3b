"""The node's part of `entity export`, `check`, `import` and `rewrite`.

The tool drives them, and each of its requests is for one page or batch. So the node keeps
nothing in between, and the work ends when the tool does.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import (
    CallError,
    CallTimeout,
    ConfigError,
    NodeDown,
    NoSuchActor,
    Stale,
    StoreDown,
    StoreFull,
)
from clusterkit.inspection.operations import EarlierRelease
from clusterkit.inspection.sender import ask
from clusterkit.names import check_name, entity_name
from clusterkit.node.commands.specs.entity import BATCH
from clusterkit.node.multi_call import gather

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from clusterkit.inspection.requester import Requester
    from clusterkit.runtime.runtime import Runtime

_NOT_OF_ONE_KEY: Final = (EarlierRelease, NodeDown, NoSuchActor, StoreDown, StoreFull)
"""Errors that end an action, because further keys would fail alike."""


class KindAsker:
    """Sends the requests of one command about a kind, in the name of its tool."""

    def __init__(
        self, runtime: Runtime, requester: Requester, values: Mapping[str, Any]
    ) -> None:
        self._runtime = runtime
        self.max_message = runtime.config.max_message
        self._kind = check_name(values["name"], "kind")
        self._terms = {n: values[n] for n in ("action", "timeout")}
        self._terms["requester"] = requester

    async def kind(self, operation: str, **arguments: Any) -> Any:
        """Run an operation on the kind as a whole."""
        name = f"{self._kind}/"
        return await ask(self._runtime, operation, name, arguments, **self._terms)

    async def key(self, operation: str, key: str, **arguments: Any) -> Any:
        """Run an operation on the entity with this key."""
        name = entity_name(self._kind, key)
        return await ask(self._runtime, operation, name, arguments, **self._terms)


async def read_page(asker: KindAsker, values: Mapping[str, Any]) -> Any:
    """Return a page for `export` or `check`; see `inspection.export_pages.page`."""
    room = asker.max_message
    if type(values.get("room")) is int:
        room = min(room, values["room"])
    table, after = values.get("table"), values.get("after")
    return await asker.kind("page_with_logs", table=table, after=after, room=room)


async def import_batch(asker: KindAsker, values: Mapping[str, Any]) -> list[list[Any]]:
    """Write `rows`, a map from keys to data; return the outcome and the error of each.

    A key that was written has its warnings in place of an error, one in each line.
    `logs` has the staged logs of these keys. With `parts` it compares or stages entries
    instead; see `inspection.logs.import_`. With neither it only passes middleware for the kind.
    """
    rows = values.get("rows")
    parts, logs = values.get("parts", {}), values.get("logs", {})
    if not (isinstance(rows, dict) and type(parts) is type(logs) is dict):
        raise ConfigError("`rows`, `parts` and `logs` must map keys to their data")
    overwrite = values.get("overwrite") is True
    revision = None if overwrite else 0

    async def ask_with_logs(operation: str, key: str, **given: Any) -> Any:
        heads = logs.get(key)
        return await asker.key(operation, key, logs=heads, overwrite=overwrite, **given)

    if parts:
        return await _for_each(
            [*parts], lambda key: ask_with_logs("take_entries", key, parts=parts[key])
        )
    if not rows:
        await asker.kind("admit")

    async def write(key: str) -> str:
        if key in logs:
            return str(
                await ask_with_logs("write_with_logs", key, data=rows[key], notes=True)
            )
        try:
            written = await asker.key("write", key, data=rows[key], revision=revision)
        except Stale:
            if revision is None:
                raise
            return "exists"
        return "\n".join([written["outcome"], *written.get("notes", ())])

    results = await _for_each([*rows], write)
    return [
        done.split("\n", 1) if "\n" in done else [done, why] for done, why in results
    ]


async def rewrite_batch(asker: KindAsker, values: Mapping[str, Any]) -> Any:
    """Rewrite `keys`, with a result as for `import_batch`; without them, find the next."""
    keys = values.get("keys")
    if values.get("table") == "entries":
        return await asker.kind("rewrite_entries", wanted=values.get("after"))
    if not isinstance(keys, list):
        return await asker.kind("outdated_with_logs", after=values.get("after"))

    async def rewrite(key: str) -> str:
        return "rewritten" if await asker.key("rewrite", key) else "current"

    return await _for_each(keys, rewrite)


async def _for_each(
    keys: list[str], change: Callable[[str], Awaitable[Any]]
) -> list[list[Any]]:
    """Change the keys at once, so that their owners commit them together."""
    if len(keys) > BATCH:
        raise ConfigError(f"a batch has up to {BATCH} keys, not {len(keys):,}")
    answers = await gather(keys, change)
    errors = [answer.error for answer in answers if answer.error is not None]
    late = sum(isinstance(error, CallTimeout) for error in errors)
    for error in errors:
        if isinstance(error, _NOT_OF_ONE_KEY) or late == BATCH:
            raise error
    for error in errors:
        if isinstance(error, CallError):
            error.to = ""  # the tool names the key itself
    return [
        [answer.value, ""] if answer.error is None else ["", str(answer.error)]
        for answer in answers
    ]
