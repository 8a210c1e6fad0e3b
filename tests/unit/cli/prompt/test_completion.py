"""Tab completion."""

from __future__ import annotations

from dataclasses import replace

import pytest

from clusterkit.cli.prompt.completion import NOTHING_KNOWN, NameSnapshot, Offer, offers

KNOWN = NameSnapshot(
    nodes={"bar": ("10.0.0.2", 7023), "baz": ("10.0.0.3", 7024), "foo": ("::1", 7022)},
    actors={
        "command": {"call": (), "cast": ()},
        "counter": {"call": ("add", "take"), "cast": ("reset",)},
    },
    node="foo",
)


def words(line, known=KNOWN):
    return [offer.word for offer in offers(line, known)]


def test_the_beginning_of_a_command_is_completed():
    assert words("ins") == ["inspect", "insert"]


def test_an_empty_line_is_completed_with_every_command():
    found = words("")
    assert found[:2] == ["inspect", "nodes"]
    assert "run" not in found


def test_a_completion_has_the_typed_part_and_an_explanation():
    assert offers("pin", KNOWN) == [
        Offer(
            "ping",
            "pin",
            "Check that the node answers, and that its pools have started.",
        )
    ]


@pytest.mark.parametrize(
    "command", ["get", "has", "weight", "meet", "update", "remove"]
)
def test_member_ids_are_completed(command):
    assert words(f"{command} ba") == ["bar", "baz"]


def test_after_an_id_its_host_and_port_are_completed():
    assert words("update bar ") == ["10.0.0.2"]
    assert words("update bar 10.0.0.2 ") == ["7023"]
    assert words("update bar 10.0.0.2 7023 ") == []


def test_each_node_of_several_is_completed():
    assert words("mremove bar 10.0.0.2 7023 f") == ["foo"]
    assert words("mremove bar 10.0.0.2 7023 foo ") == ["::1"]


def test_options_of_the_command_are_completed():
    assert words("insert --") == ["--force", "--weight", "--json", "--timeout"]
    assert words("ping --f") == []


def test_options_and_their_values_are_not_counted_as_arguments():
    assert words("insert -f --weight 3 ba") == ["bar", "baz"]


def test_actors_are_completed_and_then_their_nodes():
    assert words("call cou") == ["counter"]
    assert words("call counter@b") == ["counter@bar", "counter@baz"]


def test_handlers_on_the_connected_node_are_completed():
    assert words("call counter ") == ["add", "take"]
    assert words("call counter a") == ["add"]
    assert words("cast counter ") == ["reset"]
    assert words("call counter@foo t") == ["take"]
    assert words("call counter add ") == []
    assert words("call counter@bar ") == []


def test_help_is_completed_with_commands():
    assert words("help wei") == ["weight", "weights"]


@pytest.mark.parametrize(
    "line", ["nonsense ", "get bar ", "ping x", "find us", "call count ad", "join ri"]
)
def test_free_text_is_not_completed(line):
    assert words(line) == []


def test_without_a_connection_commands_are_still_completed():
    assert words("wei", NOTHING_KNOWN) == ["weight", "weights"]
    assert words("get ", NOTHING_KNOWN) == []


def test_actors_of_other_nodes_are_completed_with_their_node():
    theirs = {"bar": {"clock": {"call": ("now",), "cast": ()}, "command": {}}}
    known = replace(KNOWN, elsewhere=theirs)
    assert words("call c", known) == ["command", "counter", "clock@bar"]
    assert words("call clock@b", known) == ["clock@bar", "clock@baz"]
    assert words("call counter@b", known) == ["counter@baz"]
    assert words("call clock@bar n", known) == ["now"]
