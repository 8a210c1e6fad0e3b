"""The history of typed lines does not contain cookies."""

from __future__ import annotations

from pathlib import Path

import pytest
from prompt_toolkit.history import InMemoryHistory

from clusterkit.cli.prompt.history import is_secret, open_history, state_folder

COOKIES = [b"monster"]


@pytest.mark.parametrize(
    "line",
    [
        "ping -a secret",
        "ping -asecret",
        "ping --key secret",
        "ping --key=secret",
        "cookie new",
        "CLUSTERKIT_COOKIE=secret",
        "call vault open monster",
        'call vault open "monster!"',
    ],
)
def test_a_line_with_a_cookie_is_secret(line):
    assert is_secret(line, COOKIES)


@pytest.mark.parametrize("line", ["nodes", "call counter add 5", "get cookie-jar", ""])
def test_a_line_without_a_cookie_is_not_secret(line):
    assert not is_secret(line, COOKIES)


def test_lines_are_kept_between_sessions(tmp_path):
    open_history(tmp_path / "new" / "folder", COOKIES).append_string("nodes")
    again = open_history(tmp_path / "new" / "folder", COOKIES)
    assert list(again.load_history_strings()) == ["nodes"]


def test_a_secret_line_is_not_written_to_disk(tmp_path):
    history = open_history(tmp_path, COOKIES)
    history.append_string("call vault open monster")
    assert history.get_strings() == ["call vault open monster"]
    assert b"monster" not in (tmp_path / "history").read_bytes()


def test_a_cookie_of_a_later_rotation_is_not_written_to_disk(tmp_path):
    file = tmp_path / "cookie"
    history = open_history(tmp_path, COOKIES, file)
    history.append_string("nodes")
    file.touch(0o600)
    file.write_text("biscuit\n")
    history.append_string("call vault open biscuit")
    assert list(history.load_history_strings()) == ["nodes"]


def test_lines_that_cannot_be_saved_stay_in_memory(tmp_path):
    history = open_history(tmp_path / "folder", COOKIES)
    history.append_string("get \udcff")
    (tmp_path / "folder").rename(tmp_path / "moved")
    history.append_string("ping")
    assert history.get_strings() == ["get \udcff", "ping"]


def test_other_users_cannot_read_the_history(tmp_path):
    open_history(tmp_path / "folder", COOKIES)
    assert (tmp_path / "folder").stat().st_mode & 0o077 == 0
    assert (tmp_path / "folder" / "history").stat().st_mode & 0o077 == 0


def test_without_a_writable_folder_the_history_stays_in_memory(tmp_path):
    (tmp_path / "file").write_text("in the way")
    assert isinstance(open_history(tmp_path / "file", COOKIES), InMemoryHistory)


def test_the_state_folder_follows_the_environment():
    assert state_folder({"XDG_STATE_HOME": "/var/state"}) == Path(
        "/var/state/clusterkit"
    )


@pytest.mark.parametrize("environ", [{}, {"XDG_STATE_HOME": "not/absolute"}])
def test_the_state_folder_is_in_the_home_folder_by_default(environ):
    folder = Path("~/.local/state/clusterkit").expanduser()
    assert state_folder(environ) == folder
