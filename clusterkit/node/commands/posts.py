"""The command `posts`. It reads and changes the store of the connected node."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.entities.durable.posts import repairs
from clusterkit.entities.durable.posts.office import send_wake_ups
from clusterkit.entities.durable.posts.post import SET_ASIDE
from clusterkit.errors import ConfigError
from clusterkit.logs import log
from clusterkit.names import check_name, entity_name
from clusterkit.node.commands.posts_row import MAX_POSTS, PAGE
from clusterkit.node.multi_call import gather

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.runtime.runtime import Runtime
    from clusterkit.store.database import Database

logger = logging.getLogger("clusterkit.entities")

_LOGGED: Final = {"retry": "post_retried", "drop": "post_dropped"}
_MAX_ID: Final = (1 << 63) - 1


async def run_posts(
    runtime: Runtime, database: Database, tool: str, values: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the result of the command.

    Args:
        runtime: Wakes the receivers of posts that are retried.
        database: The node's.
        tool: The name of the tool that asks, for the log.
        values: The command's argument and options.

    Raises:
        ConfigError: One of them is not allowed.
        StoreError: The store has failed.
    """
    action = values.get("action") or "list"
    if action not in ("list", *_LOGGED):
        raise ConfigError(f"expected list, retry or drop, not {action!r:.100}")
    which = _selection(action, values)
    limit = _number(values, "limit", 1, MAX_POSTS) or PAGE
    found, _ = await database.request(partial(repairs.select, which, limit + 1), "read")
    posts, after = found[:limit], found[limit - 1]["id"] if found[limit:] else None
    if action == "list":
        return {"action": action, "posts": posts, "after": after}
    retrying, _ = await database.request(partial(repairs.count_retrying, which), "read")
    if which.id is not None and not posts:
        cause = f"no post {which.id} is set aside"
        if retrying:
            cause = f"post {which.id} is still retrying by itself"
        raise ConfigError(
            f"{cause}; only a post that is set aside can be retried or dropped, and "
            "`posts --failed` lists them"
        )
    posts = await _change(database, action, posts, tool)
    if action == "retry":
        await _wake(runtime, posts)
    return {"action": action, "posts": posts, "after": after, "retrying": retrying}


def _selection(action: str, values: Mapping[str, Any]) -> repairs.Selection:
    kind, key = _receivers(values.get("to"))
    number = _number(values, "id", 1, _MAX_ID)
    least_due = SET_ASIDE if action != "list" else int(values.get("failed") is True)
    if action != "list" and not (kind or number or values.get("all") is True):
        raise ConfigError(f"say which posts to {action}: --id, --to or --all")
    after = _number(values, "after", 0, _MAX_ID)
    return repairs.Selection(kind, key, number, after, least_due)


def _receivers(to: object) -> tuple[str | None, str | None]:
    """Return the kind and the key in `--to`."""
    if isinstance(to, str) and "/" in to:
        kind, _, key = to.partition("/")
        entity_name(kind, key)
        return kind, key
    return None if to is None else check_name(to, "kind"), None


def _number(values: Mapping[str, Any], name: str, least: int, most: int) -> int | None:
    value = values.get(name)
    if value is None or (type(value) is int and least <= value <= most):
        return value
    raise ConfigError(f"--{name} must be {least} to {most}, not {value!r:.100}")


async def _change(
    database: Database, action: str, posts: list[dict[str, Any]], tool: str
) -> list[dict[str, Any]]:
    """Change and log posts; return those that were changed."""
    if not posts:
        return []
    work = partial(repairs.change, action, posts)
    changed, was_repeated = await database.request(work, "transaction")
    if was_repeated:  # the attempt whose answer was lost has changed the others
        changed = posts
    for post in changed:
        log(
            logger,
            logging.WARNING,
            _LOGGED[action],
            entity=_receiver(post),
            post=post["id"],
            handler=post["handler"],
            sender=post["sender"],
            client=tool,
        )
    return changed


async def _wake(runtime: Runtime, posts: list[dict[str, Any]]) -> None:
    names: dict[str, list[str]] = {}
    for name in dict.fromkeys(map(_receiver, posts)):
        if (owner := runtime.router.owner(name)) is not None:
            names.setdefault(owner, []).append(name)
    await gather(list(names), lambda owner: send_wake_ups(runtime, owner, names[owner]))


def _receiver(post: Mapping[str, Any]) -> str:
    return f"{post['kind']}/{post['key']}"
