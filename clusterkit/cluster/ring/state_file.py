"""The state file: keeps a node's ring across restarts.

It is JSON, so that an operator can read it, with a checksum, so that a damaged file is
noticed. `Membership.to_plain` provides the content.

The file may be a symbolic link. A `.lock` file beside it keeps a second process out. A
change of the ring is saved before other nodes learn of it, so a full disk refuses the
command.
"""

from __future__ import annotations

import json
import zlib
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import StateError

if TYPE_CHECKING:
    from clusterkit.net.transport import Disk

FORMAT: Final = 1

_REMEDY = "move the file away to start without it, and meet a member of the ring again"


class RingStateFile:
    """One state file, locked until the node has shut down.

    Args:
        disk: The disk that holds the file.
    """

    def __init__(self, disk: Disk, path: str) -> None:
        self.path = path
        self._disk = disk
        self._written: bytes | None = None

    def __repr__(self) -> str:
        return f"<RingStateFile {self.path}>"

    async def open(self, ring: str) -> dict[str, Any] | None:
        """Lock the file and read it.

        Args:
            ring: The name of the ring that the node is to be in. The file must be of
                that ring, unless the node had left its ring when it was written.

        Returns:
            What was saved; None if there is no file yet.

        Raises:
            StateInUse: Another process has locked the file.
            StateError: The file cannot be created or read, is damaged, or belongs to
                another ring.
        """
        await self._lock()
        try:
            return self._decode(await self._read(), ring)
        except BaseException:
            self.close()
            raise

    async def check(self, ring: str) -> None:
        """Check a file that another process may be using; errors are those of `open`.

        Args:
            ring: As for `open`.
        """
        self._decode(await self._read(), ring)

    def close(self) -> None:
        """Unlock the file."""
        self._disk.unlock(self.path)

    async def save(self, ring: str, plain: dict[str, Any]) -> None:
        """Write the state that `open` will return, unless the file has it already.

        Raises:
            StateError: The disk refused the write. The old content is still there.
        """
        data = encode(ring, plain)
        if data == self._written:
            return
        try:
            await self._disk.replace_atomically(self.path, data)
        except OSError as error:
            raise StateError(f"cannot write {self.path}: {error.strerror}") from error
        self._written = data

    async def _lock(self) -> None:
        try:
            await self._disk.lock(self.path)
        except OSError as error:
            raise StateError(
                f"cannot keep the ring in {self.path}: {error.strerror or error}; "
                "choose a file in a folder that this user can write to"
            ) from error

    async def _read(self) -> bytes | None:
        try:
            return await self._disk.read(self.path)
        except OSError as error:
            raise StateError(
                f"cannot read {self.path}: {error.strerror}; {_REMEDY}"
            ) from error

    def _decode(self, data: bytes | None, ring: str) -> dict[str, Any] | None:
        if data is None:
            return None
        loaded, plain = decode(data, self.path)
        if loaded not in ("", ring):
            raise StateError(
                f"loaded ring {loaded!r} does not match {ring!r}: {self.path} belongs "
                f"to another ring; {_REMEDY}"
            )
        return plain


def encode(ring: str, plain: dict[str, Any]) -> bytes:
    """Return the content of a state file."""
    saved = json.dumps(plain, separators=(",", ":"), sort_keys=True)
    head = {"clusterkit": FORMAT, "ring": ring, "crc32": zlib.crc32(saved.encode())}
    return json.dumps({**head, "saved": plain}, indent=1, sort_keys=True).encode()


def decode(data: bytes, path: str) -> tuple[str, dict[str, Any]]:
    """Return the ring's name and the saved state.

    Raises:
        StateError: The data is not a state file, is damaged, or has another format.
    """
    try:
        content = json.loads(data)
        version, ring = content["clusterkit"], content["ring"]
        crc, plain = content["crc32"], content["saved"]
        saved = json.dumps(plain, separators=(",", ":"), sort_keys=True)
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise StateError(f"{path} is not a state file; {_REMEDY}") from error
    if not isinstance(plain, dict):
        raise StateError(f"{path} is not a state file; {_REMEDY}")
    if version != FORMAT:
        raise StateError(
            f"{path} has format {version!r}, this version reads {FORMAT}; {_REMEDY}"
        )
    if not isinstance(ring, str) or crc != zlib.crc32(saved.encode()):
        raise StateError(f"{path} is damaged; {_REMEDY}")
    return ring, plain
