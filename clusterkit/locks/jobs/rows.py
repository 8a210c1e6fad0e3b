"""The rows that the store keeps for a job, each a map of the fields of a class.

A node refuses a map with a field that it does not know. So a new fact gets a row of its
own.
"""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING, Final, Generic, TypeVar

from clusterkit.errors import DecodeError
from clusterkit.frozen import frozen

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

    from clusterkit.locks.terms import LockOptions
    from clusterkit.store.store import Store

T = TypeVar("T", bound="DataclassInstance")

ONCE: Final = "_once"
REPEATED: Final = "_every"
"""The kinds for the `JobProgress` of jobs."""

SCHEDULE: Final = "_schedule"
HANDOVERS: Final = "_handovers"
"""The kinds for `LastSchedule` and `Handovers`."""


@frozen
class LastSchedule:
    """The schedule of the node that has last read a job.

    Attributes:
        schedule: Its text; see `describe`.
        since: The time up to which none of its due times count.
    """

    schedule: str
    since: int


@frozen
class Handovers:
    """How many attempts of a run were on nodes that left the job in good order.

    Attributes:
        due: When the run was due.
        count: The number of those attempts.
    """

    due: int
    count: int


def decode_row(store: Store, kind: str, name: str, data: bytes, cls: type[T]) -> T:
    """Return the value of a job's row; raise `DecodeError` for an unknown format."""
    fields = store.decode(kind, name, data)
    try:
        return cls(**fields)
    except TypeError as error:
        raise DecodeError(
            f"the stored progress of job {name!r:.100} has an unknown format; upgrade "
            "clusterkit on this node"
        ) from error


class JobRow(Generic[T]):
    """One row of a job, and the version in which this node last saw it."""

    def __init__(
        self, store: Store, kind: str, options: LockOptions, cls: type[T]
    ) -> None:
        self._store = store
        self._key = kind, options.name
        self._cls = cls
        self._version = 0

    def __repr__(self) -> str:
        return f"<JobRow {self._key} version={self._version}>"

    async def load(self) -> T | None:
        """Return the row's value, if it has one."""
        self._version, data = await self._store.load_encoded(*self._key)
        if data is None:
            return None
        return decode_row(self._store, *self._key, data, self._cls)

    async def save(self, value: T) -> None:
        """Replace the value; raise `Stale` if another node has done so meanwhile."""
        data = self._store.encode(asdict(value))
        self._version = await self._store.save_encoded(*self._key, self._version, data)
