"""Parse a command line into a `Request`: the command, its values and options.

argparse splits the words, as the command table says. Options cannot be abbreviated, may
stand anywhere among the arguments, and do not collide with an argument of the same
name. Sub-parsers of argparse would break these rules, so the command is found first.
"""

from __future__ import annotations

import argparse
import re
import textwrap
from contextlib import contextmanager, suppress
from dataclasses import astuple, replace
from functools import cache
from typing import TYPE_CHECKING, Any, Final, NoReturn

from clusterkit.cli.errors import UsageError
from clusterkit.cli.parsing.command_table import (
    COMMANDS,
    CONNECTION_OPTIONS,
    OUTPUT_OPTIONS,
    TIME_OPTIONS,
)
from clusterkit.cli.parsing.tokenizer import QuotedValue
from clusterkit.cli.parsing.values import read
from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen
from clusterkit.names import NodeInfo, check_name, entity_name, is_place
from clusterkit.node.commands.specs.command import (
    Argument,
    Command,
    Option,
    View,
    Where,
    WordKind,
)
from clusterkit.node.commands.specs.entity import ACTIONS, ENTITY
from clusterkit.text.passwords import without_passwords
from clusterkit.text.spelling import did_you_mean

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

PROGRAM: Final = "cluster-cli"
_SHELL_OPTIONS = (*CONNECTION_OPTIONS, *OUTPUT_OPTIONS)
# At the prompt the default is the `--timeout` that the prompt was started with.
_PROMPT_OPTIONS = (
    *OUTPUT_OPTIONS,
    *(replace(option, default=None) for option in TIME_OPTIONS),
)
_ARITIES = {"once": None, "perhaps": "?", "any": "*", "some": "+"}
_HELP = frozenset({"-h", "--help"})
_NUMBERS = frozenset({WordKind.COUNT, WordKind.WHOLE, WordKind.WEIGHT})
"""Kinds whose error messages do not name the argument."""
_SEE = f"see {PROGRAM} --help"
_SEE_HELP = f"usage: {PROGRAM} [options] [command …]\n{_SEE}"
_OTHER_WORDS: Final = {
    **dict.fromkeys(("quit", "q", "bye", "logout"), "exit"),
    **dict.fromkeys(("?", "h"), "help"),
}
"""Names that other programs have for a command; they work here, too."""

_NO_VALUE: Final = re.compile(r"argument (?:.*/)?(.+): expected one argument")
"""argparse's message for an option without its value."""

_NO_SWITCH: Final = re.compile(r"argument (?:\S*/)?(\S+): ignored explicit argument")
"""argparse's message for a value behind an option that takes none. It quotes the value."""

_OPTION: Final = re.compile(r"--?[^\W\d]")

_DASHES: Final = {*"\u2010\u2011\u2012\u2013\u2014\u2015\u2212"}

_WIDTH: Final = 79
"""Maximum columns of a usage line; the usual width of a terminal."""


@frozen(kw_only=True)
class Request:
    """A parsed command line.

    Attributes:
        command: The command's row of the table; None for a prompt.
        values: The given arguments and options of the command, by name.
        view: The given options that are about the text for people.
        options: The options that all commands have, with their defaults.
        page: The page to show instead of running the command: `help`, `version` or "".
        words: The arguments for a handler, as they were typed.
    """

    command: Command | None
    values: dict[str, Any]
    view: dict[str, Any]
    options: dict[str, Any]
    page: str = ""
    words: tuple[str, ...] = ()

    @property
    def is_live(self) -> bool:
        """Whether it is a command of `cli.live`, which outlasts a connection."""
        view = None if self.command is None else self.command.view
        return view in (View.TOP, View.TRACE) or "watch" in self.view


def parse(words: Sequence[str]) -> Request:
    """Parse the arguments after the program's name.

    Raises:
        UsageError: They are not a valid command; the message says what is expected.
    """
    at = _find_command(words)
    if "--version" in words[:at]:
        return Request(command=None, values={}, view={}, options={}, page="version")
    command = None if at is None else look_up(words[at], COMMANDS)
    rest = [word for index, word in enumerate(words) if index != at]
    return _parse(command, rest, _SHELL_OPTIONS, PROGRAM)


def parse_line(words: Sequence[str]) -> Request:
    """Parse the words of a line at the prompt; there is at least one.

    Raises:
        UsageError: As for `parse`.
    """
    known = COMMANDS.at_prompt
    if words[0] == PROGRAM and words[1:]:
        words = words[1:]  # copied from a shell
    if words[0].startswith("-"):
        flag, _ = _flag_of(words[0], ())
        leads = any(flag in option.flags for option in CONNECTION_OPTIONS)
        where = f": leave the prompt and type {PROGRAM} {flag} …" if leads else ""
        raise UsageError(
            f"a command comes first, not {flag}{where}", command_list(known)
        )
    if words[0] in COMMANDS and words[0] not in known:
        raise UsageError(
            f"{words[0]} does not work at the prompt; in a shell, type {PROGRAM} "
            f"{words[0]} …"
        )
    return _parse(look_up(words[0], known), words[1:], _PROMPT_OPTIONS, "")


def command_list(names: Iterable[str]) -> str:
    """Return the names of all commands, as the hint for an unknown one."""
    text = f"commands: {' '.join(names)}"
    return textwrap.fill(text, _WIDTH, subsequent_indent=" " * 10)


def usage(command: Command, program: str = "", width: int = 0) -> str:
    """Return the usage of a command, wrapped to several lines if needed.

    Args:
        command: The command's row of the table.
        program: The program's name; "" at the prompt.
        width: Columns of the terminal; 0 if unknown.
    """
    widest = min(width or _WIDTH, _WIDTH)
    lines = [" ".join(["usage:", *([program] if program else [])])]
    for part in command.usage_parts:
        if len(lines[-1]) + 1 + len(part) > widest:
            lines.append(" " * min(len("usage:"), widest - 1 - len(part)))
        lines[-1] += f" {part}"
    return "\n".join(lines)


def look_up(word: str, known: Mapping[str, Command]) -> Command:
    """Return the command of this name, or of the name that other programs have for it.

    Raises:
        UsageError: There is none. A command that changes the cluster is suggested only
            for a single typing error.
    """
    command = known.get(_OTHER_WORDS.get(word, word))
    if command is None:
        changing = {name for name in known if COMMANDS[name].changes}
        near = _dash_hint(word) or did_you_mean(word, known, changing)
        raise UsageError(f"unknown command {word!r}{near}", command_list(known))
    return command


def look_up_action(command: Command, word: str) -> Command:
    """Return the row of an action of a command.

    Raises:
        UsageError: The command has no such action.
    """
    if word not in command.actions:
        near = did_you_mean(word, command.actions)
        raise UsageError(f"{command.name} has no action {word!r}{near}", usage(command))
    return command.narrowed(word)


def _dash_hint(word: str) -> str:
    """Return a hint if a word processor has put a dash in place of hyphens."""
    return f"; write - or -- in place of {word[0]}" if word[:1] in _DASHES else ""


def _find_command(words: Sequence[str]) -> int | None:
    """Return the index of the command: the first word that belongs to no option."""
    options = {flag: option for option in _SHELL_OPTIONS for flag in option.flags}
    index = 0
    while index < len(words):
        word = words[index]
        if not word.startswith("-") or word == "-":
            return index
        if word == "--":
            return index + 1 if index + 1 < len(words) else None
        option = options.get(word)
        if option is not None:
            index += 1 if option.kind is None else 2
        elif word.partition("=")[0] in options or word[:2] in options:
            index += 1  # with its value in the same word
        elif word in _HELP or word == "--version":
            index += 1
        else:
            raise _unknown_option(word, options)
    return None


def _flag_of(word: str, known: Iterable[str]) -> tuple[str, str]:
    """Return an unknown option without its value, which may be a password, and a hint."""
    flag = re.split(r"[=\s]", word)[0]
    near = did_you_mean(flag, known)
    return flag if near or flag.startswith("--") else flag[:2], near


def _too_many(words: list[str]) -> str:
    """Return the error for surplus words. It quotes the first, without a value."""
    first = re.sub(r"(?s)=.+", "=…", without_passwords(words[0]))
    return f"too many words: {first}{' …' * bool(words[1:])}{_dash_hint(first)}"


def _unknown_option(word: str, known: Iterable[str]) -> UsageError:
    flag, near = _flag_of(word, known)
    options = [option for c in COMMANDS.values() for option in c.options]
    if not near and any(flag in option.flags for option in options):
        return UsageError(f"option {flag} comes after its command", _SEE_HELP)
    return UsageError(f"unknown option {flag}{near}", _SEE_HELP)


def _parse(
    command: Command | None,
    words: Sequence[str],
    common: tuple[Option, ...],
    program: str,
) -> Request:
    end = words.index("--") if "--" in words else len(words)
    if _HELP & set(words[:end]):
        if command and (named := [w for w in words[:end] if w in command.actions]):
            command = command.narrowed(named[0])
        return Request(command=command, values={}, view={}, options={}, page="help")
    own = () if command is None else command.options
    arguments = () if command is None else command.arguments
    if command is not None and command.view is View.ENTITY:
        # Only `find` takes more words, but the action is not known yet.
        arguments = (*arguments, replace(ACTIONS["find"].arguments[-1], times="any"))
    if command is not None and command.where is Where.SHELL:
        common = OUTPUT_OPTIONS
    hint = _SEE_HELP if command is None else usage(command, program)
    if command is not None and command.view is View.OWNERS:
        hint += f"\n{command.details}"  # users take `find` for a search
    about_options = hint if command is None or not program else f"{hint}\n{_SEE}"
    parser = _parser_for((*common, *own), arguments, hint, about_options)
    with _hinting(hint):
        spelled = _spell_nodes(words, (*common, *own), arguments)
    # Options may stand between arguments: `minsert a h 1 -f b h 2`.
    parsed, extra = parser.parse_known_intermixed_args(spelled)
    parser.refuse(extra, words[:end])
    found = vars(parsed)
    with _hinting(about_options):
        options = {o.name: _option_value(o, found, o.default) for o in common}
    with _hinting(hint):
        _check_whole_address(arguments, found)
        values = _given(arguments, [o for o in own if not o.for_view], found)
        if command is not None and command.view is View.ENTITY:
            _join_conditions(values)
            check_entity_words(values)
        return Request(
            command=command,
            values=values,
            view=_given((), [o for o in own if o.for_view], found),
            options=options,
            words=tuple(
                word.typed if isinstance(word, QuotedValue) else word
                for a in arguments
                if a.kind is WordKind.JSON
                for word in found[f"argument {a.name}"]
            ),
        )


@cache
def _parser_for(
    options: tuple[Option, ...],
    arguments: tuple[Argument, ...],
    hint: str,
    about_options: str,
) -> _Parser:
    """Return the parser of a command. Building it costs more than all else in a script's line.

    argparse changes a parser during a parse, so only one thread may use it.
    """
    parser = _Parser(hint, about_options)
    for option in options:
        parser.add(option)
    for argument in arguments:
        parser.add_positional(argument)
    return parser


@contextmanager
def _hinting(hint: str) -> Iterator[None]:
    """Add `hint` to a `UsageError` that has none."""
    try:
        yield
    except UsageError as error:
        error.hint = error.hint or hint
        raise


def _spell_nodes(
    words: Sequence[str], options: Iterable[Option], arguments: Iterable[Argument]
) -> list[str]:
    """Return the words with each node, however it was typed, as the table has it.

    That is one word for an option, and three words for arguments.

    Raises:
        UsageError: An argument looks like the address of a node, but is none.
    """
    kinds = {flag: option.kind for option in options for flag in option.flags}
    apart = any(
        argument.kind in (WordKind.HOST, WordKind.TRIPLE) for argument in arguments
    )
    spelled, rest = [""], list(words)
    while rest:
        kind = kinds.get(spelled[-1])
        node, size = _first_node(rest) if apart or kind else (None, 0)
        if node and kind is WordKind.ADDRESS:
            spelled.append(str(node))
        elif node and kind is None and apart:
            spelled += map(str, astuple(node))
        else:
            is_address = "@" in rest[0] or (len(rest) == 1 and rest[0].count(":") == 1)
            if apart and is_address and "-" not in (rest[0][0], spelled[-1][:1]):
                read(WordKind.ADDRESS, rest[0])
            spelled.append(rest[0])
            size = 1
        del rest[:size]
    return spelled[1:]


def _first_node(words: Sequence[str]) -> tuple[NodeInfo | None, int]:
    """Return the node that the words begin with, if any, and its number of words."""
    for size, word in enumerate(words[:3], 1):
        if word.startswith("-"):
            break
        with suppress(ConfigError):
            return NodeInfo.parse(" ".join(words[:size])), size
    return None, 0


def _given(
    arguments: Iterable[Argument], options: Iterable[Option], found: dict[str, Any]
) -> dict[str, Any]:
    """Return the values that were given, by name."""
    values: dict[str, Any] = {}
    for option in options:
        value = _option_value(option, found, None)
        if value is not None and value is not False:  # 0 is a value
            values[option.name] = value
    for argument in arguments:
        value = _argument_value(argument, found[f"argument {argument.name}"])
        if value is None:
            continue
        if argument.name in values:
            raise UsageError(f"{argument.name} was given twice")
        values[argument.name] = value
    return values


def _check_whole_address(arguments: Iterable[Argument], found: dict[str, Any]) -> None:
    """Check that a host and a port are given together, or are both looked up.

    Args:
        arguments: The arguments of the command.
        found: The words that argparse has found for them.

    Raises:
        UsageError: Only the host is given.
    """
    parts = [a for a in arguments if a.looked_up and a.kind is not WordKind.TRIPLE]
    missing = [a.shown for a in parts if found[f"argument {a.name}"] is None]
    if 0 < len(missing) < len(parts):
        raise UsageError(f"missing {', '.join(missing)}")


def _option_value(option: Option, found: dict[str, Any], default: Any) -> Any:
    value = found[f"option {option.name}"]
    if option.kind is None:
        return value
    if value is None:
        return default
    if option.words and value not in option.words:
        expected = ", ".join(option.words)
        raise UsageError(
            f"{option.flags[-1]}: expected one of {expected}, not {value!r}"
        )
    try:
        if option.repeats:
            return [read(option.kind, word) for word in value]
        return read(option.kind, value)
    except UsageError as error:
        # The flag says already what the value is: "--port: 'x' is not …".
        text = re.sub(r"^[a-z ]+ (?=')", "", str(error))
        raise UsageError(f"{option.flags[-1]}: {text}") from error


def _argument_value(argument: Argument, value: Any) -> Any:
    if argument.kind is WordKind.TRIPLE:
        return _triples(value, bare=argument.looked_up)
    if isinstance(value, list):
        return [read(argument.kind, word) for word in value]
    if value is None:
        return None
    if argument.kind in _NUMBERS:
        return _number(argument, value)
    if argument.words and value not in argument.words:
        expected = " or ".join(argument.words)
        raise UsageError(
            f"expected {expected}, not {value!r}{did_you_mean(value, argument.words)}"
        )
    return read(argument.kind, value)


def _number(argument: Argument, word: str) -> Any:
    try:
        return read(argument.kind, word)
    except UsageError as error:
        raise UsageError(f"{argument.name}: {error}") from error


def _triples(words: list[str], *, bare: bool) -> list[list[Any]]:
    """Return the words as `[[id, host, port], …]`.

    Args:
        words: The words.
        bare: Whether an id may stand without host and port; it becomes `[id]`.

    Raises:
        UsageError: A node is not complete.
    """
    kinds = (WordKind.NODE, WordKind.HOST, WordKind.PORT)
    found = []
    rest = list(words)
    while rest:
        size = 1 if bare and not (len(rest) > 2 and rest[2].isdigit()) else 3
        node, rest = rest[:size], rest[size:]
        if len(node) < size:
            raise UsageError(
                f"each node needs an id, a host and a port; {' '.join(node)!r} is not "
                "complete"
            )
        found.append([read(k, word) for k, word in zip(kinds, node, strict=False)])
    return found


def _times(argument: Argument) -> str:
    """Return how many words argparse shall expect for an argument."""
    optional = argument.looked_up and argument.times == "once"
    return "perhaps" if optional else argument.times


class _Parser(argparse.ArgumentParser):
    """argparse with its own error messages, which are raised and not printed.

    Args:
        hint: The hint for an error.
        about_options: The hint for an error about an option.
    """

    def __init__(self, hint: str, about_options: str) -> None:
        # Without a `usage`, argparse would compose one for each line, although it is never shown.
        super().__init__(prog=PROGRAM, usage="", add_help=False, allow_abbrev=False)
        self._hint = hint
        self._about_options = about_options
        self._flags: list[str] = []

    def add(self, option: Option) -> None:
        self._flags += option.flags
        action = "append" if option.repeats else "store"
        self.add_argument(
            *option.flags,
            # Apart from arguments: `insert` has a port beside `--port`.
            dest=f"option {option.name}",
            action="store_true" if option.kind is None else action,
        )

    def add_positional(self, argument: Argument) -> None:
        # Without a default, argparse lists an argument with nargs="*" as required.
        extra: dict[str, Any] = {"default": []} if argument.times == "any" else {}
        self.add_argument(
            f"argument {argument.name}",
            metavar=argument.shown,
            nargs=_ARITIES[_times(argument)],
            **extra,
        )

    def refuse(self, extra: list[str], before_end: Sequence[str]) -> None:
        """Raise for the words that are left over; an option among them is the cause."""
        for word in extra:
            if word in before_end and _OPTION.match(word):
                flag, near = _flag_of(word, self._flags)
                raise UsageError(f"unknown option {flag}{near}", self._about_options)
        if extra:
            raise UsageError(_too_many(extra), self._hint)

    def error(self, message: str) -> NoReturn:
        if (switch := _NO_SWITCH.match(message)) is not None:
            raise UsageError(f"{switch[1]} takes no value", self._about_options)
        valueless = _NO_VALUE.fullmatch(message)
        if valueless is not None:
            raise UsageError(f"{valueless[1]} needs a value", self._about_options)
        message = message.replace("the following arguments are required:", "missing")
        raise UsageError(message, self._hint)


def _join_conditions(values: dict[str, Any]) -> None:
    """Make one text of the words after the kind of `entity find`."""
    rest = values.pop("where")
    if values["action"] == "find":
        values["where"] = f"{values.pop('file', '')} {' '.join(rest)}"
    elif rest:
        raise UsageError(_too_many(rest))


def check_entity_words(values: Mapping[str, Any]) -> None:
    """Check the arguments and options that were given.

    Raises:
        UsageError: The action does not take one of them.
    """
    typed, name = f"entity {values['action']}", values["name"]
    action = ACTIONS[values["action"]]
    kind, slash, key = name.partition("/")
    if values["action"] == "check" and not is_place(values.get("file", "")):
        raise UsageError(
            f"{typed} takes a kind and module:Class, as in order shop:Order"
        )
    if values["action"] == "import" and "file" not in values:
        raise UsageError(f"{typed} needs a file, or - for standard input")
    if action.of_key and not key:
        raise UsageError(f"{typed} takes one entity, as {kind}/<key>, not {name!r}")
    if slash and not action.of_key:
        raise UsageError(f"{typed} takes a kind, as {kind}, not {name!r}")
    try:
        entity_name(kind, key) if slash else check_name(kind, "kind")
    except ConfigError as error:
        raise UsageError(str(error)) from error
    if "file" in values and not action.arguments[1:]:
        raise UsageError(_too_many([values["file"]]))
    for option in ENTITY.options:
        if option.name in values and option.name not in action.takes:
            raise UsageError(f"{typed} does not take {option.flags[-1]}")
