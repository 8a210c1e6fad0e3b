"""The options for `create_cluster` that `run` makes from its command line."""

from __future__ import annotations

import pytest

from clusterkit.cli.errors import UsageError
from clusterkit.cli.output.printer import Output
from clusterkit.cli.parsing.parser import parse
from clusterkit.cli.run.actors import load_actors, places
from clusterkit.cli.run.foreground import create_options
from clusterkit.cli.run.settings import run_settings
from clusterkit.errors import ConfigError


@pytest.fixture
def surroundings(tmp_path, monkeypatch):
    monkeypatch.setenv("CLUSTERKIT_COOKIE", "monster")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr("sys.path", ["somewhere", *__import__("sys").path])
    monkeypatch.chdir(tmp_path)
    return tmp_path


def options(line):
    values, output = parse(line.split()).values, Output()
    settings = run_settings(values, output.note)
    return create_options(settings, values.get("key"), output)


def load(*specs):
    return load_actors(places(specs))


def test_default_options_are_as_documented(surroundings):
    found = options("run foo")
    assert found["host"] is None  # create_cluster chooses 127.0.0.1
    assert found["port"] == 7022
    assert found["ring"] == "ring"
    assert found["cookie"] == b"monster"
    assert not {"rfactor", "pfactor", "config", "tls"} & set(found)


def test_there_is_a_state_file_by_default(surroundings):
    state = options("run foo --ring blue")["state"]
    assert state == surroundings / "state" / "clusterkit" / "blue" / "foo.state"
    assert state.parent.stat().st_mode & 0o077 == 0


def test_a_given_state_file_is_used_unchanged(surroundings):
    assert options("run foo --state here.state")["state"] == "here.state"
    assert not (surroundings / "state").exists()


def test_a_state_folder_that_cannot_be_created_is_a_config_error(surroundings):
    (surroundings / "state").write_text("in the way")
    with pytest.raises(ConfigError, match="--state"):
        options("run foo")


def test_an_invalid_rfactor_is_a_config_error(surroundings):
    with pytest.raises(ConfigError, match="rfactor"):
        options("run foo --rfactor 100000000")


def test_actors_are_imported_from_the_current_folder(surroundings):
    code = "from clusterkit import GenServer\nclass Mine(GenServer): pass\n"
    (surroundings / "local_actors_for_this_test.py").write_text(code)
    found = load("mine=local_actors_for_this_test:Mine")
    assert found["mine"]().__class__.__name__ == "Mine"


def test_a_nested_class_can_be_an_actor(surroundings):
    code = "from clusterkit import GenServer\nclass A:\n  class B(GenServer): pass\n"
    (surroundings / "nested_actors_for_this_test.py").write_text(code)
    found = load("b=nested_actors_for_this_test:A.B")
    assert found["b"].__qualname__ == "A.B"


@pytest.mark.parametrize("spec", ["x", "x=y", "x=:Y", "x=y:", "=y:Z:"])
def test_an_actor_without_module_and_class_is_refused(surroundings, spec):
    with pytest.raises((UsageError, ConfigError)):
        load(spec)


def test_two_actors_with_one_name_are_refused(surroundings):
    with pytest.raises(UsageError, match="two actors"):
        load("a=functools:partial", "a=functools:partial")


def test_discovery_options_add_sources_and_leave_the_host_open(surroundings):
    found = options("run foo --discover --dns nodes:7030 --srv _c._tcp.x --seed-file s")
    names = [source.name for source in found["discover"]]
    assert names == ["beacons", "dns", "dns_srv", "seed_file"]
    assert found["host"] is None
    assert options("run foo --discover --host 10.0.0.1")["host"] == "10.0.0.1"
    assert "discover" not in options("run foo")


def test_the_master_list_secret_comes_from_the_environment(surroundings, monkeypatch):
    monkeypatch.setenv("CLUSTERKIT_MASTER_LIST_AUTH", "Bearer x")
    (source,) = options("run foo --master-list https://h/nodes.json")["discover"]
    assert source._auth == "Bearer x"
    with pytest.raises(ConfigError, match="URL"):
        options("run foo --master-list nonsense")
