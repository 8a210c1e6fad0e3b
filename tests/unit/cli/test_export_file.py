"""An export appears whole or not at all, and only its owner can read it."""

import errno
import os

import pytest

from clusterkit.cli.entity.export_file import opened


@pytest.fixture
def unnamed_files(tmp_path):
    try:
        os.close(os.open(tmp_path, os.O_TMPFILE | os.O_WRONLY))
    except (AttributeError, OSError):
        pytest.skip("this file system has no files without a name")


@pytest.mark.usefixtures("unnamed_files")
def test_an_unfinished_export_has_no_file_that_a_kill_could_leave(tmp_path):
    with opened(tmp_path / "out") as descriptor:
        os.write(descriptor, b"secret")
        assert [*tmp_path.iterdir()] == []


@pytest.mark.parametrize("refused", [None, "open", "link"])
def test_only_a_finished_export_replaces_the_file(tmp_path, monkeypatch, refused):
    def refuse(*_, **__):
        raise OSError(errno.EOPNOTSUPP, "not supported")

    def export(*, fails):
        with opened(file) as descriptor:
            os.write(descriptor, b"new")
            if fails:
                raise KeyError

    if refused == "open":  # a folder cannot be opened for writing
        monkeypatch.setattr(os, "O_TMPFILE", os.O_DIRECTORY, raising=False)
    elif refused == "link":
        monkeypatch.setattr(os, "link", refuse)
    file = tmp_path / "out"
    file.write_text("old")
    with pytest.raises(KeyError):
        export(fails=True)
    assert ([*tmp_path.iterdir()], file.read_text()) == ([file], "old")
    export(fails=False)
    assert ([*tmp_path.iterdir()], file.read_text()) == ([file], "new")
    assert file.stat().st_mode & 0o777 == 0o600
