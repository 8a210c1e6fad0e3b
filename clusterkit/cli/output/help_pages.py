"""Help pages for people, and the same as JSON, made from the command table."""

from __future__ import annotations

import textwrap
from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.parsing.command_table import (
    COMMANDS,
    CONNECTION_OPTIONS,
    GROUPS,
    OUTPUT_OPTIONS,
)
from clusterkit.cli.parsing.parser import PROGRAM, usage

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from clusterkit.node.commands.specs.command import Command, Option

STATUSES: Final = {
    0: "success",
    1: "the command was refused or failed, or its result cannot be written",
    2: "a mistake on the command line or in the settings",
    3: "the node cannot be reached, or the connection was lost",
    4: "wrong cookie, or TLS was refused",
    5: "no answer in time; a change may still take effect",
    130: "interrupted by Ctrl-C",
}
"""The exit statuses of the program."""

_MIN_RIGHT: Final = 30
"""With fewer columns than this for the explanations, they are put below the words."""


def overview(*, at_prompt: bool = False, width: int = 0) -> str:
    """Return the help page for all commands.

    Args:
        at_prompt: Whether it is for the prompt, which has no options for the
            connection.
        width: Columns of the terminal; 0 for no limit.
    """
    known, groups = COMMANDS.at_prompt if at_prompt else COMMANDS, []
    for title, names in GROUPS.items():
        found = [known[name] for name in names.split() if name in known]
        rows = [(command.summary, command.help) for command in found]
        groups += [f"{title.lower()}:", *columns(rows, 36, width), ""]
    groups += wrapped("For more, type `help posts` or `help entity import`.", width)
    if at_prompt:
        return "\n".join(groups)
    lines = [f"usage: {PROGRAM} [options] [command …]"]
    about = "Without a command it shows a prompt, or runs the lines on standard input."
    lines += ["", *wrapped(about, width), "", *groups]
    options = map(option_row, (*CONNECTION_OPTIONS, *OUTPUT_OPTIONS))
    lines += ["", "options, before or after the command:"]
    lines += columns(options, width=width)
    lines += ["  --version", "  -h, --help", "", "exit status:"]
    statuses = [(str(status), text) for status, text in STATUSES.items()]
    return "\n".join([*lines, *columns(statuses, width=width)])


def page(command: Command, *, at_prompt: bool = False, width: int = 0) -> str:
    """Return the help page for one command, or for one of its actions.

    Args:
        command: The command's row of the table.
        at_prompt: Whether it is for the prompt, where the program's name is not typed.
        width: Columns of the terminal; 0 for no limit.
    """
    lines = [usage(command, "" if at_prompt else PROGRAM, width), ""]
    lines += wrapped(command.help, width)
    if command.details:
        lines += wrapped(command.details, width)
    if command.changes:
        lines += wrapped(f"Changes {command.changes}.", width)
    if command.actions:
        rows = [(word, action.help) for word, action in command.actions.items()]
        title = f"actions, each with a page at `help {command.name} <action>`:"
        lines += ["", *wrapped(title, width), *columns(rows, width=width)]
    if command.arguments:
        rows = [(a.shown, a.help) for a in command.arguments]
        lines += ["", "arguments:", *columns(rows, width=width)]
    if command.options:
        rows = [option_row(option) for option in command.options]
        lines += ["", "options:", *columns(rows, width=width)]
    typed, shown = command.example
    lines += ["", "example:", *wrapped(f"  {typed}", width)]
    return "\n".join(
        [*lines, *wrapped(f"  → {shown}" if shown else "", width)]
    ).rstrip()


def overview_json(*, at_prompt: bool = False) -> list[dict[str, Any]]:
    """Return a list of all commands, for `help --json`."""
    return [
        {"name": c.name, "usage": c.usage, "help": c.help}
        for c in commands(at_prompt=at_prompt)
    ]


def page_json(command: Command) -> dict[str, Any]:
    """Return one command as an object, for `help --json`."""
    return {
        "name": command.name,
        "usage": command.usage,
        "help": command.help,
        "changes": command.changes,
        "arguments": [{"name": a.shown, "help": a.help} for a in command.arguments],
        "options": [
            {"flags": list(o.flags), "help": o.help, "default": o.default}
            for o in command.options
        ],
        "example": command.example[0],
    }


def commands(*, at_prompt: bool = False) -> list[Command]:
    """Return all commands, or those that can be typed at the prompt."""
    return list((COMMANDS.at_prompt if at_prompt else COMMANDS).values())


def option_row(option: Option) -> tuple[str, str]:
    """Return how an option is written, and its explanation."""
    value = "" if option.kind is None else f" <{option.kind}>"
    default = "" if option.default is None else f" Default: {option.default}."
    return f"{', '.join(option.flags)}{value}", f"{option.help}{default}"


def columns(rows: Iterable[Sequence[str]], left: int = 24, width: int = 0) -> list[str]:
    """Return two columns as lines: what is typed, and its explanation.

    Args:
        rows: The two texts of each row.
        left: Width of the left column; a longer text gets its own line.
        width: Columns of the terminal; 0 for no limit.
    """
    lines = []
    below = bool(width) and width < left + _MIN_RIGHT
    indent = " " * (6 if below else left + 4)
    for typed, meaning in rows:
        indented = wrapped(meaning, width, indent)
        if below or len(typed) > left:
            lines += [*wrapped(f"  {typed}", width), *indented]
        else:
            first = indented[0].removeprefix(indent) if indented else ""
            lines += [f"  {typed:<{left}}  {first}".rstrip(), *indented[1:]]
    return lines


def wrapped(text: str, width: int, indent: str = "") -> list[str]:
    """Wrap text to lines of at most `width` columns; 0 for one line.

    A longer word is not broken, since users copy words.
    """
    if not width:
        return [f"{indent}{text}"]
    return textwrap.wrap(
        text,
        width,
        initial_indent=indent,
        subsequent_indent=indent or " " * (len(text) - len(text.lstrip())),
        break_long_words=False,
        break_on_hyphens=False,
    )
