"""Stored rows as lines of `entity export`, and back.

    {"kind", "key", "version", "state"}                           a state
    {"kind", "key", "log", "first_number", "last_number"}         a log of that key
    {"kind", "key", "log", "number", "at", "version", "value"}    an entry of that log

A row that JSON cannot show without loss has `base64` in place of the last two members:
what `dump` has stored, or a damaged row. `unset` lists the members of a state or a value
that have this flag, as JSON Pointers.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode, b64encode
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from clusterkit.clock import EPOCH, MICROSECOND
from clusterkit.errors import ConfigError
from clusterkit.names import entity_name
from clusterkit.text.escapes import escaped
from clusterkit.text.spelling import did_you_mean
from clusterkit.values.rows import flags
from clusterkit.values.rows.json_text import plain_of

MAX_NUMBER: Final = 2**53
"""The highest number of an entry. Beyond it `jq` and JavaScript change numbers."""

ROUNDED: Final = (
    "it has an integer beyond 2^53, which JavaScript and jq may round; change it only "
    "with a tool that keeps integers"
)
"""The warning for JSON with such a number."""

NOT_FINITE: Final = (
    'a number is not finite; write "NaN", "Infinity" or "-Infinity", in quotes'
)

_LONG_INTEGER: Final = re.compile(r'"(?:[^"\\]++|\\.)*+"|(?<![\d.])(\d{16,}+)(?![.eE])')
"""An integer that may be beyond `MAX_NUMBER`; or a text, in which digits do not count."""

_LONG_DIGITS: Final = re.compile(r"\d{16}")


_json_of: Final = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":")
).encode


class StateLine(NamedTuple):
    """A key, and the column `value` of its row."""

    key: str
    row: bytes


class LogLine(NamedTuple):
    """The numbers of a log's entries. If it has none, `first` is one above `last`."""

    key: str
    log: str
    first: int
    last: int


class EntryLine(NamedTuple):
    """An entry of a log; `at` is in microseconds since 1970."""

    key: str
    log: str
    number: int
    at: int
    row: bytes


class _Shape(NamedTuple):
    """The members that one sort of line may have, and an example for messages."""

    members: tuple[str, ...]
    example: str

    def member(self, line: dict[str, Any], name: str) -> Any:
        if name not in line:
            raise ConfigError(f'"{name}" is missing; {self.example}')
        return line[name]

    def number(self, line: dict[str, Any], name: str, least: int) -> int:
        number = self.member(line, name)
        if type(number) is not int or not least <= number <= MAX_NUMBER:
            raise ConfigError(
                f'"{name}" must be a whole number from {least:,} to 2^53, not {number!r:.60}'
            )
        return number


_STATE: Final = _Shape(
    ("kind", "key", "version", "state", "base64", "unset"),
    'a line is {"key": "17", "version": 1, "state": …}',
)
_LOG: Final = _Shape(
    ("kind", "key", "log", "first_number", "last_number"),
    'a log is {"key": "17", "log": "history", "first_number": 1, "last_number": 20}',
)
_ENTRY: Final = _Shape(
    ("kind", "key", "log", "number", "at", "version", "value", "base64", "unset"),
    'an entry is {"key": "17", "log": "history", "number": 1, '
    '"at": "2030-01-31T12:00:00Z", "version": 1, "value": …}',
)


def line_of(kind: str, key: str, row: bytes) -> str:
    """Return the line for a state, without a line end. It is safe for a terminal."""
    return _line_with_row({"kind": kind, "key": key}, row, "state")


def log_line_of(kind: str, key: str, log: str, first: int, last: int) -> str:
    """Return the line for a log, like `line_of`."""
    numbers = {"first_number": first, "last_number": last}
    return escaped(_json_of({"kind": kind, "key": key, "log": log, **numbers}))


def entry_line_of(kind: str, entry: EntryLine) -> str:
    """Return the line for an entry, like `line_of`."""
    key, log, number, at, row = entry
    time = (EPOCH + at * MICROSECOND).isoformat(timespec="microseconds")
    names = {"kind": kind, "key": key, "log": log, "number": number, "at": time}
    return _line_with_row(names, row, "value")


def _line_with_row(names: dict[str, Any], row: bytes, member: str) -> str:
    with suppress(ValueError, RecursionError):  # then it is no JSON
        plain = plain_of(row)
        if type(plain) is dict and [*plain] == ["version", "state"]:
            version, value = plain.values()
            text = _json_of(
                {**names, "version": version, member: value} | _pointers(row)
            )
            line = escaped(text)
            # JSON joins two half characters that follow each other.
            is_whole = line is text or json.loads(line)[member] == value
            if is_whole and _is_version(version):
                return line
    return escaped(_json_of(names | {"base64": b64encode(row).decode()}))


def _pointers(row: bytes) -> dict[str, list[str]]:
    if not flags.has_flags(row):
        return {}
    members = flags.members_of(flags.flagged_plain_of(row)["state"])
    paths = [path for path, name, _ in members if flags.flags_of(name)]
    return {"unset": paths} if paths else {}


def has_big_integer(text: str) -> bool:
    """Return whether JSON has an integer that a tool with only floats may round."""
    found = _LONG_INTEGER.findall(text) if _LONG_DIGITS.search(text) else []
    return any(float(digits or 0) >= MAX_NUMBER for digits in found)


def is_exported(line: dict[str, Any]) -> bool:
    """Return whether an export may have written a line. A failed one writes its error."""
    if line.keys() >= {"ok", "error"}:
        return line["ok"] is False
    return {"kind", "key"} < line.keys() <= {*_shape_of(line).members}


def parse_line(kind: str, line: dict[str, Any]) -> StateLine | LogLine | EntryLine:
    """Return what the object in a line says.

    Raises:
        ConfigError: It is no state, log or entry of this kind.
    """
    if line.get("ok") is False:
        raise ConfigError("the export that wrote this file has failed; export again")
    shape = _shape_of(line)
    for name in line:
        if name not in shape.members:
            hint = did_you_mean(name, shape.members) or f"; {shape.example}"
            raise ConfigError(f"{name!r:.60} is unknown{hint}")
    if line.get("kind", kind) != kind:
        raise ConfigError(
            f"its kind is {line['kind']!r:.60}, not {kind!r}; to copy it to another "
            'kind, remove "kind" from the line'
        )
    key = shape.member(line, "key")
    if not isinstance(key, str):
        raise ConfigError(f"the key {key!r:.60} is not text; write it in double quotes")
    entity_name(kind, key)
    if shape is _STATE:
        return StateLine(key, _row_in(line, shape, "state"))
    log = shape.member(line, "log")
    if not (isinstance(log, str) and log.isidentifier()):
        raise ConfigError(f'{log!r:.60} is not the name of a log, such as "history"')
    if shape is _LOG:
        first = shape.number(line, "first_number", 1)
        return LogLine(key, log, first, shape.number(line, "last_number", first - 1))
    number, at = shape.number(line, "number", 1), _time_in(shape.member(line, "at"))
    return EntryLine(key, log, number, at, _row_in(line, shape, "value"))


def _shape_of(line: dict[str, Any]) -> _Shape:
    if "first_number" in line or "last_number" in line:
        return _LOG
    is_entry = "log" in line or ("number" in line and "state" not in line)
    return _ENTRY if is_entry else _STATE


def _time_in(text: Any) -> int:
    try:
        time = datetime.fromisoformat(text)
        if time.tzinfo is not None:
            return (time.astimezone(UTC) - EPOCH) // MICROSECOND
    except (ValueError, TypeError, OverflowError):
        raise ConfigError(
            f'"at" must be a time such as "2030-01-31T12:00:00Z", not {text!r:.60}'
        ) from None
    raise ConfigError(f"the time {text!r:.60} has no zone; add Z if it is UTC")


def _row_in(line: dict[str, Any], shape: _Shape, member: str) -> bytes:
    if "base64" in line:
        return _decoded(line, member)
    value = shape.member(line, member)
    if "version" not in line:
        owner = "class" if shape is _STATE else "Log"
        raise ConfigError(
            f'"version" is missing; give the version= of the {owner} that this {member} '
            "was written for, which is 1 by default"
        )
    if not _is_version(version := line["version"]):
        raise ConfigError(f"the version {version!r:.60} is not a whole number from 1")
    paths = line.get("unset", [])
    if type(paths) is not list or not all(type(path) is str for path in paths):
        raise ConfigError('"unset" is not a list of paths such as "/user/name"')
    given = dict.fromkeys(paths, flags.UNSET)
    try:
        value = flags.with_flags(value, given) if given else value
        return flags.flagged_bytes_of({"version": version, "state": value})
    except RecursionError:
        raise ConfigError(f"the {member} is nested too deeply") from None
    except ValueError:
        raise ConfigError(NOT_FINITE) from None


def _decoded(line: dict[str, Any], member: str) -> bytes:
    if member in line or "version" in line:
        raise ConfigError(
            f'"base64" is the whole row; remove it, or "version" and "{member}"'
        )
    with suppress(ValueError, TypeError):
        if row := b64decode(line["base64"], validate=True):
            return row
    raise ConfigError('"base64" is damaged; export the key again')


def _is_version(value: object) -> bool:
    return type(value) is int and value >= 1
