"""`_turn`: the form in which a call travels to a durable entity.

It is an event of its own, since a host that does not know it must refuse it: the caller
repeats the call, and such a host would run each try. The arguments are those of the
handler, followed by a `Head`. Keyword arguments and metadata are those of any call.

A Reply is the answer of a turn, and so is the fault `Answered`. Any other fault only says
that this try has not been answered by a turn; an earlier one may still have been committed.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from clusterkit.errors import BadArguments, CallError

TURN: Final = "_turn"
"""The event."""

LONGEST_CALL: Final = 3600.0
"""Seconds for which a call is repeated at most."""

LINGER: Final = 600.0
"""Seconds from the deadline of a call to its end."""

CALLER_BYTES: Final = 12

MAX_KEY_BYTES: Final = 512
"""Bytes of an idempotency key, as UTF-8."""

_LIMIT: Final = 2**62


class Head(NamedTuple):
    """What a try tells the entity, beside the arguments.

    Attributes:
        event: The event of the handler.
        caller: The random id of the calling node or client, for this run of it.
        number: The number of the call; all its tries have the same.
        floor: The lowest number that the caller still awaits from this entity.
        end: Milliseconds since 1970, by the store's clock. The entity remembers the answer
            until then, and refuses the call afterwards.
        is_repeat: Whether an earlier try may have taken effect, or still may.
        key: The idempotency key; None without one.
        is_post: Whether the turn only stores the message as a post, and answers None.
    """

    event: str
    caller: bytes
    number: int
    floor: int
    end: int
    is_repeat: bool = False
    key: str | None = None
    is_post: bool = False


_FIELDS: Final = len(Head._fields)


def unwrap(args: list[Any]) -> tuple[Head, list[Any]]:
    """Return the head of a received `_turn`, and the arguments for the handler.

    Further fields of the head come from a later release, and are ignored.

    Raises:
        BadArguments: There is no valid head.
    """
    fields = args[-1] if args else None
    if type(fields) is list and len(fields) >= _FIELDS:
        known = fields[:_FIELDS]
        if _is_valid(known):
            return tuple.__new__(Head, known), args[:-1]  # half the time of `Head(…)`
    raise BadArguments(f"the last argument of {TURN} is not the head of a call")


def _is_valid(fields: list[Any]) -> bool:
    event, caller, number, floor, end, is_repeat, key, is_post = fields
    return (
        type(event) is str
        and type(caller) is bytes
        and len(caller) == CALLER_BYTES
        and type(number) is type(floor) is type(end) is int
        and 0 <= floor <= number < _LIMIT
        and 0 <= end < _LIMIT
        and type(is_repeat) is type(is_post) is bool
        and (key is None or why_no_key(key) is None)
    )


def why_no_key(key: object) -> str | None:
    """Return what keeps a value from being an idempotency key; None if it is one."""
    if not isinstance(key, str):
        return f"must be text, not {type(key).__name__}; write str(key)"
    if not key:
        return "must not be empty"
    try:
        size = len(key.encode())
    except UnicodeEncodeError:
        return "must be valid Unicode, without lone surrogates"
    if size > MAX_KEY_BYTES:
        return f"may have {MAX_KEY_BYTES} bytes, not {size:,}; pass a hash of it"
    return "must not contain a NUL character" if "\0" in key else None


class Answered(CallError):
    """The turn of a `_turn` has ended with an error. That settles the call.

    Attributes:
        error: What the caller raises.
    """

    code = "answered"

    def __init__(self, error: BaseException, **where: Any) -> None:
        super().__init__(error, **where)
        self.error = error


class WrongTime(CallError):
    """The end of a `_turn` has passed, or is too far ahead; this try has not run.

    Attributes:
        now: The store's time, in milliseconds since 1970.
    """

    code = "wrong_time"

    def __init__(self, now: int, **where: Any) -> None:
        super().__init__("the end of the call does not fit the store's clock", **where)
        self.now = now
