"""The row of one running entity in the store. It tracks the version and orders the saves.

The entity's *value* is what its `dump` returns. A save is *unconfirmed* if the store
has not answered it, so that it may or may not have taken effect. `Stale` means that the
row no longer has the expected version.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING

import trio

from clusterkit.errors import NotSaved, Stale, StoreDown

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.store.store import Store


class StoredValue:
    """What an entity knows of its row, from its start until it stops.

    Args:
        version: The version that it has loaded.
        unconfirmed: Digests of earlier saves on this version whose outcome is unknown.
            The row may hold any of these values.

    Attributes:
        version: The version that it has loaded or saved last.
        saves: Number of its saves that have succeeded.
        is_fenced: Whether a save of a handler has failed. Its caller has got an error, so
            the entity saves nothing more until it restarts.
        seen: The entity's count of messages when `Autosave` last dumped its value.
            It is below 0 if the value has to be dumped again in any case.
    """

    __slots__ = ("_digest", "_lock", "_unsure", "is_fenced", "saves", "seen", "version")

    def __init__(self, version: int, unconfirmed: tuple[bytes, ...] = ()) -> None:
        self.version = version
        self.saves = 0
        self.is_fenced = False
        self.seen = -1
        self._digest = b""  # of the value that needs no save
        self._unsure = unconfirmed  # the digests of the unconfirmed saves
        # The semaphore exists only during a save, to save memory. Unlike a `Lock`, any task
        # may release it.
        self._lock: trio.Semaphore | None = None

    def __repr__(self) -> str:
        return f"<StoredValue version={self.version} fenced={self.is_fenced}>"

    @property
    def is_saving(self) -> bool:
        """Whether a save is under way, or may have changed the row unnoticed."""
        return self._lock is not None or bool(self._unsure)

    def remember(self, data: bytes | None) -> None:
        """Note an encoded value as the one that needs no save."""
        self._digest = _digest(data)

    def differs_from(self, data: bytes | None) -> bool:
        """Return whether the row may hold anything other than the encoded value `data`."""
        return self.is_saving or _digest(data) != self._digest

    async def save(
        self, store: Store, name: str, dump: Callable[[], bytes | None]
    ) -> None:
        """Save the value for a handler, after the saves that are under way.

        Raises:
            NotSaved: An earlier save has failed.
            Exception: Whatever the store or `dump` raised.
        """
        lock = await self._acquire()
        try:
            if self.is_fenced:
                raise NotSaved("an earlier save has failed")  # noqa: TRY301
            await self.write(store, name, dump())
        except BaseException:
            self.is_fenced = True
            raise
        finally:
            self._release(lock)

    def begin_save(
        self, store: Store, name: str, data: bytes | None
    ) -> Callable[[], Awaitable[None]] | None:
        """Return a save for another task to run; None while one is under way.

        All later saves wait for it, so it cannot replace a newer value. It raises what
        the store raises, and the entity may go on after that.
        """
        if self._lock is not None:
            return None
        lock = self._lock = trio.Semaphore(0)

        async def save() -> None:
            try:
                await self.write(store, name, data)
            finally:
                self._release(lock)

        return save

    async def wait_for_saves(self) -> None:
        """Wait until the saves that are under way have ended."""
        self._release(await self._acquire())

    def unconfirmed_with(self, data: bytes | None) -> list[bytes]:
        """Return the digests of unconfirmed saves for the host that takes over `data`.

        They include the digest of `data`, because this host may have saved it already.
        """
        return [*dict.fromkeys((*self._unsure, _digest(data)))]

    def continued(self, version: int, data: bytes | None) -> StoredValue | None:
        """Return the row for a restarted entity, which has loaded `version` and `data`.

        Return None if another instance of the entity has saved meanwhile.
        """
        if version == self.version:
            return StoredValue(version, self._unsure)
        return StoredValue(version) if _digest(data) in self._unsure else None

    async def write(self, store: Store, name: str, data: bytes | None) -> None:
        """Save an encoded value, while no other save is under way."""
        kind, _, key = name.partition("/")
        digest = _digest(data)
        try:
            try:
                version = await store.save_encoded(kind, key, self.version, data)
            except Stale:
                if not self._unsure:
                    raise
                version, found = await store.load_encoded(kind, key)
                if _digest(found) not in self._unsure:
                    raise
                self.version = version  # an earlier save was committed after all
                if found != data:
                    version = await store.save_encoded(kind, key, version, data)
        except StoreDown as error:
            if error.outcome == "unknown" and digest not in self._unsure:
                self._unsure += (digest,)
            raise
        self.version, self._digest, self._unsure = version, digest, ()
        self.saves += 1

    async def _acquire(self) -> trio.Semaphore:
        if (lock := self._lock) is None:
            lock = self._lock = trio.Semaphore(0)
        else:
            await lock.acquire()
        return lock

    def _release(self, lock: trio.Semaphore) -> None:
        lock.release()
        if lock.value:  # no task has waited for it
            self._lock = None


def _digest(data: bytes | None) -> bytes:
    return b"" if data is None else blake2b(data, digest_size=16).digest()
