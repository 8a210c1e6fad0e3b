"""Finds members that use another store, such as an `app.db` on each of two machines.

Each node with a store announces the random id that the store got with its tables.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from clusterkit.cluster.services.announcements import Announcements
    from clusterkit.store.database import Database

logger = logging.getLogger("clusterkit.store")

KEY: Final = "_store"

MAX_REPORTED: Final = 100
"""Number of other stores that a node reports."""


def announce_store(announcements: Announcements, database: Database) -> None:
    """Announce this node's store, and log an error once for each other store."""
    known = {database.id}

    def compare(node: str, rest: str, other: object) -> None:
        is_id = not rest and isinstance(other, str)
        if is_id and other not in known and len(known) <= MAX_REPORTED:
            known.add(str(other))
            log(
                logger,
                logging.ERROR,
                "store_differs",
                peer=node,
                store=str(database.location),
                id=database.id,
                peer_id=other,
                remedy="these nodes share no state and no locks; give all the same "
                "store, on several machines PostgreSQL",
            )

    announcements.announce(KEY, database.id)
    announcements.follow(KEY, compare)
