"""Errors of `run` for actors that cannot start, with the lines of the user's code."""

from __future__ import annotations

import json
import socket
import sys

import pytest

from tests.operation.cli.conftest import run_here

GOOD = """
from clusterkit import GenServer, call

class Good(GenServer):
    pass

class Plain:
    pass

class Boom(GenServer):
    def __init__(self):
        raise ValueError("no database at db:5432")

class Late(GenServer):
    async def init(self):
        try:
            {}["host"]
        except KeyError as error:
            raise OSError(111, "Connection refused") from error

class Needy(GenServer):
    def __init__(self, size):
        self.size = size

def nothing():
    return None

instance = GenServer()
number = 3
"""
SYNC = """
from clusterkit import GenServer, call

class Sync(GenServer):
    @call(concurrent=True)
    def add(self, n):
        return n
"""


@pytest.fixture
def refused(process, home, monkeypatch):
    """Run a node whose actor is refused; return its status, message and lines."""
    monkeypatch.chdir(home)
    monkeypatch.syspath_prepend(home)
    (home / "good.py").write_text(GOOD)
    (home / "sync.py").write_text(SYNC)
    (home / "typo.py").write_text("class A(:\n    pass\n")
    (home / "zero.py").write_text("A = 1 / 0\n")
    (home / "ends.py").write_text("import sys\nsys.exit(3)\n")
    (home / "lacks.py").write_text("import no_such_module_here\n")

    def run(*actors, own_process=False):
        words = ["run", "foo", "--port", "0", *(f"--actor={a}" for a in actors)]
        if own_process:
            with process(*words) as foo:
                ran = foo.wait()
        else:
            ran = run_here(*words)
        assert "clusterkit/" not in ran.err
        assert "Traceback" not in ran.err
        error = json.loads(ran.out)["error"]
        first, *lines = ran.err.splitlines()
        assert first == f"cluster-cli: {error['message']}"
        return ran.status, error["message"], lines

    yield run
    sys.modules.pop("good", None)


@pytest.mark.parametrize(
    ("place", "expected"),
    [
        ("typo:A", "SyntaxError: invalid syntax"),
        ("zero:A", "ZeroDivisionError: division by zero"),
        ("ends:A", "its module calls sys.exit: SystemExit: 3"),
        ("lacks:A", "ModuleNotFoundError: No module named 'no_such_module_here'"),
        ("nowhere:A", "there is no module nowhere"),
        ("nowhere.deep:A", "there is no module nowhere.deep"),
        ("good:Goood", "module good has no Goood; did you mean Good?"),
        ("good:Plain", "it is not a GenServer"),
        ("good:number", "it is not a GenServer"),
        ("good:nothing", "a NoneType is not a GenServer, so it cannot be an actor"),
        ("good:Needy", "its constructor needs an argument: 'size'"),
        ("sync:Sync", "handler 'add' must be an async function"),
    ],
)
def test_a_mistake_in_an_actor_s_code_has_status_2(refused, place, expected):
    status, message, _ = refused(f"c={place}")
    assert status == 2
    assert message.startswith(f"actor c ({place}): {expected}")


@pytest.mark.parametrize("spec", ["c=.good:Good", "c=good.:Good", "c=:Good", "c=good:"])
def test_an_actor_without_module_and_class_has_status_2(refused, spec):
    status, message, _ = refused(spec)
    assert (status, message) == (2, f"--actor: {spec!r} is not name=module:Class")


def test_a_reserved_actor_name_has_status_2(refused):
    status, message, _ = refused("command=good:Good")
    assert status == 2
    assert message == (
        "--actor: an actor cannot be called command: the node uses that name"
    )


def test_an_error_in_a_constructor_shows_the_actor_and_its_lines(refused):
    status, message, lines = refused("a=good:Good", "c=good:Boom", own_process=True)
    assert message == "actor c (good:Boom): ValueError: no database at db:5432"
    assert status == 1
    assert len(lines) == 2
    assert lines[0].endswith('good.py", line 12, in __init__')
    assert lines[1].strip() == 'raise ValueError("no database at db:5432")'


def test_an_error_in_init_shows_its_cause(refused):
    status, message, lines = refused("c=good:Late", "d=good:Good")
    expected = (
        "actor c (good:Late): ConnectionRefusedError: [Errno 111] Connection refused"
    )
    assert (status, message) == (1, expected)
    assert "because of KeyError: 'host'" in lines


def test_a_syntax_error_shows_where_it_is(refused):
    _, _, lines = refused("c=typo:A")
    assert any('typo.py", line 1' in line for line in lines)
    assert any("class A(:" in line for line in lines)


def test_an_instance_can_be_an_actor(process, home, monkeypatch):
    monkeypatch.chdir(home)
    (home / "good.py").write_text(GOOD)
    with process("run", "foo", "-p", "0", "--actor", "c=good:instance") as foo:
        assert foo.read_line().startswith("ready ")


def test_the_error_for_a_port_in_use_names_the_option():
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        ran = run_here("run", "foo", "-p", port)
    assert ran.status == 1
    assert ran.err == (
        f"cluster-cli: cannot listen at 127.0.0.1:{port}: Address already in use; "
        "choose another port with --port\n"
    )


def test_the_error_for_a_foreign_address_names_the_option(process, monkeypatch):
    monkeypatch.setenv("CLUSTERKIT_COOKIE", "long enough for a network")
    with process("run", "foo", "-p", "0", "--host", "192.0.2.1") as foo:
        ran = foo.wait()
    assert ran.status == 1
    assert ran.err.startswith("cluster-cli: cannot listen at 192.0.2.1:0: ")
    assert ran.err.endswith("; choose another address with --host\n")


def test_run_collects_garbage_seldom_before_it_imports_the_actors(refused, home):
    (home / "tells.py").write_text("import gc\nraise OSError(gc.get_threshold()[0])\n")
    _, message, _ = refused("c=tells:A", own_process=True)
    assert "OSError: 20000" in message
