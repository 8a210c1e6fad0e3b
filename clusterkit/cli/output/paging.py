"""The words that the lists of the store share: next page, refused kinds, changes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Mapping
DONE: Final = {"retry": "tried again", "drop": "dropped", "cancel": "cancelled"}


def refusals(data: Mapping[str, Any]) -> str:
    """Return what a list has left out; "" for nothing."""
    return "\n".join(f"{r['kind']}: left out: {r['error']}" for r in data["refused"])


def page_text(data: Mapping[str, Any], *parts: str) -> str:
    """Join the parts of a list, and say how to get its next page."""
    more = data["after"] and f"there are more; add --after {data['after']}"
    return "\n\n".join(filter(None, [*parts, more]))
