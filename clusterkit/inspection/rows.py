"""The operations `read`, `write` and `rewrite`, on the row of one entity.

They start no entity, so they work on a row that it cannot load. A durable entity that
runs takes the change as a turn. Another entity stops first, and makes its last save.
"""

from __future__ import annotations

import logging
from contextlib import nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any

from clusterkit.errors import BadArguments, ConfigError, Stale
from clusterkit.inspection.exclusion import excluded, renew_feeds, wait_for_entity
from clusterkit.inspection.row_check import checked_row, loaded_row, refuse_new_fields
from clusterkit.wire.state.form import errors_without_values

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.inspection.request import Request


class _Edit:
    """The `RowEdit` of a request: makes the new row, logs its write, and limits the wait."""

    def __init__(
        self,
        request: Request,
        change: Callable[[int, bytes | None], bytes | None],
        event: str,
        level: int,
    ) -> None:
        self.change = change
        self.logged = partial(request.logged, event, level)
        self.wait_for = partial(wait_for_entity, request.name)


async def read(request: Request) -> dict[str, Any]:
    """Return the `node`, the `revision` and the `data` of a row, with its secrets.

    A key without a value has revision 0 and no data.
    """
    request.require_values()
    revision, data = await request.store.load_encoded(request.kind_name, request.key)
    return {"node": request.runtime.name, "revision": revision, "data": data}


async def write(
    request: Request, data: object, revision: object = None, *, strict: object = False
) -> dict[str, Any]:
    """Replace the value of an entity.

    Args:
        request: Names the entity.
        data: The row. That of an older version is migrated.
        revision: The one that it replaces; 0 for a key without a value, None for any.
        strict: Whether to refuse fields that neither the class nor the old row has.

    Returns:
        The `outcome`, which is `created`, `replaced` or `unchanged`, and the `revision`.

    Raises:
        Stale: The row has another revision.
        DecodeError, NewerState: The class cannot load the data.
    """
    if type(data) is not bytes or not (revision is None or type(revision) is int):
        raise BadArguments("a row as bytes, and a revision or none are needed")
    kind = request.hosted_kind()
    row = checked_row(request, data)

    def change(found: int, old: bytes | None) -> bytes | None:
        if old in (data, row):  # so a repeat succeeds
            return None
        if revision is not None and revision != found:
            if revision == 0 and loaded_row(request, old) == row:
                return None
            raise _outdated(request.name, revision, found)
        if strict is True and kind.is_durable:
            refuse_new_fields(request, row, old)
        return row

    level = logging.WARNING if strict is True else logging.INFO  # an import has many
    outcome, new = await _apply(
        request, _Edit(request, change, "entity_written", level)
    )
    return {"outcome": outcome, "revision": new}


async def rewrite(request: Request) -> bool:
    """Save a row as this host's class writes it; return whether that is a change."""
    kind = request.hosted_kind()
    if not kind.is_durable:
        raise ConfigError(
            f"{kind.cls.__name__} is no DurableEntity, so its rows have no version to raise"
        )

    def change(_: int, old: bytes | None) -> bytes | None:
        shows_values = request.runtime.config.show_values
        with nullcontext() if shows_values else errors_without_values():
            row = None if old is None else checked_row(request, old)
        return None if row == old else row

    edit = _Edit(request, change, "entity_rewritten", logging.INFO)
    outcome, _ = await _apply(request, edit)
    return outcome != "unchanged"


async def _apply(request: Request, edit: _Edit) -> tuple[str, int]:
    """Apply an edit to the row; return the outcome and the revision."""
    store, names = request.store, (request.kind_name, request.key)
    async with excluded(request):
        while True:
            revision, old = await store.load_encoded(*names)
            row, activation = edit.change(revision, old), request.activation
            if activation is not None and activation.is_at_rest():
                activation = None
            if row is None and (activation is None or request.hosted_kind().is_durable):
                return "unchanged", revision
            try:
                if activation is None:
                    with edit.logged():
                        new = await store.save_encoded(*names, revision, row)
                    renew_feeds(request)
                elif (done := await activation.edit_row(edit)) is None:
                    continue
                else:
                    revision, new = done
            except Stale:  # `change` judges the row of the other writer
                continue
            if new == revision:
                return "unchanged", revision
            if request.host and (durables := request.host.durables) is not None:
                durables.versions.note_stored(*names, row)
            return "replaced" if revision else "created", new


def _outdated(name: str, expected: int, found: int) -> Stale:
    if not expected:
        return Stale(f"{name} has a value already, of revision {found}")
    now = f"has revision {found} now" if found else "was deleted"
    return Stale(
        f"{name} has changed since revision {expected}: it {now}; look at it again"
    )
