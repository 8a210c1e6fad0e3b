"""The path to a value that cannot be sent, and advice for it."""

from __future__ import annotations

import builtins
from typing import TYPE_CHECKING, Any, Final

from clusterkit.annotations.fields import is_secret_type
from clusterkit.errors import ENDS_PROGRAM, Rejected
from clusterkit.errors.refused_input import SIZE, past_limit
from clusterkit.values.classes.annotated_classes import (
    CONVERTED,
    converts_if_annotated,
    travels_if_annotated,
)
from clusterkit.values.classes.class_codecs import conversion_of
from clusterkit.values.classes.registration import instance_parts, name_clash
from clusterkit.values.mutable import LEAVES
from clusterkit.values.packed.extensions import ENCODERS
from clusterkit.values.validation import (
    CONTAINERS,
    DEEPER,
    MAX_LEVELS,
    NO_KEY,
    TooDeep,
    is_key,
    is_too_deep,
)
from clusterkit.wire.messages import (
    ARGS,
    CALL,
    CAST,
    CHUNK,
    DATA,
    KIND,
    KWARGS,
    REPLY,
    VALUE,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.values.classes.class_codecs import Reader
    from clusterkit.wire.messages import Record

# UnicodeEncodeError is a ValueError. A memoryview with gaps raises BufferError.
PACK_ERRORS = (TypeError, ValueError, OverflowError, BufferError)

ANNOTATE: Final = "name it in a handler's annotation, imported at run time"
_REGISTER: Final = "register() it on both nodes, with encode= and decode="


def explain(record: Record, error: Exception, pack: Callable[[Any], bytes]) -> str:
    """Find the value that `pack` refuses; return a message with its path."""
    values = list(named_values(record))
    if isinstance(error, TooDeep):
        deep = (path for path, value in values if is_too_deep(value))
        return f"cannot send {next(deep, 'the message')}: {error}"
    for top, whole in values:
        for path, value, level in paths_in(whole, top, 0):
            if level > MAX_LEVELS:
                return f"cannot send {top}: {DEEPER}"
            reason = unawaited(value) or _problem_of(value, pack)
            if reason is not None:
                return f"cannot send {path}: {reason}"
    return f"cannot send the message: {error}"


def _problem_of(value: Any, pack: Callable[[Any], bytes]) -> str | None:
    try:
        parts = instance_parts(value)
        if parts is not None and not is_secret_type(type(value)):
            value = parts[1]
        if type(value) is dict:
            problems = (_problem_of_key(key, pack) for key in value)
            return next(filter(None, problems), None)
        if type(value) not in CONTAINERS:  # else `paths_in` yields its items next
            pack(value)
    except PACK_ERRORS as error:
        return str(error)
    return None


def _problem_of_key(key: Any, pack: Callable[[Any], bytes]) -> str | None:
    if not is_key(key):
        return f"key {key!r} {NO_KEY}"
    reason = _problem_of(key, pack)
    return None if reason is None else f"key {key!r}: {reason}"


def remedy(value: Any) -> str:  # noqa: C901, PLR0911 - one for each kind
    """Return why a value cannot be sent, and what to send in its place."""
    kind: type = type(value)
    if kind is int:
        return "the integer has more than 64 bits; send str(value)"
    name = kind.__qualname__
    is_taken = hasattr(builtins, name) or any(name == c.__name__ for c in ENCODERS)
    if is_taken and kind.__module__ != "builtins":
        name = f"{kind.__module__}.{name}"  # numpy has a `bool` of its own
    unknown = f"{name} is not a type that can be sent"
    if kind.__module__.startswith("clusterkit.") and hasattr(kind, "to_send"):
        return f"{unknown}; send value.to_send()"  # a `BlockingRef`
    if issubclass(kind, Rejected):
        return f"{unknown}; to refuse a call, raise it in the handler"
    if conversion_of(kind) is not None:
        advice = "register() it on both nodes"
        if travels_if_annotated(kind):
            advice = f"{ANNOTATE}, or {advice}"
        return f"{unknown}; {name_clash(kind.__name__, kind) or advice}"
    if converts_if_annotated(kind):
        clash = name_clash(CONVERTED + kind.__name__, kind)
        return f"{unknown}; {clash or f'{ANNOTATE}, or {_REGISTER}'}"
    for base in kind.__mro__:
        if (base in LEAVES or base in CONTAINERS) and _is_equal(value, base):
            return f"{name} is not plain {base.__name__}; send {base.__name__}(value)"
    if not hasattr(value, "__len__") and _is_equal(value, lambda value: value.item()):
        return f"{unknown}; send value.item()"  # a number of numpy
    return f"{unknown}; send plain data, or {_REGISTER}"


def _is_equal(value: Any, make: Callable[[Any], Any]) -> bool:
    """Return whether a conversion gives plain data that is equal to `value`."""
    try:
        plain = make(value)
        is_plain = type(plain) in LEAVES or type(plain) in CONTAINERS
        return is_plain and bool(plain == value or value != value)  # noqa: PLR0124 - NaN
    except ENDS_PROGRAM:
        raise
    except BaseException:  # noqa: BLE001 - the type's own methods may raise anything
        return False


def named_values(record: Record) -> Iterator[tuple[str, Any]]:
    """Yield the user's values in a record, each with its name in the call."""
    if record[KIND] in (CALL, CAST):
        for index, value in enumerate(record[ARGS]):
            yield f"args[{index}]", value
        for key, value in (record[KWARGS] or {}).items():
            yield "a keyword", key
            yield f"kwargs[{key!r}]", value
    elif record[KIND] == REPLY:
        yield "the result", record[VALUE]
    elif record[KIND] == CHUNK:
        yield "the message", record[DATA]
    else:
        yield "the message", record[1:]


def paths_in(value: Any, path: str, level: int) -> Iterator[tuple[str, Any, int]]:
    """Yield every value inside `value` with its path and level, outermost first."""
    yield path, value, level
    if not is_secret_type(type(value)) and (parts := instance_parts(value)) is not None:
        content = parts[1]
        inside = (
            [(f"{path}.{name}", item) for name, item in content.items()]
            if type(content) is dict
            else [(path, content)]
        )
    elif type(value) is dict:
        inside = [(f"{path}[{key!r}]", item) for key, item in value.items()]
    elif type(value) in (list, tuple):
        inside = [(f"{path}[{i}]", item) for i, item in enumerate(value)]
    elif type(value) in (set, frozenset):
        inside = [(f"{path}{{…}}", item) for item in value]
    else:
        inside = []
    for inner_path, item in inside:
        yield from paths_in(item, inner_path, level + 1)


def marked(
    error: Exception, record: Record, reader: Reader, cause: Exception | None = None
) -> Exception:
    """Return the error for a record, with a mark if an input is past a limit.

    Without a `cause`, the record is too large.
    """
    if record[KIND] not in (CALL, CAST) and reader.stored is None:
        return error  # it is neither a request nor a value to be stored
    if cause is None:
        return past_limit(error, SIZE)
    is_past = isinstance(cause, (TooDeep, OverflowError, UnicodeEncodeError))
    return past_limit(error) if is_past else error


def no_event(event: object) -> str:
    """Return why a value is not the name of an event."""
    return f"an event's name must be a str, not {type(event).__qualname__}"


def unawaited(value: Any) -> str | None:
    """Return what to do about a coroutine; None for other values."""
    if not hasattr(type(value), "cr_await"):
        return None
    return f"{value.__qualname__}(…) was not awaited; write await before it"
