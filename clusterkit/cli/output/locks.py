"""The results of `locks` as text."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.output.paging import page_text
from clusterkit.cli.output.tables import NOTHING, Style, span_cell, table

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_LOCKS: Final = ("NAME", "TYPE", "LEASE", "HOLDERS", "WAITERS")


def lock_list(data: Mapping[str, Any], style: Style) -> str:
    """Return a table of the locks that are in use."""
    rows = [
        [
            lock["name"],
            _lock_type(lock),
            span_cell(
                max((each["remaining"] for each in lock["holders"]), default=None)
            ),
            _nodes(lock["holders"], 0 if lock["waiters"] else lock["more"]),
            _waiters(lock),
        ]
        for lock in data["locks"]
    ]
    silent = ", ".join(data.get("unanswered", ()))
    note = silent and f"more may wait on {silent}, which gave no count"
    return page_text(
        data, table(_LOCKS, rows, style) if rows else "no lock is in use", note
    )


def _waiters(lock: Mapping[str, Any]) -> str:
    named, total = lock["waiters"], lock.get("waiting", 0)  # release 0.3.0 has none
    if not named:
        return str(total or NOTHING)
    return _nodes(named, max(lock["more"], total - len(named)))


def _lock_type(lock: Mapping[str, Any]) -> str:
    if lock["size"] is not None:
        return f"semaphore of {lock['size']}"
    is_shared = any(each["shared"] for each in lock["holders"])
    return "shared lock" if is_shared else str(lock["type"])


def _nodes(claims: Sequence[Mapping[str, Any]], more: int) -> str:
    names = ", ".join(each["node"] for each in claims) or NOTHING
    return f"{names} and {more} more" if more else names
