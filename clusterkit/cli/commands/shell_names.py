"""`cluster-cli --complete SHELL`: kinds, keys and limits for Tab in a shell.

The completion files send the line up to the cursor to standard input, where other users
cannot read a cookie. The node is the one that the line names. Any failure means no offers,
since a message would garble the line that is being typed.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.cli.client import open_client
from clusterkit.cli.destination import destination
from clusterkit.cli.entity.stored_names import PATIENCE, stored_names
from clusterkit.cli.parsing.command_table import COMMANDS, CONNECTION_OPTIONS
from clusterkit.cli.parsing.parser import parse
from clusterkit.cli.prompt.completion import NameSnapshot, candidates
from clusterkit.errors import ClusterError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


def complete(shell: str) -> None:
    """Print a line for each name that the last word may become.

    zsh and fish quote a name themselves. bash gets only the rest of the word, quoted.
    """
    line = os.fsdecode(sys.stdin.buffer.read()).removesuffix("\n")
    for quote in ("", "'", '"'):  # the one that is still open
        with suppress(ValueError):
            *before, typed = shlex.split(f"{line}{quote}''")
            break
    else:
        return
    if typed.startswith("--"):
        flag, _, typed = typed.partition("=")
        before.append(flag)
    connection, words = _divided(before)
    with suppress(ClusterError):
        options = parse([f"--timeout={PATIENCE}", *connection]).options
        known = NameSnapshot(nodes={}, stored=partial(_stored, options))
        for name, _ in candidates(words, typed, known):
            if name.startswith(typed):
                print(_quoted(name[len(typed) :], quote) if shell == "bash" else name)


def _stored(options: Mapping[str, Any], typed: str, **which: Any) -> list[str]:
    async def ask() -> list[str]:
        to = destination(options, lambda _: None)
        with trio.move_on_after(to.timeout):
            async with open_client(to) as client:
                return await stored_names(client, typed, to.timeout, **which)
        return []

    return trio.run(ask)


def _divided(line: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the options that say how to reach the node, and the words from the command on."""
    options = {flag: option for option in CONNECTION_OPTIONS for flag in option.flags}
    connection: list[str] = []
    words: list[str] = []
    rest = iter(line)
    for word in rest:
        option = options.get(word)
        if option or word.partition("=")[0] in options or word[:2] in options:
            connection += [word, next(rest, "")] if option and option.kind else [word]
        elif words or word in COMMANDS:
            words.append(word)
    return [os.path.expandvars(word) for word in connection], words


def _quoted(text: str, quote: str) -> str:
    """Return text as it is typed in bash, after the quote that is open."""
    if quote == "'":
        return text.replace("'", r"'\''")
    if quote:
        return re.sub(r'[\\"$`]', r"\\\g<0>", text).replace("!", r'"\!"')
    return re.sub(r"[^\w./:@=+,%\x80-\U0010ffff-]", r"\\\g<0>", text)
