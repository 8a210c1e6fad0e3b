"""Tab completion: commands, their options, and names in the cluster.

Completion runs in the prompt's thread. It reads an immutable snapshot that was made
before. Only for stored names, and for the target of an action such as `stop`, does it wait for
the node, and not for long.
"""

from __future__ import annotations

import json
import re
from dataclasses import field
from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.parsing.command_table import COMMANDS, OUTPUT_OPTIONS, TIME_OPTIONS
from clusterkit.cluster.reserved_names import COMMAND
from clusterkit.frozen import frozen
from clusterkit.node.commands.specs.command import Argument, Command, View, WordKind
from clusterkit.node.commands.specs.entity import ACTIONS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

_WORD: Final = re.compile(r"""'[^']*'?|"(?:[^"\\]|\\.)*"?|\S+""")
"""A word, perhaps in quotes that are still open."""


@frozen(kw_only=True)
class NameSnapshot:
    """The names in the cluster a moment ago.

    Attributes:
        nodes: Host and port of each member, by id.
        actors: The actors of the connected node, each with the names of its handlers
            for `call` and `cast`.
        node: The name of the connected node.
        elsewhere: The same as `actors` for other nodes, by node; those whose actors are
            not known are left out.
        kinds: The same as `actors` for the kinds of entities.
        pools: The kinds that are pools.
        stored: Returns the names that begin with a text; see `stored_names`.
    """

    nodes: Mapping[str, tuple[str, int]]
    actors: Mapping[str, Mapping[str, tuple[str, ...]]] = field(default_factory=dict)
    node: str = ""
    elsewhere: Mapping[str, Mapping[str, Mapping[str, tuple[str, ...]]]] = field(
        default_factory=dict
    )
    kinds: Mapping[str, Mapping[str, tuple[str, ...]]] = field(default_factory=dict)
    pools: frozenset[str] = frozenset()
    stored: Callable[..., Sequence[str]] = field(
        default=lambda _, **__: (), compare=False
    )

    @classmethod
    def of(
        cls,
        node: str,
        nodes: list[dict[str, Any]],
        actors: list[dict[str, Any]],
        elsewhere: Mapping[str, list[dict[str, Any]]],
        kinds: Sequence[dict[str, Any]] = (),
    ) -> NameSnapshot:
        """Return the snapshot for a node's answers to `nodes`, `actors` and `entities`."""
        return cls(
            nodes={row["id"]: (row["host"], row["port"]) for row in nodes},
            actors=_handlers_of(actors),
            node=node,
            kinds=_handlers_of(kinds),
            pools=frozenset(row["name"] for row in kinds if row.get("is_pool")),
            elsewhere={name: _handlers_of(rows) for name, rows in elsewhere.items()},
        )


def _handlers_of(
    actors: Sequence[dict[str, Any]],
) -> dict[str, dict[str, tuple[str, ...]]]:
    return {
        row["name"]: {by: tuple(row.get(by, ())) for by in ("call", "cast")}
        for row in actors
    }


NOTHING_KNOWN = NameSnapshot(nodes={})


@frozen
class Offer:
    """A word that may be completed at the cursor.

    Attributes:
        word: The whole word.
        typed: The part of it that is typed already.
        help: A short explanation.
    """

    word: str
    typed: str
    help: str = ""


def offers(line: str, known: NameSnapshot) -> list[Offer]:
    """Return the possible completions of the last word of `line`.

    Args:
        line: The text before the cursor.
        known: The names in the cluster.
    """
    words = _WORD.findall(line)
    typed = words.pop() if words and line.endswith(words[-1]) else ""
    quote = typed[:1] if typed[:1] in ("'", '"') else ""
    meant = typed.removeprefix(quote)
    if quote == '"':
        meant = re.sub(r'\\(["\\])', r"\1", meant)
    return [
        Offer(_quoted(word, quote), typed, meaning)
        for word, meaning in candidates(words, meant, known)
        if word.startswith(meant)
    ]


def _quoted(word: str, quote: str) -> str:
    """Return a word as it is typed. A key may have spaces; `kind/` stays open for one."""
    if not quote and not re.search(r"""[\s'"\\]""", word):
        return word
    quoted = f"'{word}'"
    if quote == '"' or "'" in word:
        quoted = json.dumps(word, ensure_ascii=False)
    return quoted[:-1] if word.partition("/")[1:] == ("/", "") else quoted


def candidates(
    words: Sequence[str], typed: str, known: NameSnapshot
) -> Iterator[tuple[str, str]]:
    """Yield the words that may follow `words`, each with its meaning.

    Args:
        words: The command and the words after it.
        typed: The beginning of the next word, without quotes. Not all words begin so.
        known: The names in the cluster.
    """
    if not words:
        yield from _commands()
        return
    command = COMMANDS.get(words[0])
    if command is None:
        return
    if typed.startswith("-"):
        for option in (*command.options, *OUTPUT_OPTIONS, *TIME_OPTIONS):
            for flag in option.flags:
                yield flag, option.help
        return
    for option in command.options:
        if option.kind is not None and words[-1] in option.flags:
            yield from ((word, "") for word in option.words)
            yield from _entities(option.kind, typed, known)
            return
    yield from _argument_words(command, _positionals(command, words[1:]), typed, known)


def _argument_words(
    command: Command, places: Sequence[str], typed: str, known: NameSnapshot
) -> Iterator[tuple[str, str]]:
    if command.view is View.ENTITY and places[1:] and places[0] == "find":
        yield from ((word, "") for word in known.stored(typed, query_of=places[1]))
        return
    argument = _argument_at(command, len(places))
    if argument is None:
        return
    if argument.kind is WordKind.EVENT:
        yield from _handlers(command.name, places[0], known)
    elif argument.kind is WordKind.ACTOR:
        yield from ((name, "") for name in known.stored(typed, actors_to=command.name))
    elif command.view is View.HELP and len(places) == 1:
        actions = COMMANDS.get(places[0], command).actions
        yield from ((word, action.help) for word, action in actions.items())
    elif command.view is View.ENTITY and len(places) == 1:
        of_key = places[0] in ACTIONS and ACTIONS[places[0]].of_key
        kind = WordKind.RECEIVER if of_key else WordKind.ENTITY_KIND
        for name, _ in _entities(kind, typed, known):
            yield f"{name}/" if of_key and "/" not in name else name, ""
    else:
        yield from _values(argument, places, typed, known)


def _entities(
    kind: WordKind, typed: str, known: NameSnapshot
) -> Iterator[tuple[str, str]]:
    """Offer kinds of entities, and after a slash their keys, where a word may be one."""
    if "/" in typed:
        if (prefix := typed.partition("/")[0]) in known.pools:
            yield f"{prefix}/", "a pool"  # it has no keys
        elif kind in (WordKind.RECEIVER, WordKind.TARGET):
            yield from ((name, "") for name in known.stored(typed))
    elif kind in (WordKind.RECEIVER, WordKind.ENTITY_KIND):
        yield from ((name, "") for name in sorted({*known.kinds, *known.stored(typed)}))


def _commands() -> Iterator[tuple[str, str]]:
    for command in COMMANDS.at_prompt.values():
        yield command.name, command.help


def _positionals(command: Command, words: Sequence[str]) -> list[str]:
    """Return the words that are neither options nor values of options."""
    valued = {
        flag
        for option in (*command.options, *TIME_OPTIONS)
        if option.kind is not None
        for flag in option.flags
    }
    found, skip = [], False
    for word in words:
        if skip or word in valued:
            skip = not skip
        elif not word.startswith("-"):
            found.append(word)
    return found


def _argument_at(command: Command, place: int) -> Argument | None:
    """Return the argument at a position; None after the last one."""
    if place < len(command.arguments):
        return command.arguments[place]
    last = command.arguments[-1] if command.arguments else None
    return last if last is not None and last.times in {"any", "some"} else None


def _values(
    argument: Argument, before: Sequence[str], typed: str, known: NameSnapshot
) -> Iterator[tuple[str, str]]:
    yield from ((word, "") for word in argument.words)
    yield from _entities(argument.kind, typed, known)
    match argument.kind:
        case WordKind.COMMAND:
            yield from _commands()
        case WordKind.TARGET:
            yield from _targets(typed, known)
        case WordKind.LIMIT:
            yield from ((name, "") for name in known.stored(typed, of_limits=True))
        case WordKind.TRIPLE:
            yield from _node_part(before[len(before) // 3 * 3 :], known)
        case WordKind.NODE | WordKind.HOST | WordKind.PORT:
            yield from _node_part(before, known)


def _node_part(before: Sequence[str], known: NameSnapshot) -> Iterator[tuple[str, str]]:
    """Offer the ids of all nodes; after an id, its host and then its port."""
    if not before:
        for name, (host, port) in known.nodes.items():
            yield name, f"{host}:{port}"
    elif (address := known.nodes.get(before[0])) is not None and len(before) <= 2:
        yield str(address[len(before) - 1]), ""


def _handlers(by: str, target: str, known: NameSnapshot) -> Iterator[tuple[str, str]]:
    """Offer the handlers of an actor or entity."""
    actor, _, node = target.strip("'\"").partition("@")
    here = node in {"", known.node}
    actors = known.actors if here else known.elsewhere.get(node, {})
    if "/" in actor:
        actors, actor = known.kinds, actor.partition("/")[0]
    for name in actors.get(actor, {}).get(by, ()):
        yield name, ""


def _targets(typed: str, known: NameSnapshot) -> Iterator[tuple[str, str]]:
    """Offer the actors of the connected node, then those of others as `name@node`.

    After `name@`, offer the nodes that may have such an actor. Kinds of entities are
    offered as `kind/`.
    """
    actor, at, _ = typed.partition("@")
    if "/" in actor:
        return  # a key follows
    if at:
        for node in known.nodes:
            if actor in known.elsewhere.get(node, {actor: {}}):
                yield f"{actor}@{node}", ""
        return
    for name in known.actors:
        yield name, ""
    for kind in known.kinds:
        yield f"{kind}/", "a pool" if kind in known.pools else "an entity; add its key"
    for node, actors in known.elsewhere.items():
        for name in actors:
            if name != COMMAND:  # each node has one, and it cannot be called
                yield f"{name}@{node}", ""
