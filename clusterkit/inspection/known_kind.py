"""`require_known_kind`: tells a misspelt kind from one that has nothing to show."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.errors import NoSuchActor
from clusterkit.store.search.pages import read_keys

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.runtime.runtime import Runtime
    from clusterkit.store.database import Database
    from clusterkit.store.engine import Transaction


async def require_known_kind(
    runtime: Runtime,
    database: Database,
    kind: str | None,
    first_row: Callable[[Transaction], object] = lambda _: None,
) -> None:
    """Check the kind of a command that has found nothing.

    Args:
        runtime: Knows the hosts.
        database: The node's.
        kind: The kind; None if the command names none.
        first_row: Reads one of the kind's posts, tasks or reminders, if there is any.

    Raises:
        NoSuchActor: The kind has no host, no stored key and no such row.
    """
    placement = runtime.router.placement
    if kind is None or kind in placement.kinds:
        return
    if not await database.read_in_background(
        lambda t: bool(read_keys(kind, t, limit=1).rows or first_row(t))
    ):
        raise NoSuchActor(placement.no_host(kind))
