"""Flags: one-character notes on the members of a JSON object in a row.

The only flag is `UNSET`. A flag is white space between the member's name and the colon. So
any JSON reader sees the normal state, and a flag costs one character. In plain data a name
is a `str` subclass that holds its flags, so they follow their member through `migrate`.
"""

from __future__ import annotations

import json
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final
from uuid import uuid4

from clusterkit.values.rows.json_text import bytes_of, plain_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

UNSET: Final = "\t"
"""The field is not in the `model_fields_set` of its model."""

_SUFFIX: Final = f"~{uuid4().hex}"  # carries the flag through `json`; no name has it
_IN_ROW: Final = f'"{UNSET}:'.encode()  # JSON escapes a tab inside a string
_IN_NAME: Final = f'{_SUFFIX}":'.encode()


class _Name(str):  # noqa: SLOT000 - a `str` can have no further slot
    flags: str


def flagged(name: str, flags: str) -> str:
    """Return a name with these flags and no others."""
    if not flags:
        return str(name)
    name = _Name(name)
    name.flags = flags
    return name


def flags_of(name: object) -> str:
    """Return the flags of a name."""
    return name.flags if type(name) is _Name else ""


def has_flags(data: bytes) -> bool:
    """Return whether JSON may have a flag."""
    return b"\t" in data


def flagged_plain_of(data: bytes) -> Any:
    """Return what `plain_of` does, with the flags on the names."""
    if not has_flags(data):
        return plain_of(data)
    return plain_of(data.replace(_IN_ROW, _IN_NAME), _parse_flagged)


def without_flags(plain: Any) -> Any:
    """Return a copy of plain data whose names are plain `str`."""
    return _renamed(plain, lambda name: str(name) if flags_of(name) else name)


def _flagged_object(members: list[tuple[str, Any]]) -> dict[str, Any]:
    return {_unset(name) if _SUFFIX in name else name: item for name, item in members}


@lru_cache(maxsize=1024)
def _unset(suffixed: str) -> str:
    return flagged(suffixed.removesuffix(_SUFFIX), UNSET)


_parse_flagged: Final = json.JSONDecoder(object_pairs_hook=_flagged_object).decode


def _renamed(plain: Any, rename: Any) -> Any:
    if type(plain) is dict:
        return {rename(name): _renamed(item, rename) for name, item in plain.items()}
    return [_renamed(item, rename) for item in plain] if type(plain) is list else plain


def members_of(plain: Any, path: str = "") -> Iterator[tuple[str, Any, Any]]:
    """Yield the JSON Pointer, the name and the value of each member, at any depth."""
    for key, item, inner in _children(plain, path):
        yield inner, key, item
        yield from members_of(item, inner)


def with_flags(plain: Any, flags: dict[str, str], path: str = "") -> Any:
    """Return a copy of plain data with the flags that are given by JSON Pointer."""
    pairs = [
        (flagged(key, flags.get(inner, "")), with_flags(item, flags, inner))
        for key, item, inner in _children(plain, path)
    ]
    if type(plain) is dict:
        return dict(pairs)
    return [item for _, item in pairs] if type(plain) is list else plain


def migrated(plain: Any, migrate: Callable[[Any, int], Any], version: int) -> Any:
    """Return what `migrate` makes of plain data; a member that it renames stays unset.

    Old and new objects are matched by identity, or else by path. A new member is unset if
    it has the value of an unset member that it replaces, and not also that of a set one.
    """
    before = [("", plain), *((path, item) for path, _, item in members_of(plain))]
    olds: dict[int | str, dict[Any, Any]] = {}
    for path, item in before:  # the list keeps each `id` in use
        if type(item) is dict:
            olds[id(item)] = olds[path] = item.copy()
    new = migrate(plain, version)
    for path, _, item in [("", "", new), *members_of(new)]:
        if type(item) is dict and any(
            map(flags_of, old := olds.get(id(item), olds.get(path, {})))
        ):
            names = [flagged(n, UNSET) if _was_unset(n, old, item) else n for n in item]
            values = [*item.values()]
            item.clear()
            item.update(zip(names, values, strict=True))
    return new


def _was_unset(name: Any, old: dict[Any, Any], new: dict[Any, Any]) -> bool:
    if type(name) is not str:
        return False
    replaced = [n for n in old if (n == name if name in old else n not in new)]
    return {flags_of(n) for n in replaced if old[n] == new[name]} == {UNSET}


def _children(plain: Any, path: str) -> Iterator[tuple[Any, Any, str]]:
    if type(plain) in (dict, list):
        for key, item in plain.items() if type(plain) is dict else enumerate(plain):
            yield key, item, f"{path}/{str(key).replace('~', '~0').replace('/', '~1')}"


def flagged_bytes_of(plain: Any) -> bytes:
    """Return the JSON for plain data, with its flags.

    Raises:
        ValueError: A number is not finite.
    """

    def suffixed(name: str) -> str:
        return name + _SUFFIX if flags_of(name) else name

    text = json.dumps(
        _renamed(plain, suffixed),
        ensure_ascii=False,
        allow_nan=False,
        separators=(",", ":"),
    )
    return bytes_of(text).replace(_IN_NAME, _IN_ROW)
