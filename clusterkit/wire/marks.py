"""Marks: what a row says about a member of an object, beside its name and its value.

A mark is white space between the name and the colon. So each reader of JSON sees the plain
state, and a turn writes a mark for the price of one character. In plain data the name
carries its marks, which therefore follow their member through a `migrate`.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any, Final
from uuid import uuid4

from clusterkit.wire.state.json_text import bytes_of, plain_of

if TYPE_CHECKING:
    from collections.abc import Iterator

UNSET: Final = "\t"
"""The field is not in the `model_fields_set` of its model."""

_MARKS: Final = re.compile(rb'"(\t):')  # a text of JSON has no tab
_SEPARATOR: Final = f"~{uuid4().hex}"  # no name has it


class _Name(str):  # noqa: SLOT000 - a `str` can have no further slot
    marks: str


def marked(name: str, marks: str) -> str:
    """Return a name with these marks and no others."""
    if not marks:
        return str(name)
    name = _Name(name)
    name.marks = marks
    return name


def marks_of(name: object) -> str:
    """Return the marks of a name."""
    return name.marks if type(name) is _Name else ""


def has_marks(data: bytes) -> bool:
    """Return whether JSON may have a mark."""
    return b"\t" in data


def marked_plain_of(data: bytes) -> Any:
    """Return what `plain_of` does, with the marks on the names."""
    if not has_marks(data):
        return plain_of(data)
    ending = _SEPARATOR.encode() + b'%s":'
    data = _MARKS.sub(lambda found: ending % found[1].hex().encode(), data)
    return _renamed(plain_of(data), _split)


def without_marks(plain: Any) -> Any:
    """Return a copy of plain data whose names are usual text."""
    return _renamed(plain, lambda name: str(name) if marks_of(name) else name)


def _split(text: str) -> str:
    name, _, marks = text.partition(_SEPARATOR)
    return marked(name, bytes.fromhex(marks).decode())


def _renamed(plain: Any, rename: Any) -> Any:
    if type(plain) is dict:
        return {rename(name): _renamed(item, rename) for name, item in plain.items()}
    return [_renamed(item, rename) for item in plain] if type(plain) is list else plain


def members_of(plain: Any, path: str = "") -> Iterator[tuple[str, Any, Any]]:
    """Yield the JSON Pointer, the name and the value of each member, at any depth."""
    for key, item, inner in _children(plain, path):
        yield inner, key, item
        yield from members_of(item, inner)


def with_marks(plain: Any, marks: dict[str, str], path: str = "") -> Any:
    """Return a copy of plain data with the marks that are given by JSON Pointer."""
    pairs = [
        (marked(key, marks.get(inner, "")), with_marks(item, marks, inner))
        for key, item, inner in _children(plain, path)
    ]
    if type(plain) is dict:
        return dict(pairs)
    return [item for _, item in pairs] if type(plain) is list else plain


def _children(plain: Any, path: str) -> Iterator[tuple[Any, Any, str]]:
    if type(plain) in (dict, list):
        for key, item in plain.items() if type(plain) is dict else enumerate(plain):
            yield key, item, f"{path}/{str(key).replace('~', '~0').replace('/', '~1')}"


def marked_bytes_of(plain: Any) -> bytes:
    """Return the JSON for plain data, with its marks.

    Raises:
        ValueError: A number is not finite.
    """

    def joined(name: str) -> str:
        marks = marks_of(name)
        return f"{name}{_SEPARATOR}{marks.encode().hex()}" if marks else name

    text = json.dumps(
        _renamed(plain, joined),
        ensure_ascii=False,
        allow_nan=False,
        separators=(",", ":"),
    )
    ending = f'{_SEPARATOR}(\\w+)"'
    return bytes_of(re.sub(ending, lambda m: f'"{bytes.fromhex(m[1]).decode()}', text))
