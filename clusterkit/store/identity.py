"""Finds members that use another store, such as an `app.db` on each of two machines.

Each node with a store announces the random id that the store got when its tables were
created. A copy of a SQLite file has the same id as the original, so a second announcement
identifies the file itself.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from clusterkit.cluster.services.host_directory import FILE, STORE
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from clusterkit.cluster.services.announcements import Announcements
    from clusterkit.store.database import Database

logger = logging.getLogger("clusterkit.store")

MAX_REPORTED: Final = 100
"""Most other stores that a node logs an error for."""


def announce_store(announcements: Announcements, database: Database) -> None:
    """Announce this node's store, and log an error once for each other store."""
    file = _file_id(database)
    known = {database.id, file}

    def compare(node: str, rest: str, other: object) -> None:
        may_be_copy = file and rest == FILE and str(other).startswith(database.id)
        is_id = (not rest or may_be_copy) and isinstance(other, str)
        if is_id and other not in known and len(known) <= MAX_REPORTED:
            known.add(str(other))
            log(
                logger,
                logging.ERROR,
                "store_differs",
                peer=node,
                store=str(database.location),
                id=file if rest else database.id,
                peer_id=other,
                remedy="these nodes share no state and no locks; give all the same "
                "store and no copy of it, on several machines PostgreSQL",
            )

    announcements.announce(STORE, database.id)
    if file:
        announcements.announce(STORE + FILE, file)
    announcements.follow(STORE, compare)


def _file_id(database: Database) -> str:
    """Return the store's id combined with an id of its SQLite file; "" if it has no file.

    The file is identified by its device and inode, because containers that share a file may
    see it under different paths. The boot id is added, because machines that were made from
    one image have the same inodes.
    """
    parts: list[object] = []
    with suppress(OSError):  # only Linux has a boot id
        if database.path:
            found = Path(database.path).stat()
            parts += database.id, found.st_dev, found.st_ino
            parts.append(Path("/proc/sys/kernel/random/boot_id").read_text().strip())
    return "/".join(map(str, parts))
