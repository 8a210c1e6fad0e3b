"""`Page` and `Found`, the results of `find` and `keys`."""

from __future__ import annotations

from typing import Generic, TypeVar

from clusterkit.frozen import frozen

T = TypeVar("T")


@frozen
class Found(Generic[T]):
    """A durable entity that `find` has found.

    Attributes:
        key: Its key.
        state: A copy of its last committed state. A change of the copy is not saved.
    """

    key: str
    state: T


@frozen
class Page(Generic[T]):
    """A part of the result of `find` or `keys`.

    Attributes:
        items: At most `limit` items. A page may have fewer, even if more pages follow.
        next: The cursor to pass as `after` for the next page; None on the last page. It
            is safe in a URL, works in every process, and does not expire. It is not
            encrypted: it holds the key and the indexed values of the last item.
    """

    items: list[T]
    next: str | None
