"""The types of settings: parse the text of a variable, check a value.

A TOML file and a program give values, an environment variable gives text. The text is
parsed into the value that a file would have, so that each setting is checked in one way
wherever it comes from. A `ConfigError` raised here does not say where the value stands:
the caller that has read it adds the place.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen
from clusterkit.node import by_need
from clusterkit.text.paths import full_path
from clusterkit.text.quotes import unquoted

if TYPE_CHECKING:
    from collections.abc import Callable

_WHOLE: Final = re.compile(r"[+-]?[0-9]{1,30}")
_NUMBER: Final = re.compile(r"[+-]?(inf|nan|[0-9.]+(e[+-]?[0-9]+)?)", re.IGNORECASE)
_COMMA: Final = re.compile(r"[+-]?[0-9]+,[0-9]+")
_SWITCHES: Final = {"true": True, "false": False}


@frozen
class ValueType:
    """The type of a setting's value.

    Attributes:
        shown: Its name in the reference.
        from_text: Parses the text of a variable. Text that it cannot parse is returned
            unchanged, for `check` to refuse.
        check: Returns a value in its normal form; raises `ConfigError` if the value has
            another type.
    """

    shown: str
    from_text: Callable[[str], object]
    check: Callable[[object], Any]


def _text(value: object) -> str:
    if isinstance(value, str) and value and "\0" not in value:
        return value
    raise ConfigError(f"must be text, not {quoted(value)}")


def _path(value: object) -> str:
    if hasattr(value, "__fspath__"):
        value = value.__fspath__()
    if not isinstance(value, str) or not unquoted(value) or "\0" in value:
        raise ConfigError(f"must be the path of a file, not {quoted(value)}")
    return full_path(value)


def _wrong_type(wanted: str, value: object, read: Callable[[str], Any]) -> ConfigError:
    return ConfigError(f"must be {wanted}, not {quoted(value)}{_hint(value, read)}")


def _whole(value: object) -> int:
    if isinstance(value, int) and not isinstance(value, bool):
        return value
    raise _wrong_type("a whole number", value, _read_whole)


def _number(value: object) -> int | float:
    if isinstance(value, (int, float)) and not isinstance(value, bool):
        return value
    raise _wrong_type("a number", value, _read_number)


def _switch(value: object) -> bool:
    if isinstance(value, bool):
        return value
    raise _wrong_type("true or false", value, _read_switch)


def _texts(value: object) -> tuple[str, ...]:
    if isinstance(value, (list, tuple)) and all(isinstance(v, str) for v in value):
        return tuple(value)
    raise ConfigError(f"must be a list of texts, not {quoted(value)}")


def _places(value: object) -> dict[str, str]:
    """Return places by name, from a table or from a list of `name=place`.

    A place in the list that has no name is its own name.
    """
    if isinstance(value, (list, tuple)) and all(isinstance(v, str) for v in value):
        pairs = [t.partition("=")[::2] if "=" in t else (t, t) for t in value]
        if len({name for name, _ in pairs}) < len(pairs):
            raise ConfigError("two classes have one name")
        value = dict(pairs)
    if isinstance(value, dict) and all(isinstance(v, str) for v in value.values()):
        return dict(value)
    raise ConfigError(f"must be a table of names and module:Class, not {quoted(value)}")


def _read_whole(text: str) -> object:
    return int(text) if _WHOLE.fullmatch(text) else text


def _read_number(text: str) -> object:
    whole = _read_whole(text)
    if whole is not text:
        return whole
    with suppress(ValueError):
        return float(text) if _NUMBER.fullmatch(text) else text
    return text


def _read_switch(text: str) -> object:
    return _SWITCHES.get(text.lower(), text)


def _read_list(text: str) -> object:
    return [part for typed in text.split(",") if (part := unquoted(typed))]


def _hint(value: object, read: Callable[[str], object]) -> str:
    """Return what is probably wrong with a text in place of another value."""
    if not isinstance(value, str):
        return ""
    if read(value) is not value:
        return "; remove the quotes"
    return "; decimals follow a point" if _COMMA.fullmatch(value) else ""


def quoted(value: object) -> str:
    """Return a wrong value as an error message quotes it, cut to 100 characters."""
    if isinstance(value, dict):
        return "a table"
    if isinstance(value, bool):
        return str(value).lower()
    return f"{value!r:.100}"


def _location(value: object) -> object:
    return by_need.location.parse_location(value)


TEXT: Final = ValueType("text", str, _text)
PATH: Final = ValueType("path", str, _path)
LOCATION: Final = ValueType("path or URL", str, _location)
WHOLE: Final = ValueType("whole number", _read_whole, _whole)
NUMBER: Final = ValueType("number", _read_number, _number)
SWITCH: Final = ValueType("true or false", _read_switch, _switch)
TEXTS: Final = ValueType("list", _read_list, _texts)
PLACES: Final = ValueType("table of module:Class", _read_list, _places)
