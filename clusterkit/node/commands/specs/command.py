"""The columns of the command table: names, arguments, options and help of a command.

The rows are in `commands.specs.table` and `cli.parsing.command_table`. The command line parses and
renders commands by them, and the command server checks requests.
"""

from __future__ import annotations

from dataclasses import field, replace
from enum import Enum, StrEnum
from typing import TYPE_CHECKING, Final, Literal, cast as typed

from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping


class WordKind(StrEnum):
    """What a word on the command line means: how it is parsed and completed.

    The values stand in usage lines.
    """

    NODE = "id"
    RING = "ring"
    HOST = "host"
    PORT = "port"
    ANY_PORT = "port|0"
    WEIGHT = "weight"
    COUNT = "n"
    WHOLE = "n|0"
    SECONDS = "seconds"
    KEY = "key"
    TARGET = "name[@node]"
    ACTOR = "actor[@node]"
    EVENT = "event"
    JSON = "json"
    COMMAND = "command"
    WORD = "word"
    COOKIE = "cookie"
    ADVERTISED = "host[:port]"
    PATH = "path"
    ADDRESS = "id@host:port"
    CLASS = "name=module:Class"
    ENTITY_KIND = "kind"
    RECEIVER = "kind[/key]"
    ENTITY = "kind/key"
    LIMIT = "limit"
    CONDITION = "field=value"
    ENTITY_CLASS = "[kind=]module:Class"
    PLACE = "module:Class"
    LOG_FORMAT = "text|json"
    TRIPLE = "id host port"
    URL = "url"
    STORE = "path|url"
    BIND = "host:port"


_NUMBERS = (int, float)
_TYPES: dict[WordKind, tuple[type, ...]] = {
    WordKind.PORT: (int,),
    WordKind.COUNT: (int,),
    WordKind.WEIGHT: _NUMBERS,
    WordKind.JSON: (list,),
    WordKind.TRIPLE: (list,),
}


class Where(Enum):
    """Which program carries out a command; the values stand in the reference page."""

    NODE = "the connected node"
    HERE = "the command line itself"
    SHELL = "the command line itself; not available at the prompt"
    BOTH = "the command line itself and the node; not available at the prompt"

    @property
    def at_prompt(self) -> bool:
        """Whether the command is available at the prompt."""
        return self in (Where.NODE, Where.HERE)


class View(Enum):
    """How a result is shown on a terminal; everywhere else it is JSON."""

    DONE = "ok"
    VALUE = "the JSON value"
    WORD = "the word"
    TREE = "a summary and a table of nodes"
    NODES = "a table of nodes"
    NODE = "the node's address"
    OWNERS = "the nodes' names, the preferred one first"
    WEIGHTS = "a table of weights"
    LINKS = "a table of links"
    ACTORS = "a table of actors"
    ACTOR = "the state, and a section for each list"
    TREE_OF_ACTORS = "a tree of actors"
    OUTCOME = "what has happened to the actor"
    SERVICES = "a table of providers"
    CHANNELS = "a table of channels"
    MASTERS = "a table of candidates"
    ENTITIES = "a table of kinds, and one of keys"
    ENTITY = "a table of keys, a stored state, or what was changed"
    POSTS = "a table of posts, and their errors"
    REMINDERS = "a table of reminders"
    TASKS = "groups of tasks, or a table of tasks and their errors"
    JOBS = "a table of jobs, and their errors"
    LOCKS = "a table of locks"
    LIMITS = "a table of limits; for one limit also its keys and holders"
    COOKIES = "a table of fingerprints"
    MEMBERS = "a table of members"
    WHY = "a line for each observation"
    STATE = "a table of keys"
    RING = "a picture of the ring, and a table of shares"
    EVENTS = "a line for each event"
    TOP = "a full screen of nodes and actors"
    TRACE = "a line for each message"
    SCRIPT = "the script"
    BENCH = "a table, and a histogram of the round trips"
    SETTINGS = "a table of settings"
    STORE = "the SQL, or a line about the store"
    HELP = "a help page"
    STORY = "a guided tour, and then a prompt"


@frozen(kw_only=True)
class Argument:
    """A positional argument of a command.

    Attributes:
        name: Its key in the request to the node.
        kind: How its words are parsed, and shown in usage lines.
        help: Its description.
        times: How many there are: exactly one (`once`), at most one (`perhaps`), any
            number (`any`), or at least one (`some`).
        words: The words that are allowed; empty for all.
        looked_up: Whether a user may leave it out, because it is part of a member's
            address. The command line asks the node for it, and always sends it.
    """

    name: str
    kind: WordKind
    help: str
    times: Literal["once", "perhaps", "any", "some"] = "once"
    words: tuple[str, ...] = ()
    looked_up: bool = False

    @property
    def shown(self) -> str:
        """Its placeholder in usage lines, as `<host>`."""
        return "|".join(self.words) or " ".join(f"<{w}>" for w in self.kind.split())

    @property
    def usage(self) -> str:
        """Its placeholder, with brackets and dots for how many there are."""
        shown = self.shown
        if self.looked_up:
            triples = "<id> [<host>] [<port>] …"
            return triples if self.kind is WordKind.TRIPLE else f"[{shown}]"
        return {
            "once": shown,
            "perhaps": f"[{shown}]",
            "any": f"[{shown} …]",
            "some": f"{shown} …",
        }[self.times]


@frozen(kw_only=True)
class Option:
    """An option of a command, with or without a value.

    Attributes:
        flags: Its spellings, short before long.
        name: Its key in the request to the node; by default `waits_for` for `--waits-for`.
        help: Its description.
        kind: How its value is parsed; None for a switch without a value.
        default: The default value that help shows.
        repeats: Whether it may be given several times.
        for_view: Whether it only changes what a terminal shows. It is not sent then.
        words: The values that are allowed; empty for all.
    """

    flags: tuple[str, ...]
    name: str = ""
    help: str
    kind: WordKind | None = None
    default: str | int | float | None = None
    repeats: bool = False
    for_view: bool = False
    words: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        name = self.name or self.flags[-1].removeprefix("--").replace("-", "_")
        object.__setattr__(self, "name", name)

    @property
    def usage(self) -> str:
        """The option as a usage line shows it."""
        value = "" if self.kind is None else f" <{self.kind}>"
        shown = f"[{'|'.join(self.flags)}{value}]"
        return f"{shown} …" if self.repeats else shown


YES: Final = Option(flags=("-y", "--yes"), help="Do not ask first.")


@frozen
class Action:
    """One action of a command, such as `import` of `entity`.

    Attributes:
        help: One sentence, for the list of actions.
        example: What is typed after the action.
        details: More sentences, for the action's help page.
        arguments: Its arguments, if they differ from the command's.
        takes: The names of its options. An option that no action names belongs to all actions.
        question: What a terminal asks before it deletes something; `{}` is the target.
        only_reads: Whether it changes nothing in the cluster.
    """

    help: str
    example: str = ""
    details: str = ""
    arguments: tuple[Argument, ...] = ()
    takes: tuple[str, ...] = ()
    question: str = ""
    only_reads: bool = False

    @property
    def of_key(self) -> bool:
        """Whether it is about one entity, `kind/key`."""
        return any(argument.kind is WordKind.ENTITY for argument in self.arguments)


@frozen(kw_only=True)
class Command:
    """One row of the command table.

    Attributes:
        name: What is typed.
        handler: The name of its handler in the command server; by default `name`.
        help: One sentence, for the list of commands.
        example: What is typed, and what the terminal shows then.
        arguments: Positional arguments; only the last may have several words.
        options: The options that only this command has.
        actions: What its first argument can be. Each has a help page.
        details: More sentences, for the command's help page.
        changes: What it changes; "" for nothing.
        data: A description of its result as JSON, for the reference page.
        view: How a terminal shows its result.
        beside: Other commands, without arguments, whose results the view needs too.
        for_people: Fields of its result that `--json` leaves out: only the view and
            completion need them.
        unchanged: What a terminal shows if the result is false; JSON has null then.
        timed: Whether the request has a `timeout` for the node to keep.
        extra_time: Seconds for which the node may work on it, beyond the tool's timeout.
        names_user: Whether the request has a `user`, for the log of a change.
        if_late: Text that a tool adds to its timeout error, if the command changes something.
        where: Which program carries it out.
    """

    name: str
    handler: str = ""
    help: str
    example: tuple[str, str]
    arguments: tuple[Argument, ...] = ()
    options: tuple[Option, ...] = ()
    actions: Mapping[str, Action] = field(default_factory=dict, compare=False)
    details: str = ""
    changes: str = ""
    data: str = "`null`"
    view: View = View.VALUE
    beside: tuple[str, ...] = ()
    for_people: tuple[str, ...] = ()
    unchanged: str = ""
    timed: bool = False
    extra_time: float = 0.0
    names_user: bool = False
    if_late: str = "it may still take effect"
    where: Where = Where.NODE

    def __post_init__(self) -> None:
        object.__setattr__(self, "handler", self.handler or self.name)

    def check(self, args: Collection[object], values: Mapping[str, object]) -> None:
        """Check the types of the arguments in a tool's request.

        Args:
            args: Positional arguments of the call; there must be none.
            values: Its keyword arguments.

        Raises:
            ConfigError: An argument is positional, missing or of the wrong type.
        """
        if args:
            raise ConfigError(f"{self.name} takes only keyword arguments")
        if self.timed and not isinstance(values.get("timeout"), _NUMBERS):
            raise ConfigError(f"{self.name} needs `timeout`, a number of seconds")
        for argument in self.arguments:
            value = values.get(argument.name)
            fits = isinstance(value, _TYPES.get(argument.kind, (str,)))
            if argument.kind is WordKind.TRIPLE:
                fits = fits and all(map(_is_triple, typed("list[object]", value)))
            if not fits and (argument.times != "perhaps" or value is not None):
                raise ConfigError(
                    f"{self.name}: {value!r} is not a valid {argument.kind}"
                )

    def narrowed(self, word: str) -> Command:
        """Return the row of one action, for its help page."""
        action, name = self.actions[word], f"{self.name} {word}"
        others = {each for other in self.actions.values() for each in other.takes}
        others -= set(action.takes)
        return replace(
            self,
            name=name,
            help=action.help,
            details=f"{action.details} See also `help {self.name}`.".strip(),
            example=(f"{name} {action.example}".strip(), ""),
            arguments=action.arguments or self.arguments[1:],
            options=tuple(o for o in self.options if o.name not in others),
            actions={},
            changes="",
        )

    @property
    def summary(self) -> str:
        """The usage line with `[options]` in place of the options."""
        options = ["[options]"] if self.options else []
        return " ".join([self.name, *options, *(a.usage for a in self.arguments)])

    @property
    def usage(self) -> str:
        """The usage line, without the program's name."""
        return " ".join(self.usage_parts)

    @property
    def usage_parts(self) -> list[str]:
        """The parts of the usage line; it may be wrapped only between them."""
        parts = [option.usage for option in self.options]
        parts += [argument.usage for argument in self.arguments]
        return [self.name, *parts]


def _is_triple(value: object) -> bool:
    return isinstance(value, (list, tuple)) and len(value) == 3
