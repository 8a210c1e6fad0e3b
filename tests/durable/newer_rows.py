"""Tells when the manual lets an old host end a call with `NewerState` at once.

It may if it has seen no host of the row's version for 20 seconds, or never. A host that is
paused or cut off during a deploy cannot tell that deploy from a rollback.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import contextmanager
from math import inf
from unittest.mock import patch

from clusterkit.cluster.services.announcements import GONE
from clusterkit.cluster.services.host_directory import HostDirectory
from clusterkit.durable.versions import Versions
from clusterkit.errors import NewerState
from clusterkit.values.rows.row import version_of

PATIENCE = 20.0


class Refusals:
    """Records the versions of the first kind that hosts hear of, and the rows that they refuse."""

    def __init__(self, now):
        self._now = now
        self._seen_until = defaultdict(dict)  # by directory, then by peer and version
        self._refusals = defaultdict(
            list
        )  # by key: the time, and whether it was allowed

    def are_allowed(self, key, began, ended):
        """Return whether hosts have refused a key between two times, and all rightly."""
        return {ok for at, ok in self._refusals[key] if began <= at <= ended} == {True}

    @contextmanager
    def recording(self):
        on_versions, check_loaded = HostDirectory._on_versions, Versions.check_loaded

        def hear(directory, peer, suffix, value):
            seen = self._seen_until[directory]
            seen |= {k: min(at, self._now()) for k, at in seen.items() if k[0] == peer}
            if value is not GONE:
                seen[peer, value[0]] = inf
            on_versions(directory, peer, suffix, value)

        def check(versions, kind, key, row):
            try:
                check_loaded(versions, kind, key, row)
            except NewerState:
                seen, now = self._seen_until[versions._host.directory], self._now()
                times = [at for (_, v), at in seen.items() if v >= version_of(row)]
                self._refusals[key].append(
                    (now, all(at <= now - PATIENCE for at in times))
                )
                raise

        with (
            patch.object(HostDirectory, "_on_versions", hear),
            patch.object(Versions, "check_loaded", check),
        ):
            yield
