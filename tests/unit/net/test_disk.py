"""`FileDisk`: reading, atomic writes, and files that it refuses."""

from __future__ import annotations

import errno
import fcntl
import os
import stat

import pytest
import trio

from clusterkit.cluster.cookies.file import write_private
from clusterkit.cluster.ring.state_file import RingStateFile
from clusterkit.errors import StateError
from clusterkit.net.disk import FileDisk


async def test_a_written_file_can_be_read(tmp_path):
    path = str(tmp_path / "file")
    assert await FileDisk().read(path) is None
    await FileDisk().replace_atomically(path, b"one")
    assert await FileDisk().read(path) == b"one"


async def test_devices_pipes_and_folders_are_not_read(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    for path in ("/dev/zero", "/dev/full", tmp_path, tmp_path / "pipe"):
        with pytest.raises(OSError, match="it is not a regular file"):
            await FileDisk().read(str(path))


async def test_a_file_that_is_too_large_for_a_state_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr("clusterkit.net.disk.MAX_FILE", 10)
    (tmp_path / "state").write_bytes(b"x" * 11)
    with pytest.raises(StateError, match="it is larger than 10 bytes; move the file"):
        await RingStateFile(FileDisk(), str(tmp_path / "state")).open("ring")


@pytest.mark.parametrize("make", [os.mkfifo, lambda path: path.symlink_to("other")])
async def test_an_existing_temporary_file_is_replaced(tmp_path, make):
    """Writing into a pipe would block for ever; a link would overwrite another file."""
    (tmp_path / "other").write_bytes(b"another's")
    make(tmp_path / "file.tmp")
    with trio.fail_after(20):
        await FileDisk().replace_atomically(str(tmp_path / "file"), b"one")
    assert (tmp_path / "file").read_bytes() == b"one"
    assert (tmp_path / "other").read_bytes() == b"another's"


@pytest.mark.parametrize("exists", [True, False])
async def test_a_link_to_a_file_is_kept(tmp_path, exists):
    """The file may be on a volume that outlives the folder of the link."""
    (tmp_path / "volume").mkdir()
    file, link = tmp_path / "volume" / "state", tmp_path / "state"
    if exists:
        file.write_bytes(b"one")
    link.symlink_to("volume/state")
    await FileDisk().replace_atomically(str(link), b"two")
    assert link.is_symlink()
    assert file.read_bytes() == b"two"


@pytest.mark.parametrize("number", [errno.EINVAL, errno.EBADF, errno.EIO])
async def test_a_folder_that_cannot_be_synced_is_no_error(
    tmp_path, monkeypatch, number
):
    """Many shared folders are like that. A failing disk is an error."""
    sync = os.fsync

    def sync_files_only(descriptor):
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(number, os.strerror(number))
        sync(descriptor)

    monkeypatch.setattr(os, "fsync", sync_files_only)
    path = str(tmp_path / "file")
    if number == errno.EIO:
        with pytest.raises(OSError, match="Input/output error"):
            await FileDisk().replace_atomically(path, b"one")
    else:
        await FileDisk().replace_atomically(path, b"one")
    assert await FileDisk().read(path) == b"one"


async def test_a_failed_write_leaves_the_old_content(tmp_path, monkeypatch):
    def full(descriptor):
        raise OSError(errno.ENOSPC, "No space left on device")

    path = str(tmp_path / "file")
    await FileDisk().replace_atomically(path, b"one")
    monkeypatch.setattr(os, "fsync", full)
    for _ in range(2):
        with pytest.raises(OSError, match="No space left"):
            await FileDisk().replace_atomically(path, b"two")
    assert await FileDisk().read(path) == b"one"
    monkeypatch.undo()
    await FileDisk().replace_atomically(path, b"three")
    assert await FileDisk().read(path) == b"three"


def as_on_macos(monkeypatch, error=None):
    """Offer `F_FULLFSYNC`; return the list of the syncs that succeed from now on."""
    synced = []

    def note(how, descriptor):
        is_folder = stat.S_ISDIR(os.fstat(descriptor).st_mode)
        synced.append((how, "folder" if is_folder else "file"))

    def control(descriptor, command):
        assert command == 51
        if error:
            raise OSError(error, os.strerror(error))
        note("full", descriptor)

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", control)
    monkeypatch.setattr(os, "fsync", lambda descriptor: note("fsync", descriptor))
    return synced


@pytest.mark.parametrize("error", [None, errno.ENOTSUP, errno.ENOTTY, errno.EINVAL])
async def test_macos_flushes_the_drive_if_the_file_system_can(
    tmp_path, monkeypatch, error
):
    synced = as_on_macos(monkeypatch, error)
    await FileDisk().replace_atomically(str(tmp_path / "state"), b"one")
    write_private(tmp_path / "cookie", b"monster")
    how = "fsync" if error else "full"
    assert synced == [(how, "file"), (how, "folder"), (how, "file")]


async def test_a_drive_that_fails_on_macos_is_an_error(tmp_path, monkeypatch):
    as_on_macos(monkeypatch, errno.EIO)
    with pytest.raises(OSError, match="Input/output error"):
        await FileDisk().replace_atomically(str(tmp_path / "state"), b"one")
