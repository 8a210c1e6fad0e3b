"""A TOML file of settings, and the line of each key.

`tomllib` does not report line numbers. But each statement of TOML, a key with its value
or the header of a table, is a valid document by itself. So the lines are found by
parsing the statements one by one. In a file with mistakes, the other statements still
count, so that all mistakes are found at once. Which keys are valid is up to `table`.
"""

from __future__ import annotations

import re
import tomllib
from bisect import bisect
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen
from clusterkit.net.disk import read_regular
from clusterkit.text.lines import MOST_NAMED, lines_of, listed
from clusterkit.text.syntax_hints import toml_mistake

if TYPE_CHECKING:
    from collections.abc import Iterator

MAX_BYTES: Final = 256 * 1024
"""Maximum size of a file, in bytes; a larger one was probably named by mistake."""

MAX_PARTS: Final = 32
"""Maximum number of parts of a dotted key. No setting has more than two; for a key with
thousands the parser takes quadratic time and memory."""

_MARK: Final = re.compile(
    r'''"""(?:[^"\\]|\\.|"(?!""))*+"{3,5}|"(?:[^"\\\n]|\\[^\n])*+"|'''
    r"""'''(?:[^']|'(?!''))*+'{3,5}|'[^'\n]*'|#[^\n]*|[][{}=,.\n]""",
    re.DOTALL,
)
"""Strings and comments, which are skipped as a whole, and the punctuation of TOML."""

_BEGINS: Final = re.compile(
    r"""^[ \t]*(\[[^]\n,]+\][ \t]*$|[\w."'-]+[ \t]*=)""", re.MULTILINE
)
"""A line that probably begins a statement, after a list that is not closed."""

_PLACE: Final = re.compile(r"at line (\d+)")
"""The line in an error of the parser."""


@frozen
class TomlFile:
    """A parsed file.

    Attributes:
        path: The path as it was given.
        values: The content.
        lines: The line of each key and table, by its names from the top level.
    """

    path: str
    values: dict[str, Any]
    lines: dict[tuple[str, ...], int]

    def place(self, *names: str) -> str:
        """Return the place of a key or table, as `file:line`."""
        line = self.lines.get(names)
        return self.path if line is None else f"{self.path}:{line}"

    @property
    def folder(self) -> Path:
        """The folder that relative paths in the file start from."""
        return Path(self.path).expanduser().absolute().parent


def read_toml(path: str, wrong: list[str] | None = None) -> TomlFile:
    """Read and parse a file.

    Args:
        path: Its path; `~` stands for the home folder.
        wrong: A line is appended for each statement that is not TOML, and the others
            are returned. None: such a statement raises an error.

    Raises:
        ConfigError: The file does not exist, cannot be read, or is not TOML. The text
            names the file and, if possible, the line.
    """
    try:
        data, _ = read_regular(Path(path).expanduser(), MAX_BYTES)
    except (OSError, ValueError, RuntimeError) as error:  # RuntimeError: unknown ~user
        reason = getattr(error, "strerror", None) or str(error)
        raise ConfigError(f"cannot read {path or repr(path)}: {reason}") from error
    lines = lines_of(data)
    found = _other_encoding(path, [line.number for line in lines if not line.is_text])
    text = "".join(f"{line.text * line.is_text}\n" for line in lines)
    try:
        _check_keys(text)
        text = _without_mistakes(path, text, found)
        file = TomlFile(path, tomllib.loads(text), dict(_lines(text)))
    except ValueError as error:  # a key with too many parts
        raise ConfigError(f"{path}: {error}") from error
    except RecursionError as error:
        raise ConfigError(f"{path}: the values are nested too deeply") from error
    if found and wrong is None:
        raise ConfigError("\n".join(found))
    if wrong is not None:
        wrong += found
    return file


def _other_encoding(path: str, lines: list[int]) -> list[str]:
    """Return the message for lines that are not text, if there are any."""
    if not lines:
        return []
    first, *others = map(str, lines)
    where = f"line{'s' * (len(others) > 1)} {listed(others, ', ')}"
    more = f" here and in {where}" if others else ""
    return [f"{path}:{first}: the file is not UTF-8 text{more}; save it as UTF-8"]


def _without_mistakes(path: str, text: str, wrong: list[str]) -> str:
    """Return the text with an empty line for each line of a wrong statement.

    After `MOST_NAMED` mistakes the rest of the text is not checked, and left out.

    Args:
        path: The path of the file.
        text: Its text.
        wrong: A line is appended for each wrong statement.
    """
    try:
        tomllib.loads(text)
    except ValueError:  # not TOML, or a number with too many digits
        pieces: list[tuple[int, str]] = []
    else:
        return text
    for line, piece in _pieces(text):
        kept = piece
        try:
            tomllib.loads(piece)
        except ValueError as error:
            wrong.append(_explained(path, line, piece, error))
            kept = _emptied(piece)
        pieces.append((line, kept))
        if len(wrong) >= MOST_NAMED:
            return ""
    # The statements are valid one by one, but a key may occur twice.
    while True:
        text = "".join(piece for _, piece in pieces)
        try:
            tomllib.loads(text)
        except ValueError as error:
            wrong.append(f"{path}: {error}")
            place = _PLACE.search(str(error))
            if place is None or len(wrong) >= MOST_NAMED:
                return ""
            at = bisect([line for line, _ in pieces], int(place[1])) - 1
            pieces[at] = pieces[at][0], _emptied(pieces[at][1])
        else:
            return text


def _emptied(piece: str) -> str:
    """Return as many empty lines, so that the lines below keep their numbers."""
    return "\n" * piece.count("\n")


def _explained(path: str, line: int, statement: str, error: ValueError) -> str:
    """Return the message for a statement that begins at a line of a file."""
    place = _PLACE.search(str(error))
    if place is None:  # at the end of the statement, or without a place
        reason = str(error).removesuffix(" (at end of document)")
        return f"{path}: {toml_mistake(statement) or reason} (at line {line})"
    line += int(place[1]) - 1
    text = _PLACE.sub(f"at line {line}", str(error))
    why = toml_mistake(statement)
    return (
        f"{path}:{line}: {why} ({text.rpartition('(')[2]}" if why else f"{path}: {text}"
    )


def _lines(text: str) -> Iterator[tuple[tuple[str, ...], int]]:
    """Yield the names and the line of every key and table, from last to first."""
    found: list[tuple[tuple[str, ...], int]] = []
    table: tuple[str, ...] = ()
    for line, statement, values in _statements(text):
        names = tuple(_names(values))
        if statement.lstrip().startswith("["):
            table = max(names, key=len)
        else:
            names = tuple((*table, *name) for name in names)
        found += ((name, line) for name in names)
    # A table may occur in several lines. The first one counts: it is yielded last, and
    # overwrites the others in the `dict`.
    yield from reversed(found)


def _statements(text: str) -> Iterator[tuple[int, str, dict[str, Any]]]:
    """Yield each statement: its first line, its text, and its parsed value."""
    for line, statement in _pieces(text):
        values = tomllib.loads(statement)
        if values:
            yield line, statement, values


def _pieces(text: str) -> Iterator[tuple[int, str]]:
    """Yield the text of each statement, or empty line, with its first line.

    A list that is not closed ends before the next line that looks like a statement.
    """
    start, begun = 0, 1
    while start < len(text):
        line, open_ones = begun, 0
        for found in _MARK.finditer(text, start):
            mark = found[0]
            line += mark.count("\n")
            open_ones += (mark in {"[", "{"}) - (mark in {"]", "}"})
            if mark == "\n" and open_ones <= 0:
                yield begun, text[start : found.end()]
                start, begun, open_ones = found.end(), line, 0
        if start < len(text):
            following = _BEGINS.search(text, text.find("\n", start) + 1 or len(text))
            end = following.start() if following else len(text)
            yield begun, text[start:end]
            begun += text.count("\n", start, end)
            start = end


def _check_keys(text: str) -> None:
    """Refuse a dotted key that would take the parser too long.

    Raises:
        ValueError: A key has too many parts.
    """
    line, dots = 1, 0
    for found in _MARK.finditer(text):
        mark = found[0]
        line += mark.count("\n")
        if mark == ".":
            dots += 1
        elif len(mark) == 1:
            dots = 0
        if dots >= MAX_PARTS:
            raise ValueError(f"a key has over {MAX_PARTS} parts (at line {line})")


def _names(values: dict[str, Any]) -> Iterator[tuple[str, ...]]:
    """Yield the path of names to each value, and to each table on the way."""
    for name, value in values.items():
        yield (name,)
        if isinstance(value, dict):
            yield from ((name, *rest) for rest in _names(value))
