"""Paths with quotes, line ends and variables, as no shell has changed them."""

from __future__ import annotations

import pytest

from clusterkit.errors import ConfigError
from clusterkit.text.paths import full_path, typed_path


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("NOWHERE", raising=False)
    return tmp_path


@pytest.mark.parametrize(
    "typed", ["$HOME/x", "${HOME}/x", '"$HOME/x"', "'~/x'", "~/x\n", " $HOME/x\r\n"]
)
def test_a_typed_path_means_the_same_as_in_a_shell(typed, home):
    assert full_path(typed) == f"{home}/x"


def test_a_variable_that_is_not_set_is_named():
    with pytest.raises(ConfigError, match=r"'\$NOWHERE/x' contains \$NOWHERE"):
        full_path("$NOWHERE/x")


@pytest.mark.parametrize("name", ['"kept"', "kept ", "$HOME", "$NOWHERE"])
def test_a_file_that_exists_under_such_a_name_is_used(name, home):
    """An earlier release may have made it, and keep a ring in it."""
    (home / name).touch()
    assert full_path(name) == name
    assert typed_path(name, home) == name


def test_a_new_file_in_a_folder_with_such_a_name_is_made_there(home):
    (home / "$HOME").mkdir()
    assert full_path("$HOME/x") == "$HOME/x"


def test_other_dollar_signs_are_letters():
    assert full_path("a$.b$") == "a$.b$"
