"""`ReadAhead`: lets an inbox start its next read after the posts that it has delivered.

While any old transaction is open, PostgreSQL keeps deleted posts, and a read from the start
has to skip over all of them. But a simple cursor would be wrong: it would miss a post that
commits late with a low id, and deliver the next post of that sender first.

So a read from the start also lists the ids of the posts that follow, and the next pages
deliver only the listed posts. Together, those pages act like one large page that was read
at one moment. Each list is longer than the one before, up to `MAX_IDS`, so reads from the
start become rare.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from clusterkit.durable.posts.reads import PostPage, PostPageRequest

GROWTH: Final = 8
"""The next list may have this many ids for each post that the inbox has read in full pages."""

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
        """Return a page, cut off at the first post that is not the next one in the list."""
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
        # Mark the page as full, so that the inbox reads again. Only a read from the start
        # can show that no post is left.
        return page._replace(posts=posts[:listed], is_full=True)

    def reset(self) -> None:
        """Read from the start again, since a post was left undelivered or is not in the list."""
        self._ids.clear()
        self._count = 0
