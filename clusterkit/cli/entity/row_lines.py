"""A stored row as a line of `entity export`, and back.

A line is `{"kind", "key", "version", "state"}`. A row that JSON cannot show without loss
has `base64` in place of the last two: what `dump` has stored, or a damaged row. `unset`
lists the members of the state that have this flag, as JSON Pointers.
"""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from contextlib import suppress
from typing import Any, Final, NamedTuple

from clusterkit.errors import ConfigError
from clusterkit.names import entity_name
from clusterkit.text.escapes import escaped
from clusterkit.text.spelling import did_you_mean
from clusterkit.wire.state import flags
from clusterkit.wire.state.json_text import plain_of

_MEMBERS: Final = ("kind", "key", "version", "state", "base64", "unset")
_EXAMPLE: Final = '{"key": "17", "version": 1, "state": …}'

_json_of: Final = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":")
).encode


class Entry(NamedTuple):
    """What a line says: a key, and the column `value` of its row."""

    key: str
    row: bytes


def line_of(kind: str, key: str, row: bytes) -> str:
    """Return the line for a row, without a line end. It is safe for a terminal."""
    names = {"kind": kind, "key": key}
    with suppress(ValueError, RecursionError):  # then it is no JSON
        plain = plain_of(row)
        if type(plain) is dict and [*plain] == ["version", "state"]:
            text = _json_of(names | plain | _pointers(row))
            line = escaped(text)
            # JSON joins two half characters that follow each other.
            is_whole = line is text or json.loads(line)["state"] == plain["state"]
            if is_whole and _is_version(plain["version"]):
                return line
    return escaped(_json_of(names | {"base64": b64encode(row).decode()}))


def _pointers(row: bytes) -> dict[str, list[str]]:
    if not flags.has_flags(row):
        return {}
    members = flags.members_of(flags.flagged_plain_of(row)["state"])
    paths = [path for path, name, _ in members if flags.flags_of(name)]
    return {"unset": paths} if paths else {}


def entry_of(kind: str, line: dict[str, Any]) -> Entry:
    """Return the entry for the object in a line.

    Raises:
        ConfigError: It is no entry of this kind.
    """
    if line.get("ok") is False:
        raise ConfigError("the export that wrote this file has failed; export again")
    for name in line:
        if name not in _MEMBERS:
            hint = did_you_mean(name, _MEMBERS) or f"; a line is {_EXAMPLE}"
            raise ConfigError(f"{name!r:.60} is unknown{hint}")
    if line.get("kind", kind) != kind:
        raise ConfigError(
            f"its kind is {line['kind']!r:.60}, not {kind!r}; to copy it to another "
            'kind, remove "kind" from the line'
        )
    if "key" not in line:
        raise ConfigError(f'"key" is missing; a line is {_EXAMPLE}')
    key = line["key"]
    if not isinstance(key, str):
        raise ConfigError(f"the key {key!r:.60} is not text; write it in double quotes")
    entity_name(kind, key)
    return Entry(key, _decoded(line) if "base64" in line else _encoded(line))


def _encoded(line: dict[str, Any]) -> bytes:
    if "state" not in line:
        raise ConfigError(f'"state" is missing; a line is {_EXAMPLE}')
    if "version" not in line:
        raise ConfigError(
            '"version" is missing; give the version= of the class that this state was '
            "written for, which is 1 by default"
        )
    if not _is_version(version := line["version"]):
        raise ConfigError(f"the version {version!r:.60} is not a whole number from 1")
    paths = line.get("unset", [])
    if type(paths) is not list or not all(type(path) is str for path in paths):
        raise ConfigError('"unset" is not a list of paths such as "/user/name"')
    given = dict.fromkeys(paths, flags.UNSET)
    try:
        state = flags.with_flags(line["state"], given) if given else line["state"]
        return flags.flagged_bytes_of({"version": version, "state": state})
    except RecursionError:
        raise ConfigError("the state is nested too deeply") from None
    except ValueError:
        raise ConfigError(
            'a number is not finite; write "NaN", "Infinity" or "-Infinity", in quotes'
        ) from None


def _decoded(line: dict[str, Any]) -> bytes:
    if "state" in line or "version" in line:
        raise ConfigError(
            '"base64" is the whole row; remove it, or "version" and "state"'
        )
    with suppress(ValueError, TypeError):
        if row := b64decode(line["base64"], validate=True):
            return row
    raise ConfigError('"base64" is damaged; export the key again')


def _is_version(value: object) -> bool:
    return type(value) is int and value >= 1
