"""`cluster-cli run --workers`, with real processes."""

from __future__ import annotations

import json
import os
import signal
import socket
from urllib.request import ProxyHandler, build_opener

import pytest

from tests.signals import insist
from tests.waiting import TIMEOUT


def terminated(home):
    return sorted(path.stem for path in home.glob("*.terminated"))


def test_workers_form_a_cluster_and_take_a_signal_to_their_group_once(run, home):
    (home / "hold").touch()
    command = run(2, "--log-format", "json", "-a", "monster")
    names = [words[1].partition("@")[0] for words in command.ready(2)]
    assert names == ["foo", "foo.2"]
    command.logged(r'members=foo,foo\.2".*"worker": "foo\.2"')
    os.killpg(command.popen.pid, signal.SIGINT)
    command.logged("terminating", 2)
    for times in (1, 2):  # as if the supervisor's signal came late
        os.kill(command.pid(r"\S+", times), signal.SIGTERM)
    (home / "hold").unlink()
    assert command.end() == (0, "stopped foo\n")
    assert terminated(home) == names
    assert sorted(path.stem for path in home.glob("state/*/ring/*.state")) == names
    warning, *lines = command.log
    assert "prefer --cookie-file" in warning
    assert {json.loads(line).get("worker") for line in lines} == {None, *names}


def test_a_dead_worker_returns_at_its_ports_also_after_its_code_was_wrong(
    run, home, monkeypatch
):
    monkeypatch.delenv("CLUSTERKIT_COOKIE")
    cookies = home / ".clusterkit.cookie"
    cookies.write_text("first\n")
    cookies.chmod(0o600)
    command = run(2, "--http", "127.0.0.1:0")
    first, second = command.ready(2)
    assert first[3] != second[3]
    (home / "foo.down").touch()
    os.kill(command.pid("foo"), signal.SIGKILL)
    command.logged("ERROR .* worker_ended worker=foo signal=Killed")
    command.logged("worker_ended worker=foo status=1")
    (home / "foo.down").unlink()
    command.logged("worker_ready worker=foo$", 2)
    command.logged(rf"link_up peer=foo address={first[1][4:]} worker=foo\.2", 2)
    url = first[3].removeprefix("http=")
    with build_opener(ProxyHandler({})).open(f"{url}/livez", timeout=TIMEOUT) as answer:
        assert answer.status == 200

    cookies.write_text("first\nsecond\n")
    command.popen.send_signal(signal.SIGHUP)
    command.logged("cookies_changed .*worker=foo$")
    command.logged(r"cookies_changed .*worker=foo\.2$")

    (home / "foo.2.wrong").touch()
    os.kill(command.pid(r"foo\.2"), signal.SIGTERM)
    command.logged(r"worker_ended worker=foo\.2 status=2")
    command.logged("ImportError: a mistake")
    assert terminated(home) == ["foo.2"]
    (home / "foo.2.wrong").unlink()
    command.logged(r"worker_ready worker=foo\.2$", 2)
    command.popen.terminate()
    assert command.end() == (0, "stopped foo\n")
    assert terminated(home) == ["foo", "foo.2"]


@pytest.mark.parametrize(
    ("file", "workers", "status", "message", "ended"),
    [
        ("foo.wrong", 3, 2, "ImportError: a mistake", []),
        ("foo.dies", 3, 1, "worker foo could not start: Killed", []),
        ("foo.2.down", 2, 1, "OSError: the database is down", ["foo"]),
    ],
)
def test_a_worker_that_cannot_start_ends_the_whole(
    run, home, file, workers, status, message, ended
):
    (home / file).touch()
    command = run(workers)
    found, out = command.end()
    assert found == status
    assert message in json.loads(out)["error"]["message"]
    assert sum(line.startswith("cluster-cli: ") for line in command.log) == 1
    assert terminated(home) == ended


@pytest.mark.parametrize(("option", "host"), [("--port", ""), ("--http", "127.0.0.1:")])
def test_a_port_in_use_is_reported_with_the_ports_that_workers_need(run, option, host):
    with socket.create_server(("127.0.0.1", 0)) as holder:
        status, out = run(2, option, f"{host}{holder.getsockname()[1]}").end()
    assert status == 1
    message = json.loads(out)["error"]["message"]
    assert message.endswith(f"with {option}; 2 workers need 2 free ports in a row")


def test_a_second_signal_kills_the_workers(run, home):
    (home / "foo.blocks").touch()
    command = run(1)
    command.ready(1)
    command.popen.terminate()
    command.logged("terminating")
    insist(command.popen, signal.SIGTERM)
    assert command.end() == (1, "")


def test_a_signal_at_the_start_ends_the_whole_in_good_order(run):
    command = run(3)
    command.pid("foo")
    command.popen.send_signal(signal.SIGHUP)
    command.popen.terminate()
    assert command.end() == (0, "stopped foo\n")


def test_workers_end_with_a_killed_supervisor_even_if_one_hangs(run, home, monkeypatch):
    monkeypatch.setenv("CLUSTERKIT_CONFIG_DRAIN_TIMEOUT", "4")
    (home / "foo.2.blocks").touch()
    command = run(2)
    command.ready(2)
    command.popen.kill()
    assert command.end() == (-signal.SIGKILL, "")
    assert terminated(home) == ["foo"]


async def test_config_check_looks_at_each_worker(cli, home):
    (home / "node.toml").write_text('name = "foo"\nworkers = 2\nstate = "node.state"')
    assert (await cli("config", "check", home / "node.toml")).status == 0
    (home / "node.2.state").write_text("damaged")
    ran = await cli("config", "check", home / "node.toml")
    assert ran.status == 1
    assert "node.2.state" in ran.err
