"""Split a typed line into words: with quotes as in a shell, but JSON as it is.

A shell splits the arguments of a one-shot command, but not the lines of the prompt. A
word that begins like JSON ends where the JSON ends, so that `call counter add {"by":
5}` needs no quotes around the object.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

from clusterkit.cli.errors import UsageError
from clusterkit.cli.parsing.command_table import COMMANDS
from clusterkit.node.commands.spec import Kind
from clusterkit.text.syntax_hints import STRAIGHT, TYPOGRAPHIC, json_mistake

if TYPE_CHECKING:
    from collections.abc import Iterator


def commands_of(text: str) -> Iterator[str]:
    """Yield the commands of a typed or pasted text, one for each line.

    A quote or bracket that is still open continues on the next line.
    """
    begun = ""
    for line in text.splitlines():
        begun = f"{begun}\n{line}" if begun else line
        if _is_whole(begun):
            if begun.strip():
                yield begun
            begun = ""
    if begun:
        yield begun  # running it reports the open quote or bracket


def _is_whole(text: str) -> bool:
    if text.lstrip().startswith("#"):
        return True
    try:
        split(text)
    except UsageError:
        return False
    return True


def split(line: str) -> list[str]:
    """Return the words of a line.

    An object or list is one word, as typed. Text in double quotes is parsed as JSON,
    except where the command expects JSON; text in single quotes is taken literally. A
    word `#` begins a comment, which ends with the line.

    Raises:
        UsageError: A quote or bracket is not closed, or is typographic.
    """
    words: list[str] = []
    at = 0
    while (at := _skip_blanks(line, at)) < len(line):
        word, at = _word(line, at, as_json=_takes_json(words))
        words.append(word)
    return words


def _skip_blanks(line: str, at: int) -> int:
    """Return the position of the next word, after blanks and comments."""
    while at < len(line):
        if line[at] == "#" and not line[at + 1 : at + 2].strip():
            end = line.find("\n", at)
            at = len(line) if end < 0 else end
        elif not line[at].isspace():
            break
        else:
            at += 1
    return at


def _takes_json(words: list[str]) -> bool:
    """Whether the command parses its next argument as JSON."""
    command = COMMANDS.get(words[0]) if words else None
    if command is None or not command.arguments:
        return False
    before = len(command.arguments) - 1
    return command.arguments[-1].kind is Kind.JSON and len(words) > before


def _word(line: str, at: int, *, as_json: bool) -> tuple[str, int]:
    """Return the word that begins at `at`, and the position after it."""
    first = line[at]
    if re.match(f"[{TYPOGRAPHIC}]", first):
        text = line[at:].partition("\n")[0]
        raise UsageError(f"{text}: {STRAIGHT}")
    if first == "'":
        end = line.find("'", at + 1)
        if end < 0:
            raise UsageError("a quote ' is not closed")
        return line[at + 1 : end], end + 1
    if first in '{["':
        try:
            value, end = json.JSONDecoder().raw_decode(line, at)
        except (ValueError, RecursionError) as error:
            why = json_mistake(error)
            raise UsageError(f"{line[at:]} is not JSON: {why}") from None
        kept = as_json or first != '"'
        return line[at:end] if kept else value, end
    end = at
    while end < len(line) and not line[end].isspace():
        end += 1
    return line[at:end], end
