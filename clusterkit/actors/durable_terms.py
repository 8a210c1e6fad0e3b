"""What a reference says about a message for a durable entity, and what it refuses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from clusterkit.actors.handler_errors import WrongMark, not_a_handler
from clusterkit.actors.handlers import CallHandler, CastHandler, Marked
from clusterkit.errors import ConfigError
from clusterkit.names import OWNER, check_timeout
from clusterkit.wire.turn import why_no_key

if TYPE_CHECKING:
    from collections.abc import Callable


class Terms(NamedTuple):
    """Stands in place of the timeout of a call, if its entity is known to be durable.

    Attributes:
        timeout: Seconds for all tries; None for `Config.durable_timeout`.
        key: The idempotency key.
        is_post: Whether the message is a post.
        is_probe: Whether the call only waits for a host, and then raises `HostFound`.
    """

    timeout: float | None = None
    key: str | None = None
    is_post: bool = False
    is_probe: bool = False


class HostFound(Exception):
    """Ends a probe, which has sent nothing: the sender knows a host of the entity."""


class Keyed:
    """A reference and an idempotency key.

    Attributes:
        key: The key.
    """

    __slots__ = ("_ref", "key")

    def __init__(self, ref: Any, key: str) -> None:
        self._ref = ref
        self.key = key

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._ref.name}>"  # a key may be a secret


def checked_timeout(timeout: object) -> float | Terms:
    """Return a `Duration` as seconds, also within `Terms`; see `check_timeout`."""
    if not isinstance(timeout, Terms):
        return check_timeout(timeout)
    if timeout.timeout is None:
        return timeout
    return Terms(check_timeout(timeout.timeout), *timeout[1:])


def checked_key(key: object, name: str, node: str | None) -> str:
    """Return an idempotency key for the actor `name` at `node`.

    Raises:
        ConfigError: It is not valid.
        TypeError: The actor is not an entity.
    """
    _require_entity("idempotent", name, node)
    if (why := why_no_key(key)) is not None:
        raise ConfigError(f"an idempotency key {why}")
    return str.__str__(key)  # the text of a subclass


def keyed_event(handler: object) -> str:
    """Return the event of a handler that may be called with an idempotency key.

    Raises:
        TypeError: It is not a `@call` of a durable entity.
    """
    if isinstance(handler, CastHandler) and handler.may_be_durable:
        raise _use_post(handler, "is a cast, not a call")
    if not isinstance(handler, CallHandler):
        raise not_a_handler(handler, "call")
    return _durable_event(handler, "idempotent")


def posted_event(handler: object, name: str, node: str | None) -> str:
    """Return the event of a handler that may be posted to the actor `name` at `node`.

    Raises:
        TypeError: It is not a `@call` or `@cast` of a durable entity.
    """
    if not isinstance(handler, (CallHandler, CastHandler)):
        raise TypeError(
            "post needs a @call or @cast of a DurableEntity, as an attribute of its class, "
            f"as in ref.post(Account.deposit, 5), not {handler!r:.100}"
        )
    event = _durable_event(handler, "post")
    _require_entity("post", name, node)
    return event


def check_cast(handler: object, is_kind_durable: Callable[[], bool]) -> None:
    """Raise a `TypeError` for what `cast` does not take.

    Args:
        handler: What it was given.
        is_kind_durable: Returns whether hosts announce the receiver as durable. That
            decides for the handler of a mixin, which plain classes may have, too.
    """
    if isinstance(handler, Marked) and (
        handler.is_durable or (handler.may_be_durable and is_kind_durable())
    ):
        raise _use_post(handler, "runs in a DurableEntity, and a cast can be lost")
    if not isinstance(handler, CastHandler):
        raise not_a_handler(handler, "cast")


def _use_post(handler: Marked, why: str) -> TypeError:
    name = f"{handler.owner}.{handler.event}"
    return WrongMark(f"{name} {why}; write ref.post({name}, …)")


def _durable_event(handler: Marked, method: str) -> str:
    if not handler.may_be_durable:
        raise TypeError(
            f"{method} needs a handler of a DurableEntity, "
            f"not {handler.owner or '…'}.{handler.event}; write "
            f"ref.{handler.handler.mark}(…), or let the class inherit from DurableEntity"
        )
    return handler.event


def _require_entity(method: str, name: str, node: str | None) -> None:
    if node != OWNER:
        raise TypeError(
            f"{method} needs a DurableEntity, and {name!r} is an actor with a name; get "
            "the reference from node.entity(cls, key)"
        )
