"""`ReadAhead`: lets an inbox begin a page behind the posts that it has delivered.

Beside an open transaction PostgreSQL keeps deleted posts, and a read from the start passes
them all. A plain cursor would skip a post that commits late with a low id, and deliver the
next post of its sender first. So a read from the start also lists the ids that follow, and
the next pages deliver only those. Together they are like one large page of one moment.

Each list is longer than the one before, so reads from the start become rare.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from clusterkit.durable.posts.reads import PostPage, PostPageRequest

GROWTH: Final = 8
"""Ids that a list may have for each post that the inbox has read in full pages."""

MAX_IDS: Final = 50_000


class ReadAhead:
    """The ids of the posts that one inbox delivers next."""

    def __init__(self) -> None:
        self._ids: deque[int] = deque()
        self._count = 0

    def request(self, kind: str, key: str) -> PostPageRequest:
        """Return what to read next."""
        if self._ids:
            return PostPageRequest(kind, key, first=self._ids[0])
        return PostPageRequest(kind, key, ahead=min(GROWTH * self._count, MAX_IDS))

    def accept(self, page: PostPage) -> PostPage:
        """Return a page up to its first post that is not the next in the list."""
        ids, posts = self._ids, page.posts
        ids.extend(page.ahead)
        self._count = self._count + len(posts) if page.is_full else 0
        if not ids:
            return page
        listed = 0
        while ids and listed < len(posts) and posts[listed].id == ids[0]:
            ids.popleft()
            listed += 1
        if ids and (listed < len(posts) or not posts):
            self.reset()
        # Only a read from the start shows that no post is left.
        return page._replace(posts=posts[:listed], is_full=True)

    def reset(self) -> None:
        """Read from the start again, since a post stays behind or has come between."""
        self._ids.clear()
        self._count = 0
