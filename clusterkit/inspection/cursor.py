"""The cursors of `find` and `keys`: the position after a page, as text.

A checksum ties a cursor to its query. It catches mistakes, and is no signature. A forged
position is harmless, because a host reads only within the range of the query.
"""

from __future__ import annotations

from base64 import urlsafe_b64decode, urlsafe_b64encode
from contextlib import suppress
from hashlib import blake2b
from typing import Final

from clusterkit.errors import BadCursor

CHECK_BYTES: Final = 6

MAX_CURSOR: Final = 4096
"""The most characters of a cursor. The longest position in an index takes about 3,500."""


def cursor_of(query: bytes, position: bytes) -> str:
    """Return the cursor for a position in the result of a query."""
    check = blake2b(b"%d:%b%b" % (len(query), query, position), digest_size=CHECK_BYTES)
    return urlsafe_b64encode(check.digest() + position).decode().rstrip("=")


def position_in(query: bytes, cursor: object) -> bytes | None:
    """Return the position in a cursor; None for the first page.

    Empty text means the first page, too: a form sends it for a field without a value.

    Raises:
        BadCursor: `cursor_of` has not returned it for this query.
    """
    if cursor is None or cursor == "":
        return None
    if isinstance(cursor, str) and len(cursor) <= MAX_CURSOR:
        with suppress(ValueError):
            position = urlsafe_b64decode(f"{cursor}==")[CHECK_BYTES:]
            if cursor_of(query, position) == cursor:
                return position
    raise bad_cursor(cursor)


def bad_cursor(cursor: object) -> BadCursor:
    """Return the error for a cursor that does not fit its query."""
    return BadCursor(
        f"{cursor!r:.60} is no cursor of this query; pass the `next` of the page before "
        "as `after`, and leave the rest of the query as it was"
    )
