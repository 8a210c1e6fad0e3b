"""JSON lines, exit statuses, and what is printed on stdout and stderr."""

from __future__ import annotations

import io
import json
from contextlib import redirect_stdout

import pytest

import clusterkit.errors as e
from clusterkit.cli.errors import UsageError
from clusterkit.cli.output.printer import Failure, Output, result_line
from clusterkit.cli.parsing.parser import parse
from clusterkit.node.commands.dispatcher import CommandRefused

STATUSES = {
    e.RingError("x"): 1,
    e.NotInRing("x"): 1,
    e.ConfigError("x"): 2,
    UsageError("x"): 2,
    e.NodeDown("x"): 3,
    e.NodeUnknown("x"): 3,
    e.WrongCookie("x"): 4,
    e.CallTimeout("x"): 5,
    e.RemoteFault("ValueError", "x"): 1,
}


def test_a_result_is_one_line_of_json():
    line = result_line({"b": 1, "a": [True, None, "é\n"]})
    assert line == '{"ok": true, "data": {"b": 1, "a": [true, null, "\\u00e9\\n"]}}'


def test_a_missing_result_is_null():
    assert result_line(None) == '{"ok": true, "data": null}'


def test_an_error_is_one_line_of_json():
    line = Failure.of(e.NotInRing("'bar' is not defined in this ring.")).line()
    assert line == (
        '{"ok": false, "error": {"message": "\'bar\' is not defined in this ring.", '
        '"_error": true, "code": "not_in_ring"}}'
    )


@pytest.mark.parametrize("error", STATUSES, ids=lambda error: type(error).__name__)
def test_each_error_has_its_exit_status(error):
    assert Failure.of(error).status == STATUSES[error]


def test_a_refusal_by_the_node_keeps_its_text_code_and_status():
    failure = Failure.of(CommandRefused("timeout", "no answer", 5))
    assert failure == Failure("no answer", "timeout", 5)


def test_a_rejection_by_an_actor_has_status_1_whatever_its_code():
    class Late(e.Rejected):
        code = "timeout"

    assert Failure.of(Late("too late")) == Failure("too late", "timeout", 1)


def test_without_a_terminal_the_result_is_json(capsys):
    Output().result(parse(["ping"]), "pong")
    assert capsys.readouterr() == ('{"ok": true, "data": "pong"}\n', "")


def test_without_a_terminal_an_error_goes_to_both_streams(capsys):
    status = Output().error(UsageError("no such thing", "usage: …"))
    printed = capsys.readouterr()
    assert status == 2
    assert json.loads(printed.out)["error"]["code"] == "usage"
    assert printed.err == "cluster-cli: no such thing\nusage: …\n"


def test_an_event_is_printed_without_ok_and_data(capsys):
    Output().event({"event": "link_up", "time": "now"})
    assert capsys.readouterr().out == '{"event": "link_up", "time": "now"}\n'


class Terminal(io.StringIO):
    """Text output that claims to be a terminal."""

    def isatty(self):
        return True


def on_terminal():
    """Redirect stdout to a `Terminal`; yield it."""
    return redirect_stdout(Terminal())


def test_a_terminal_gets_text():
    with on_terminal() as terminal:
        Output(environ={}).result(parse(["ping"]), "pong")
    assert terminal.getvalue() == "pong\n"


def test_a_terminal_gets_json_with_the_option():
    with on_terminal() as terminal:
        Output(as_json=True).result(parse(["ping"]), "pong")
    assert terminal.getvalue() == '{"ok": true, "data": "pong"}\n'


def test_on_a_terminal_an_error_is_printed_once(capsys):
    with on_terminal() as terminal:
        Output().error(e.NodeDown("gone"))
    assert terminal.getvalue() == ""
    assert capsys.readouterr().err == "cluster-cli: gone\n"


@pytest.mark.parametrize(
    ("environ", "coloured"),
    [
        ({}, True),
        ({"NO_COLOR": "1"}, False),
        ({"NO_COLOR": ""}, True),  # see no-color.org
        ({"TERM": "dumb"}, False),
    ],
)
def test_colours_can_be_turned_off(environ, coloured):
    with on_terminal() as terminal:
        Output(environ=environ).result(parse(["weights"]), {"foo": 1})
    assert ("\x1b[" in terminal.getvalue()) is coloured


def test_the_prompt_does_not_repeat_the_name_of_the_program(capsys):
    with on_terminal():
        Output(at_prompt=True).error(e.NodeDown("gone"))
    assert capsys.readouterr().err == "gone\n"
