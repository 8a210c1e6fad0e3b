"""Remembers over restarts that an operator keeps the node offline.

The status has its own file next to the state file, whose format has no field for it.
Operators may edit the status file by hand while the node is stopped.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import StateError
from clusterkit.structured_logging import log
from clusterkit.text.lines import NotText, decode_text
from clusterkit.text.quotes import unquoted

if TYPE_CHECKING:
    from clusterkit.net.transport import Disk

logger = logging.getLogger("clusterkit.cluster")

OFFLINE: Final = b"offline\n"
ONLINE: Final = b"online\n"


class StatusFile:
    """The status file of one node. Use it while the state file is locked.

    Args:
        disk: The disk that holds the file.
        state: Path of the state file; None if there is none. Then nothing is saved.

    Attributes:
        offline: Whether the node has to start offline. `save` writes a change.
    """

    def __init__(self, disk: Disk, state: str | None) -> None:
        self.offline = False
        self._saved = False
        self._disk = disk
        self._path = None if state is None else f"{state}.status"
        self._lock = trio.Lock()

    def __repr__(self) -> str:
        return f"<StatusFile {self._path} offline={self.offline}>"

    async def open(self) -> None:
        """Read the file.

        Raises:
            StateError: It cannot be read, or says neither `offline` nor `online`.
        """
        if self._path is None:
            return
        try:
            content = await self._disk.read(self._path)
            word = (
                "online" if content is None else unquoted(decode_text(content)).lower()
            )
        except OSError as error:
            raise StateError(f"cannot read {self._path}: {error.strerror}") from error
        except NotText as error:
            raise StateError(
                f"{self._path} says neither offline nor online: {error}"
            ) from None
        if word not in {"offline", "online"}:
            raise StateError(
                f"{self._path} says neither offline nor online; write one of them, or "
                "delete the file to start the node online"
            )
        self.offline = self._saved = word == "offline"

    async def save(self) -> None:
        """Save the attribute `offline`, unless the file already has that value.

        Raises:
            StateError: The disk refused the write.
        """
        async with self._lock:  # so that the latest value is written last
            offline = self.offline
            if self._path is None or offline == self._saved:
                return
            data = OFFLINE if offline else ONLINE
            try:
                await self._disk.replace_atomically(self._path, data)
            except OSError as error:
                text = f"cannot write {self._path}: {error.strerror}"
                raise StateError(text) from error
            self._saved = offline

    async def save_or_log(self) -> None:
        """Write like `save`, and only log an error."""
        try:
            await self.save()
        except StateError as error:
            log(logger, logging.ERROR, "status_not_saved", error=error)
