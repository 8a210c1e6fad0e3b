"""Turns snapshots and their parts into maps and lists, and validates those that arrive.

The annotations of the classes are the schema. Unknown keys are ignored, so that a later
release can add fields.
"""

from __future__ import annotations

from dataclasses import MISSING, fields, is_dataclass
from functools import cache, partial
from types import UnionType
from typing import TYPE_CHECKING, Any, Final, TypeVar, get_args, get_type_hints

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")

MAX_TEXT: Final = 2048
MAX_ITEMS: Final = 256
MAX_NUMBER: Final = 2**63
_LONGER: Final = {"traceback": 8192, "members": 10_000}
_SCALARS: Final = frozenset({str, int, float, type(None)})


def to_plain(value: Any, without: str = "") -> Any:
    """Return a value as maps and lists, with "" in each field that `without` names."""
    if type(value) is tuple:
        return [to_plain(item, without) for item in value]
    if type(value) in _SCALARS or isinstance(value, str):
        return value
    plain = {}
    for name in value.__slots__:
        item = "" if name == without else getattr(value, name)
        plain[name] = item if type(item) in _SCALARS else to_plain(item, without)
    return plain


def from_plain(cls: type[T], value: object) -> T:
    """Return the instance of `cls` that a peer has sent.

    Raises:
        ValueError: A field is missing, of another type, or out of bounds.
    """
    if type(value) is not dict:
        raise ValueError("expected a map")
    found = {}
    kind: Any = cls
    for name, read, default in _schema(kind):
        try:
            found[name] = read(value.get(name, default))
        except ValueError as error:
            raise ValueError(f"{name}: {error}") from None
    return cls(**found)


@cache
def _schema(cls: Any) -> list[tuple[str, Callable[[Any], Any], object]]:
    hints = get_type_hints(cls)
    return [
        (
            f.name,
            _reader(hints[f.name], f.name),
            None if f.default is MISSING else f.default,
        )
        for f in fields(cls)
    ]


def _reader(hint: Any, name: str) -> Callable[[Any], Any]:
    if hint is str:
        return partial(_text, _LONGER.get(name, MAX_TEXT))
    if hint in (int, float):
        return partial(_number, (hint, int))
    if isinstance(hint, type) and is_dataclass(hint):
        return partial(from_plain, hint)
    inner = _reader(get_args(hint)[0], name)
    if isinstance(hint, UnionType):
        return lambda value: None if value is None else inner(value)
    return partial(_items, inner, _LONGER.get(name, MAX_ITEMS))


def _text(most: int, value: object) -> str:
    if type(value) is not str or len(value) > most:
        raise ValueError(f"expected a text of up to {most} characters")
    return value


def _number(types: tuple[type, ...], value: Any) -> Any:
    if type(value) not in types or not 0 <= value < MAX_NUMBER:
        raise ValueError(f"expected a finite {types[0].__name__}, 0 or more")
    return value


def _items(read: Callable[[Any], Any], most: int, value: object) -> tuple[Any, ...]:
    # The default of a missing field is a tuple.
    if not isinstance(value, (list, tuple)) or len(value) > most:
        raise ValueError(f"expected a list of up to {most} items")
    return tuple(map(read, value))
