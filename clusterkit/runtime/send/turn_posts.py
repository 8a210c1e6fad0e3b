"""A post from a turn: it is not sent, but joins the commit of that turn."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.errors import BadArguments, ConfigError
from clusterkit.wire.messages import CAST

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from clusterkit.actors.durable_terms import Terms
    from clusterkit.actors.handlers import Marked
    from clusterkit.runtime.runtime import Runtime


def join_turn(
    runtime: Runtime,
    turn: Any,
    actor: str,
    handler: Marked,
    args: Sequence[Any],
    kwargs: Mapping[str, Any],
    terms: Terms,
) -> None:
    """Show a post to middleware, as a cast to this node, and add it to a turn.

    Raises:
        ConfigError: The post has a key, or its receiver has another store.
        TypeError: The arguments do not fit the handler.
    """
    runtime.thread.require()
    turn.require_open("post")
    if terms.key is not None:
        raise ConfigError(
            "a post in a turn takes effect once with that turn, and has no key; leave "
            "out idempotent(…)"
        )
    _check_arguments(handler, args, kwargs)
    _require_same_store(runtime, actor)
    outbound, event = runtime.outbound, handler.event
    envelope = outbound.envelope(CAST, runtime.name, actor, event, args, kwargs)
    envelope.is_post = True
    try:
        for observe in outbound.observers:
            observe(envelope)
        metadata = envelope.metadata or {}
        runtime.durable.post_in_turn(turn, actor, event, args, kwargs, metadata)
    except BaseException as error:
        envelope.end(error)
        raise
    envelope.end(None)


def _check_arguments(
    marked: Marked, args: Sequence[Any], kwargs: Mapping[str, Any]
) -> None:
    """Raise no `BadArguments`, which would blame the caller of the sending handler."""
    try:
        marked.handler.check(args, kwargs)
    except BadArguments as error:
        name = f"{marked.owner}.{marked.event}"
        raise TypeError(f"the post does not fit {name}: {error}") from None


def _require_same_store(runtime: Runtime, actor: str) -> None:
    kind = actor.partition("/")[0]
    if others := runtime.durable.with_other_store(kind):
        raise ConfigError(
            f"a post to {actor} would never arrive: {others[0]} hosts {kind!r} with "
            f"another store than {runtime.name}; give both the same store, or use call"
        )
