"""Follows the cookie file of a client or a tool, which no `reload` reaches.

The file is read before each dial. It may be half written, or have cookies that the nodes do
not accept yet. So the former cookies are tried after those in the file, until a node has
accepted a cookie from the file.
"""

from __future__ import annotations

import logging
import threading
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cluster.cookies.file import parse_cookie_file
from clusterkit.errors import ConfigError
from clusterkit.stalls import AwakeTimeout
from clusterkit.structured_logging import log
from clusterkit.wire.seal import stretch

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

logger = logging.getLogger("clusterkit.cluster")

READ_TIMEOUT: Final = 1.0
"""Seconds that a dial waits for the file: half of the default `down_after`."""


class CookieFollower:
    """Keeps a list of cookies up to date with its file; see `dial.CookieSource`.

    Args:
        cookies: The cookies to dial with, at first the file's. The list changes in place.
        file: The cookie file.
        run_blocking: As in `Platform`.
    """

    def __init__(
        self,
        cookies: list[bytes],
        file: Path,
        run_blocking: Callable[..., Awaitable[Any]],
    ) -> None:
        self.cookies = cookies
        self.file = file
        self._run_blocking = run_blocking
        self._in_file = tuple(cookies)
        self._unproven: set[bytes] = set()  # new in the file, and not accepted yet
        self._former: set[bytes] = set()  # no longer in the file, but still tried
        self._logged = ""
        self._lock = trio.Lock()
        self._reading = threading.Lock()  # a file system that hangs costs one thread

    def __repr__(self) -> str:
        return f"<CookieFollower of {self.file}>"

    async def refresh(self) -> None:
        """Take the file's cookies if they have changed; log if it cannot be read."""
        async with self._lock:
            try:
                fresh = await self._read_in_time()
                for cookie in {*fresh} - {*self.cookies}:  # slow, and cached
                    await self._run_blocking(stretch, cookie)
            # Python may refuse a thread while it exits, and casts still have to go out.
            except (ConfigError, RuntimeError) as error:
                if str(error) != self._logged:
                    log(logger, logging.WARNING, "cookies_not_reloaded", error=error)
                self._logged = str(error)
                return
            self._logged = ""
            if fresh != self._in_file:
                self._take(fresh)

    def note_accepted(self, cookie: bytes) -> None:
        """Drop the former cookies if a node has accepted one of the file's."""
        if cookie in self._in_file:
            self.cookies[:] = [c for c in self.cookies if c not in self._former]
            self._unproven, self._former = set(), set()

    def _take(self, fresh: tuple[bytes, ...]) -> None:
        kept = [c for c in self.cookies if c not in self._unproven]
        dials = "as before" if fresh[0] == self.cookies[0] else "another"
        self._in_file = fresh
        self._unproven, self._former = {*fresh} - {*kept}, {*kept} - {*fresh}
        self.cookies[:] = dict.fromkeys([*fresh, *kept])
        log(logger, logging.INFO, "cookies_changed", valid=len(fresh), dials=dials)

    async def _read_in_time(self) -> tuple[bytes, ...]:
        if not self._reading.locked():
            with AwakeTimeout(READ_TIMEOUT):
                return tuple(await self._run_blocking(self._read))
        raise ConfigError(f"reading the cookie file {self.file} takes too long")

    def _read(self) -> tuple[bytes, ...]:
        with self._reading:
            return parse_cookie_file(self.file).cookies
