"""`cluster-cli config`, and `run` with a file of settings and variables."""

from __future__ import annotations

import signal

import pytest
import trio

from clusterkit.cluster.ring.state_file import encode
from clusterkit.events import MemberUp

FILE = """\
name = "foo"
port = 0
ring = "of-file"
[config]
gossip_interval = 0.5
[actors]
mine = "actors_of_the_config_test:Mine"
"""


@pytest.fixture(autouse=True)
def folder(home, monkeypatch):
    """A temporary working folder with `node.toml`, which is only read if named."""
    monkeypatch.chdir(home)
    monkeypatch.delenv("CLUSTERKIT_COOKIE")
    (home / "node.toml").write_text(FILE)
    (home / "actors_of_the_config_test.py").write_text(
        "from clusterkit import GenServer\nclass Mine(GenServer): pass\n"
    )
    return home


@pytest.fixture
def show(cli):
    """Return the output of `config show` as `{name: (value, origin)}`."""

    async def run(*words):
        ran = await cli("config", "show", *words)
        assert ran.status == 0, ran
        return {row["name"]: (row["value"], row["origin"]) for row in ran.data}

    return run


async def test_defaults_are_shown(show, home):
    shown = await show("foo")
    assert shown["name"] == ("foo", "<id>")
    assert shown["port"] == (7022, "default")
    assert shown["config.call_timeout"] == (5.0, "default")
    assert shown["config.give_up_after"] == ("inf", "default")
    state = home / "state" / "clusterkit" / "ring" / "foo.state"
    assert shown["state"] == (str(state), "default")
    assert not state.parent.exists()


async def test_each_setting_is_shown_with_its_origin(show, monkeypatch):
    monkeypatch.setenv("CLUSTERKIT_CONFIG_HELD_AFTER", "2")
    shown = await show("--config", "node.toml", "--ring", "of-option")
    assert shown["name"] == ("foo", "node.toml:1")
    assert shown["ring"] == ("of-option", "--ring")
    assert shown["config.gossip_interval"] == (0.5, "node.toml:5")
    assert shown["config.held_after"] == (2, "CLUSTERKIT_CONFIG_HELD_AFTER")
    assert shown["actors"][0] == {"mine": "actors_of_the_config_test:Mine"}


async def test_a_variable_can_name_the_file(show, monkeypatch):
    monkeypatch.setenv("CLUSTERKIT_CONFIG", "node.toml")
    assert (await show())["ring"] == ("of-file", "node.toml:3")


async def test_the_table_has_origins_with_the_option(cli):
    words = ("config", "show", "foo", "--config", "node.toml")
    plain = await cli(*words, terminal=True)
    with_origin = await cli(*words, "--origin", terminal=True)
    assert "node.toml:3" not in plain.out
    assert "node.toml:3" in with_origin.out
    assert "of-file" in plain.out


@pytest.mark.parametrize(
    ("variables", "words", "origin"),
    [
        ({"CLUSTERKIT_COOKIE": "monster"}, (), "CLUSTERKIT_COOKIE"),
        ({"CLUSTERKIT_COOKIE_FILE": "kept"}, (), "kept"),
        ({}, ("--cookie-file", "kept"), "kept"),
        ({"CLUSTERKIT_COOKIE": "x"}, ("--cookie-file", "kept"), "kept"),
        ({}, ("-a", "monster"), "-a"),
    ],
    ids=["variable", "named", "option", "stronger", "key"],
)
@pytest.mark.parametrize("terminal", [False, True])
async def test_a_cookie_is_not_shown(
    cli, folder, monkeypatch, variables, words, origin, terminal
):
    (folder / "kept").write_text("monster")
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    ran = await cli("config", "show", "--origin", *words, terminal=terminal)
    assert "monster" not in ran.out + ran.err
    assert "(not shown)" in ran.out
    if not terminal:
        (row,) = [row for row in ran.data if row["name"] == "cookie"]
        assert row == {"name": "cookie", "value": "(not shown)", "origin": origin}


async def test_a_missing_cookie_is_shown_as_null(show):
    assert (await show())["cookie"] == (None, "~/.clusterkit.cookie")


async def test_a_file_is_checked(cli, folder):
    ran = await cli("config", "check", "node.toml")
    assert (ran.status, ran.data) == (0, None)
    (folder / "node.toml").write_text("prt = 1\nport = 'x'\n")
    ran = await cli("config", "check", "node.toml")
    assert (ran.status, ran.code) == (2, "config")
    assert "node.toml:1: unknown key 'prt'; did you mean 'port'?" in ran.err
    assert "node.toml:2: port: must be a whole number, not 'x'" in ran.err


async def test_config_check_needs_a_file(cli):
    ran = await cli("config", "check")
    assert (ran.status, ran.code) == (2, "usage")
    for words in (("check", ""), ("show", "foo", "--config", "")):
        ran = await cli("config", *words)
        assert (ran.status, ran.code) == (2, "config")


@pytest.mark.parametrize("file", ["node.toml", "node.conf", "./node"])
async def test_show_reads_the_file_that_check_reads(show, folder, file):
    (folder / file).write_text('ring = "shop"\n')
    assert (await show(file))["ring"][0] == "shop"


async def test_a_name_stays_a_name(show, folder):
    (folder / "shop").write_text("#!/bin/sh")
    for name in ("shop", "shop.eu"):
        assert (await show(name))["name"] == (name, "<id>")


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("config show absent.toml", "absent.toml"),
        ("config show etc/absent", "cannot read"),
        ("config show a.toml --config b.toml", "given twice"),
        ("config check a.toml --config b.toml", "given twice"),
    ],
)
async def test_no_file_is_ignored(cli, line, text):
    ran = await cli(*line.split())
    assert ran.status == 2
    assert text in ran.err


async def test_the_error_for_a_missing_name_lists_every_way_to_set_it(cli):
    ran = await cli("run")
    assert (ran.status, ran.code) == (2, "config")
    for way in ("<id>", "CLUSTERKIT_NAME", 'name = "…"'):
        assert way in ran.err


async def test_run_warns_of_a_file_that_it_does_not_read(cli, folder):
    (folder / "clusterkit.toml").write_text("this is no file of settings")
    ran = await cli("config", "show", "foo")
    assert ran.status == 0
    assert "clusterkit.toml exists here, but is not read" in ran.err
    assert "--config clusterkit.toml" in ran.err


async def test_the_error_for_a_missing_cookie_lists_every_way_to_set_it(cli):
    ran = await cli("run", "foo", "--port", 0)
    assert (ran.status, ran.code) == (2, "config")
    for way in ("--cookie-file", "CLUSTERKIT_COOKIE", "CLUSTERKIT_COOKIE_FILE"):
        assert way in ran.err
    assert "cookie_file" in ran.err


async def test_run_uses_the_settings_of_the_file(process, cli, folder, monkeypatch):
    cookie = folder / "cookie"
    cookie.write_text("monster\n")
    cookie.chmod(0o600)
    with (folder / "node.toml").open("r+") as file:
        file.write(f'cookie_file = "cookie"\n{FILE}')
    monkeypatch.setenv("CLUSTERKIT_RING", "of-variable")
    with process("run", "--config", "node.toml") as foo:
        assert foo.read_line().startswith("ready foo@127.0.0.1:")
        assert foo.line.endswith(" ring=of-variable")
        words = ("-p", foo.port, "--cookie-file", "cookie", "actors")
        actors = (await cli(*words)).data
        assert "mine" in [actor["name"] for actor in actors]
        foo.signal(signal.SIGTERM)
        ran = foo.wait()
    assert (ran.status, ran.out) == (0, "stopped foo\n")


async def test_a_node_leaves_the_ring_on_exit_if_set(process, start_node):
    async with start_node("bar") as bar, bar.events(MemberUp) as events:
        words = ("--meet", bar.address, "-a", "monster", "--on-exit", "leave")
        with trio.fail_after(30), process("run", "foo", "--port", 0, *words) as foo:
            assert await anext(events) == MemberUp("foo")  # both are members now
            foo.signal(signal.SIGTERM)
            ran = await trio.to_thread.run_sync(foo.wait)
        assert ran.status == 0
        assert not bar.ring.is_defined("foo")


TLS = 'tls_cert = "c.pem"\ntls_key = "c.key"\ntls_ca = "ca.pem"\n'

WRONG = {
    "nothing": "",
    "no cookie": 'cookie_file = "absent"\n',
    "public cookie": 'cookie_file = "public"\n',
    "no module": '[actors]\nmine = "no_such_module:Mine"\n',
    "no class": '[actors]\nmine = "actors_of_the_config_test:Yours"\n',
    "no actor": '[actors]\nmine = "math:floor"\n',
    "reserved": '[actors]\ncommand = "actors_of_the_config_test:Mine"\n',
    "no certificate": TLS,
    "wildcard": 'host = "0.0.0.0"\n',
    "no secret": 'http = "127.0.0.1:0"\noperator_secret_file = "absent"\n',
    "short secret": 'http = "127.0.0.1:0"\noperator_secret_file = "cookie"\n',
    "secret without http": 'operator_secret_file = "cookie"\n',
    "state of another ring": 'state = "other.state"\n',
    "state in a file": 'state = "public/x"\n',
    "wrong status": 'state = "edited.state"\n',
    "typing mistake": "prt = 1\n",
}


@pytest.mark.parametrize("how", WRONG)
async def test_check_and_run_give_the_same_verdict(cli, folder, how):
    (folder / "public").write_text("monster")
    (folder / "cookie").write_text("monster")
    (folder / "cookie").chmod(0o600)
    (folder / "other.state").write_bytes(encode("another", {}))
    (folder / "edited.state.status").write_text("off")
    head = 'name = "foo"\nport = 0\n'
    if "cookie_file" not in WRONG[how]:
        head += 'cookie_file = "cookie"\n'
    (folder / "node.toml").write_text(head + WRONG[how])
    before = sorted(folder.rglob("*"))
    checked = await cli("config", "check", "node.toml")
    assert [
        p for p in sorted(folder.rglob("*")) if "__pycache__" not in str(p)
    ] == before
    if how == "nothing":
        assert checked.status == 0, checked
        return
    ran = await cli("run", "--config", "node.toml")
    assert (checked.status, checked.code) == (ran.status, ran.code)
    assert checked.status != 0


async def test_check_takes_the_options_of_run(cli, folder):
    (folder / "cookie").write_text("monster")
    (folder / "cookie").chmod(0o600)
    words = ("config", "check", "node.toml", "--cookie-file", "cookie")
    assert (await cli(*words)).status == 0
    ran = await cli(*words, "--host", "0.0.0.0")
    assert "cannot dial 0.0.0.0" in ran.err


async def test_check_refuses_a_short_cookie_beyond_loopback_but_no_missing_one(
    cli, monkeypatch
):
    words = ("config", "check", "node.toml", "--advertise", "one.example")
    assert (await cli(*words)).status == 0
    monkeypatch.setenv("CLUSTERKIT_COOKIE", "monster")
    assert "at least 16 bytes" in (await cli(*words)).err


async def test_check_only_warns_of_what_run_may_get_from_its_arguments(cli, folder):
    (folder / "node.toml").write_text("port = 0\n")
    ran = await cli("config", "check", "node.toml")
    assert ran.status == 0
    assert "no name is set; give one to `run`" in ran.err
    assert "there is no cookie yet" in ran.err
    (folder / ".clusterkit.cookie").write_text("public")
    ran = await cli("config", "check", "node.toml")
    assert "others can read" in ran.err


async def test_check_tells_what_run_would_log(cli, folder):
    (folder / "fenced").write_text("```\nmonster\n```\n")
    (folder / "fenced").chmod(0o600)
    text = 'host = "127.0.0.1"\ncookie_file = "fenced"\nseed_file = "absent"\n'
    (folder / "node.toml").write_text(text)
    ran = await cli("config", "check", "node.toml")
    assert ran.status == 0
    assert "fenced has lines that are neither cookies nor comments" in ran.err
    assert f"cannot read the seed file {folder}/absent: No such file" in ran.err


async def test_check_finds_an_actor_with_the_name_of_the_command_server(cli, folder):
    wrong = FILE.replace("mine =", "command =")
    (folder / "node.toml").write_text(wrong)
    ran = await cli("config", "check", "node.toml")
    assert ran.status == 2
    assert "node.toml:6: an actor cannot be called command" in ran.err
