"""Parse command lines, without argparse's guesses."""

from __future__ import annotations

import shlex

import pytest

from clusterkit import load_settings
from clusterkit.cli.errors import UsageError
from clusterkit.cli.parsing.parser import parse, parse_line
from clusterkit.names import NodeInfo


def values(line):
    return parse(line.split()).values


def options(line):
    return parse(line.split()).options


def complaint(line):
    with pytest.raises(UsageError) as caught:
        parse(line.split())
    return str(caught.value)


@pytest.mark.parametrize("line", ["-p 9000 ping", "ping -p 9000", "ping --port=9000"])
def test_connection_options_stand_before_and_after_the_command(line):
    request = parse(line.split())
    assert (request.command.name, request.options["node_port"]) == ("ping", 9000)


@pytest.mark.parametrize("line", ["-p9000 ping", "--port=9000 ping", "ping -p9000"])
def test_a_value_may_follow_its_option_without_a_space(line):
    assert options(line)["node_port"] == 9000


def test_an_argument_named_port_does_not_change_the_connection():
    request = parse(["-p", "9000", "insert", "x", "h", "1"])
    assert (request.values["port"], request.options["node_port"]) == (1, 9000)


def test_a_port_before_run_is_the_port_to_listen_on():
    assert values("-p 9000 run foo") == {"name": "foo", "port": 9000}


def test_the_default_destination_is_the_local_node():
    found = options("ping")
    assert found["hostname"] == "127.0.0.1"
    assert (found["node_port"], found["timeout"], found["instance"]) == (
        7022,
        5.0,
        None,
    )


def test_json_is_accepted_after_the_command():
    assert options("ping --json")["json"] is True


@pytest.mark.parametrize(
    ("line", "near"), [("--host h ping", "--hostname"), ("ping --jso", "--json")]
)
def test_options_are_not_abbreviated(line, near):
    assert complaint(line).endswith(f"did you mean {near}?")


def test_options_may_stand_between_nodes():
    found = values("minsert a h 1 -f b h 2")
    assert found == {"force": True, "nodes": [["a", "h", 1], ["b", "h", 2]]}


@pytest.mark.parametrize("line", ["minsert a h 1 b", "minsert a h", "minsert a"])
def test_an_incomplete_node_is_refused(line):
    assert "is not complete" in complaint(line)


def test_a_command_may_have_its_own_options():
    assert values("insert x h 1 -w 2")["weight"] == 2


@pytest.mark.parametrize("word", ["0", "-1", "1.5", "NaN", "heavy"])
def test_a_weight_is_a_whole_number_from_1(word):
    message = f"--weight: {word!r} is not a whole number from 1"
    assert complaint(f"insert x h 1 -w {word}") == message
    assert complaint(f"update x h 1 -- {word}") == message.removeprefix("--")


@pytest.mark.parametrize("line", ["update a h 1 64", "update a h 1 -w 64"])
def test_update_takes_its_weight_by_position_or_option(line):
    assert values(line)["weight"] == 64


def test_a_weight_given_twice_is_refused():
    assert complaint("update a h 1 64 -w 65") == "weight was given twice"


def test_options_without_a_value_are_not_sent():
    assert values("insert x h 1") == {"id": "x", "host": "h", "port": 1}


def test_options_for_display_are_not_sent():
    request = parse(["inspect", "--points"])
    assert (request.values, request.view) == ({}, {"points": True})


@pytest.mark.parametrize("port", ["0", "65536", "abc", "-1", "1.5", "NaN"])
def test_an_invalid_port_is_refused_as_argument_and_option(port):
    for line in (f"insert a h {port}", f"--port={port} ping", f"minsert a h {port}"):
        assert "is not a whole number from 1 to 65535" in complaint(line)


def test_run_accepts_port_0():
    assert values("run foo -p 0") == {"name": "foo", "port": 0}


@pytest.mark.parametrize("seconds", ["0", "-1", "nan", "inf", "soon"])
def test_an_invalid_timeout_is_refused(seconds):
    assert "is not a number of seconds" in complaint(f"--timeout={seconds} ping")


def test_missing_arguments_are_named():
    assert complaint("insert x") == "missing <host>, <port>"


def test_optional_arguments_are_not_reported_as_missing():
    assert complaint("call x") == "missing <event>"


def test_too_many_words_are_refused():
    assert complaint("get a b") == "too many words: b"


def test_an_error_shows_the_usage_of_the_command():
    with pytest.raises(UsageError) as caught:
        parse(["get"])
    assert caught.value.hint == "usage: cluster-cli get <id>"


def test_an_unknown_command_gets_a_suggestion_and_the_list_of_commands():
    with pytest.raises(UsageError) as caught:
        parse(["inser", "x", "h", "1"])
    assert str(caught.value) == "unknown command 'inser'; did you mean insert?"
    assert caught.value.hint.startswith("commands: inspect nodes ping")


def test_an_option_of_a_command_must_follow_it():
    assert complaint("-f leave") == "option -f comes after its command"


def test_an_invalid_name_is_refused():
    assert "node id 'b@r' is not valid" in complaint("get b@r")


def test_brackets_around_an_ipv6_host_are_removed():
    assert values("meet bar [::1] 7023")["host"] == "::1"


def test_json_arguments_are_parsed():
    found = parse(["call", "c@bar", "add", "5", "-3", '{"a": [1]}', '"5"', "null"])
    assert found.values["args"] == [5, -3, {"a": [1]}, "5", None]


@pytest.mark.parametrize("word", ["hello", "NaN", "-Infinity", "a:b", "1x"])
def test_an_argument_that_is_not_json_is_text(word):
    assert parse(["call", "c", "e", "--", word]).values["args"] == [word]


@pytest.mark.parametrize("word", ['{"a": ', "[1, 2", '"open', "[" * 100_000])
def test_broken_json_is_refused(word):
    with pytest.raises(UsageError, match="is not JSON"):
        parse(["call", "c", "e", word])


def test_after_two_dashes_arguments_may_begin_with_a_dash():
    found = parse(["call", "c", "e", "--", "-p", "--json"])
    assert found.values["args"] == ["-p", "--json"]
    assert found.options["json"] is False


def test_a_count_of_0_is_refused():
    assert values("find key 3")["n"] == 3
    assert complaint("find key 0") == "n: '0' is not a whole number from 1"
    assert complaint("update a b 1 0") == "weight: '0' is not a whole number from 1"


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--port abc nodes", "--port: 'abc' is not a whole number from 1 to 65535"),
        ("-p abc nodes", "--port: 'abc' is not a whole number from 1 to 65535"),
        ("-I b@d nodes", "--instance: 'b@d' is not valid: use "),
        ("run foo --pfactor x", "--pfactor: 'x' is not a whole number from 0"),
        ("run foo --meet x", "--meet: 'x' is not id@host:port"),
    ],
)
def test_the_error_for_an_invalid_value_names_the_option(line, message):
    assert complaint(line).startswith(message)


@pytest.mark.parametrize("line", ["--foo nodes", "-f leave", "-p abc"])
def test_an_error_before_the_command_points_to_help(line):
    with pytest.raises(UsageError) as caught:
        parse(line.split())
    assert caught.value.hint.endswith("see cluster-cli --help")


@pytest.mark.parametrize(
    "line", ["--port abc nodes", "nodes --timeout 0", "nodes --foo", "find x --port"]
)
def test_an_error_in_a_common_option_points_to_help(line):
    with pytest.raises(UsageError) as caught:
        parse(line.split())
    first, *_, last = caught.value.hint.splitlines()
    assert first.startswith("usage: cluster-cli ")
    assert last == "see cluster-cli --help"


@pytest.mark.parametrize(
    ("typed", "host"),
    [
        ("bar@127.0.0.1:7023", "127.0.0.1"),
        ("bar 127.0.0.1:7023", "127.0.0.1"),
        ("bar example.org 7023", "example.org"),
        ("' bar  example.org\t7023 '", "example.org"),
        ("bar@[::1]:7023", "::1"),
        ("bar [::1]:7023", "::1"),
        ("bar [::1] 7023", "::1"),
        ("bar fe80::1:80 7023", "fe80::1:80"),
    ],
)
def test_each_command_takes_each_form_of_a_node(typed, host):
    def values(line):
        return parse(shlex.split(line.format(typed))).values

    node = {"id": "bar", "host": host, "port": 7023}
    assert parse_line(["meet", *shlex.split(typed)]).values == node
    assert values("remove -f {} -p 7022") == node | {"force": True}
    assert values("insert -w 64 {}") == node | {"weight": 64}
    triple = [*node.values()]
    assert values("mremove a {0} b {0}") == {"nodes": [["a"], triple, ["b"], triple]}
    seed = str(NodeInfo(**node))
    expected = {"name": "foo", "meet": [seed, seed]}
    assert values("run --meet {0} --meet {0} foo") == expected
    assert values("run foo --meet {0} --meet {0}") == expected


def test_other_words_that_look_like_a_node_stay_as_they_are():
    assert "x@y:1" in options("meet -a x@y:1 bar@h:2").values()
    assert parse(["call", "a", "b", "x@y:1", "c", "7"]).words == ("x@y:1", "c", "7")
    assert "secret" not in complaint("meet bar h 1 --cooky top@secret")


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("meet bar@h", "'h' is not host:port"),
        ("meet -p 1 h:7023", "id@host:port"),
        ("meet bar@::1:7023", "write an IPv6 host in brackets"),
        ("meet bar@h:70000", "port 70000 is not a whole number"),
        ("meet bar h:1 2", "too many words: 2"),
        ("run foo --meet bar h", "too many words: h"),
    ],
)
def test_a_node_that_is_not_whole_is_refused(line, error):
    assert error in complaint(line)


def test_an_ipv6_host_is_not_mistaken_for_host_and_port():
    assert complaint("meet bar ::1") == "missing <port>"


def test_a_long_usage_is_wrapped():
    with pytest.raises(UsageError) as caught:
        parse(["run", "--port", "x"])
    lines = caught.value.hint.splitlines()
    assert lines[0].startswith("usage: cluster-cli run [--config <path>]")
    assert len(lines) > 3
    assert all(line.startswith("       [") for line in lines[1:-1])


@pytest.mark.parametrize(
    ("word", "hint"),
    [
        ("clear", ""),  # does not suggest `leave`
        ("leav", "; did you mean leave?"),
        ("laeve", "; did you mean leave?"),
        ("reomve", "; did you mean remove?"),
        ("nodse", "; did you mean nodes?"),
        ("NODES", "; did you mean nodes?"),
        ("Leave", "; did you mean leave?"),
    ],
)
def test_commands_with_an_effect_are_suggested_only_for_typing_errors(word, hint):
    with pytest.raises(UsageError) as caught:
        parse_line([word])
    assert str(caught.value) == f"unknown command {word!r}{hint}"


def test_a_dash_in_place_of_hyphens_is_named():
    for line in ("leave \u2013force", "\u2013p 7022 nodes"):
        assert complaint(line).endswith("; write - or -- in place of \u2013")


def test_the_prompt_explains_where_connection_options_belong():
    with pytest.raises(UsageError, match="leave the prompt and type cluster-cli -p"):
        parse_line(["-p", "7023", "nodes"])
    with pytest.raises(UsageError, match=r"^a command comes first, not --json$"):
        parse_line(["--json", "nodes"])


def test_pfactor_may_be_0():
    assert values("run foo --pfactor 0")["pfactor"] == 0


def test_run_accepts_several_actors_and_nodes_to_meet():
    found = values("run foo --actor a=m:A --actor b=m:B --meet x@h:1 --meet y@h:2")
    assert found["actors"] == ["a=m:A", "b=m:B"]
    assert found["meet"] == ["x@h:1", "y@h:2"]


def test_a_node_to_meet_needs_a_port():
    assert "host:port" in complaint("run foo --meet bar@h")


def test_run_refuses_connection_options():
    assert complaint("run foo -I foo") == "unknown option -I"


def test_cookie_accepts_new_and_rotate():
    assert values("cookie new") == {"action": "new"}
    assert complaint("cookie old").startswith("expected new or rotate, not 'old'")


def test_cookie_rotate_accepts_connection_options():
    request = parse(
        ["-p", "7023", "cookie", "rotate", "here", "--all", "--timeout", "2"]
    )
    assert request.values == {"action": "rotate", "path": "here", "all": True}
    assert (request.options["node_port"], request.options["timeout"]) == (7023, 2)


@pytest.mark.parametrize(
    "line", ["-h", "--help", "--json -h", "insert --help", "-h ping"]
)
def test_help_needs_no_arguments(line):
    assert parse(line.split()).page == "help"


def test_without_a_command_there_is_a_prompt():
    request = parse(["-p", "9000"])
    assert (request.command, request.options["node_port"]) == (None, 9000)


@pytest.mark.parametrize("line", ["--version", "-p 1 --version", "--version ping"])
def test_version_is_shown_whatever_the_command(line):
    assert parse(line.split()).page == "version"


def test_an_option_without_its_value_is_refused():
    assert complaint("-p") == "--port needs a value"
    assert complaint("find x --timeout") == "--timeout needs a value"


@pytest.mark.parametrize("name", ["run", "cookie"])
def test_the_prompt_refuses_shell_commands(name):
    with pytest.raises(UsageError, match="does not work at the prompt"):
        parse_line([name, "new"])


def test_the_prompt_does_not_suggest_shell_commands():
    with pytest.raises(UsageError) as caught:
        parse_line(["runn"])
    assert "run" not in caught.value.hint.split()


def test_the_prompt_refuses_connection_options():
    with pytest.raises(UsageError, match="unknown option -p"):
        parse_line(["ping", "-p", "1"])


def test_a_line_at_the_prompt_may_have_json_and_timeout():
    found = parse_line(["ping", "--json", "--timeout", "2"]).options
    assert found == {"json": True, "timeout": 2.0}


@pytest.mark.parametrize(
    ("target", "message"),
    [
        ("a b@c", "actor name 'a b' is not valid"),
        ("a@b d", "node id 'b d' is not valid"),
        ("a@127.0.0.1:7023", "'a@127.0.0.1:7023' has an address but no node name"),
        ("a@b@h", "'h' is not host:port"),
    ],
)
def test_a_target_is_checked_before_it_is_sent(target, message):
    with pytest.raises(UsageError) as caught:
        parse(["call", target, "e"])
    assert str(caught.value).startswith(message)


@pytest.mark.parametrize(
    ("word", "command"),
    [("quit", "exit"), ("q", "exit"), ("bye", "exit"), ("?", "help"), ("h", "help")],
)
def test_a_command_may_have_the_name_that_other_programs_use(word, command):
    assert parse_line([word]).command.name == command
    assert parse([word]).command.name == command


def test_a_line_copied_from_a_shell_works_at_the_prompt():
    assert parse_line(["cluster-cli", "nodes"]).command.name == "nodes"


def test_the_address_of_a_member_may_be_left_out():
    assert values("remove bar") == {"id": "bar"}
    assert values("update bar -w 3") == {"id": "bar", "weight": 3}
    found = values("mremove bar baz h 1 qux")
    assert found == {"nodes": [["bar"], ["baz", "h", 1], ["qux"]]}


def test_a_host_without_a_port_is_incomplete():
    assert complaint("remove bar example.org") == "missing <port>"
    assert complaint("update bar example.org") == "missing <port>"


def test_the_setting_takes_each_form_of_a_node(monkeypatch):
    monkeypatch.setenv("CLUSTERKIT_MEET", "a@h:1, b h:2, c ::1 3")
    seeds = load_settings(name="foo")["meet"]
    assert [*map(str, seeds)] == ["a@h:1", "b@h:2", "c@[::1]:3"]


def test_lines_share_a_parser_but_no_values(monkeypatch):
    bare = ["call", "echo", "ping"]
    expected = parse_line(bare)
    monkeypatch.delattr("clusterkit.cli.parsing.parser._Parser")
    parse_line(bare).values["args"].append("changed")
    assert parse_line([*bare, "--json", "1"]).values["args"] == [1]
    for wrong in ["call"], [*bare, "--timeout"]:
        with pytest.raises(UsageError):
            parse_line(wrong)
    assert parse_line(bare) == expected
