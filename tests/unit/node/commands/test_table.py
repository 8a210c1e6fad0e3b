"""The command table: what holds for every row, and how requests are checked."""

from __future__ import annotations

import pytest

from clusterkit.actors.handlers import LIFECYCLE
from clusterkit.cli.parsing.command_table import (
    COMMANDS,
    CONNECTION_OPTIONS,
    LOCAL,
    OUTPUT_OPTIONS,
)
from clusterkit.errors import ConfigError
from clusterkit.node.commands.server import CommandServer
from clusterkit.node.commands.specs.command import Where, WordKind
from clusterkit.node.commands.specs.ring import RING_CHANGES, RING_QUERIES
from clusterkit.node.commands.specs.table import MEMBER_QUERIES, OPERATIONS

ASKED = {c.handler: c for c in COMMANDS.values() if c.where is Where.NODE}
COMMON = {flag for o in (*CONNECTION_OPTIONS, *OUTPUT_OPTIONS) for flag in o.flags}


def test_names_are_unique():
    assert len(COMMANDS) == len(
        [*RING_QUERIES, *RING_CHANGES, *MEMBER_QUERIES, *OPERATIONS, *LOCAL]
    )


def test_the_server_has_a_handler_for_each_row():
    assert set(CommandServer._clusterkit_handlers) == set(ASKED)


@pytest.mark.parametrize("name", ASKED)
def test_a_handler_takes_the_arguments_of_its_row(name):
    command = ASKED[name]
    values = {argument.name: "x" for argument in command.arguments}
    values |= {option.name: 1 for option in command.options if not option.for_view}
    if command.timed:
        values["timeout"] = 1.0
    CommandServer._clusterkit_handlers[name].check([], values)


@pytest.mark.parametrize("name", ASKED)
def test_no_command_has_the_name_of_a_lifecycle_method(name):
    assert name not in LIFECYCLE


@pytest.mark.parametrize("name", ASKED)
def test_a_commands_options_do_not_hide_the_common_ones(name):
    own = [flag for option in ASKED[name].options for flag in option.flags]
    assert COMMON.isdisjoint(own)


@pytest.mark.parametrize("name", COMMANDS)
def test_only_the_last_argument_may_have_several_words(name):
    times = [argument.times for argument in COMMANDS[name].arguments]
    is_optional = times[-1:] == ["perhaps"]
    assert set(times[:-1]) <= {"once", "perhaps" if is_optional else "once"}
    assert times == sorted(times, key=lambda each: each != "once")


@pytest.mark.parametrize("name", COMMANDS)
def test_each_row_has_a_sentence_of_help_and_an_example(name):
    command = COMMANDS[name]
    assert command.help.endswith(".")
    assert command.example[0].split()[0] == name


@pytest.mark.parametrize("name", COMMANDS)
def test_commands_that_a_view_needs_too_need_no_arguments(name):
    needed = [a for beside in COMMANDS[name].beside for a in COMMANDS[beside].arguments]
    assert all(argument.times == "perhaps" for argument in needed)


def test_changes_of_the_ring_say_what_they_change():
    assert all(command.changes for command in RING_CHANGES)
    assert not any(command.changes for command in RING_QUERIES)


GOOD = {
    "get": {"id": "bar"},
    "insert": {"id": "bar", "host": "h", "port": 1},
    "update": {"id": "bar", "host": "h", "port": 1, "weight": 2},
    "minsert": {"nodes": [["bar", "h", 1], ("baz", "h", 2)]},
    "call": {"target": "c", "event": "e", "args": [1], "timeout": 1.0},
    "find": {"key": "k"},
    "nodes": {},
}


@pytest.mark.parametrize("name", GOOD)
def test_a_valid_request_is_accepted(name):
    COMMANDS[name].check((), GOOD[name])


@pytest.mark.parametrize(
    ("name", "values"),
    [
        ("get", {}),
        ("get", {"id": 5}),
        ("get", {"id": None}),
        ("get", {"id": ["bar"]}),
        ("insert", {"id": "bar", "host": "h", "port": "1"}),
        ("update", {"id": "bar", "host": "h", "port": 1, "weight": "2"}),
        ("minsert", {"nodes": "bar"}),
        ("minsert", {"nodes": [["bar", "h"]]}),
        ("minsert", {"nodes": ["bar"]}),
        ("call", {"target": "c", "event": "e", "args": [], "timeout": "1"}),
        ("call", {"target": "c", "event": "e", "args": []}),
        ("call", {"target": "c", "event": "e", "args": "x", "timeout": 1.0}),
    ],
)
def test_an_argument_of_the_wrong_type_is_refused(name, values):
    with pytest.raises(ConfigError):
        COMMANDS[name].check((), values)


def test_positional_arguments_are_refused():
    with pytest.raises(ConfigError, match="keyword arguments"):
        COMMANDS["get"].check(("bar",), {})


def test_every_kind_is_used():
    kinds = {a.kind for c in COMMANDS.values() for a in c.arguments}
    actions = [action for c in COMMANDS.values() for action in c.actions.values()]
    kinds |= {a.kind for action in actions for a in action.arguments}
    kinds |= {o.kind for c in COMMANDS.values() for o in c.options}
    kinds |= {o.kind for o in (*CONNECTION_OPTIONS, *OUTPUT_OPTIONS)}
    assert set(WordKind) - kinds == {WordKind.WORD} - kinds
