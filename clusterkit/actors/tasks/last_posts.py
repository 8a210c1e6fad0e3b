"""The keys of the calling code's last posts, for a host that does not compare arguments.

If `result` has no key, a host of the previous release returns the latest run. That run may be
another caller's. A later host may do the same while it has outcomes of that release. The caller
then compares the answer with the outcome of its own post. No other answer depends on these keys.

A thread may serve many requests in one context. So a `BlockingRef` passes a `sender`, and sees only
its own posts.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final

MOST_ENTITIES: Final = 100
"""For how many entities one context remembers posts. Each post copies the map, because tasks
inherit it."""

_Post = tuple[object, list[str]]
_posts: Final[ContextVar[dict[str, dict[str, _Post]]]] = ContextVar("last posts")


def note_post(entity: str, task: str, sender: object = None) -> list[str]:
    """Return the list that is to get the key of a new post.

    Call this before the post is awaited, since `gather` awaits it in another context.
    """
    posts, keys = {**_posts.get({})}, list[str]()
    posts[entity] = posts.pop(entity, {}) | {task: (sender, keys)}
    if len(posts) > MOST_ENTITIES:
        del posts[next(iter(posts))]
    _posts.set(posts)
    return keys


def last_post(entity: str, task: str, sender: object = None) -> list[str]:
    """Return the list with the key of the last post. Clear it once its outcome is known."""
    poster, keys = _posts.get({}).get(entity, {}).get(task, (sender, []))
    return keys if poster is sender else []
