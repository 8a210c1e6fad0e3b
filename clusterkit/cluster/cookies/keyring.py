"""`node.cookies`: changes the cookies of a node while it runs.

The new cookies come from the application or from the cookie file. Invalid ones change
nothing, so other nodes can always reach this one.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Protocol

import trio

from clusterkit.cluster.cookies.lookup import (
    checked_cookies,
    cookies_in,
    fingerprint,
    require_long,
)
from clusterkit.errors import ConfigError
from clusterkit.structured_logging import log
from clusterkit.wire.seal import stretch

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from pathlib import Path


logger = logging.getLogger("clusterkit.cluster")


class Holder(Protocol):
    """Authenticates with cookies: the first is used for dialling, all are accepted."""

    cookies: list[bytes]

    def use_cookies(self, cookies: Sequence[bytes]) -> None:
        """Replace the cookies."""


class Keyring:
    """The cookies of a running node, which can be replaced or reloaded.

    A cookie file has one cookie on each line. White space and quotes around a cookie do not
    count, and a line that begins with `#` is a comment. The node skips a line that cannot
    be meant as a cookie, such as the fence of a pasted code block, and logs
    `cookie_lines_refused`. After a reload it logs `cookies_changed`, or
    `cookies_not_reloaded` with the reason.

    Args:
        holder: Dials and accepts with the cookies.
        run_blocking: Runs a function that takes tens of milliseconds.
        file: The cookie file; None if the cookies did not come from a file.
        exposed_at: The address at which other machines may reach the node without TLS.

    Attributes:
        file: The cookie file, which `reload` reads again.
    """

    def __init__(
        self,
        holder: Holder,
        run_blocking: Callable[..., Awaitable[Any]],
        file: Path | None,
        exposed_at: str | None = None,
    ) -> None:
        self.file = file
        self._exposed_at = exposed_at
        self._holder = holder
        self._run_blocking = run_blocking
        # One change at a time, because each is compared with the current cookies.
        self._lock = trio.Lock()

    def __repr__(self) -> str:
        return f"<Keyring {len(self._holder.cookies)} from {self.file}>"

    async def replace(
        self, cookie: str | bytes | Sequence[str | bytes], *, force: bool = False
    ) -> bool:
        """Replace the cookies of this node.

        The node dials with the first cookie and accepts all of them. To change the
        cookie of a whole cluster, take three steps, each on all nodes before the next:

        1. `replace([old, new])`: every node accepts the new cookie.
        2. `replace([new, old])`: every node dials with it.
        3. `replace(new)`: the old cookie is no longer valid.

        Args:
            cookie: One cookie, or several.
            force: Replace them even if none of the new cookies is valid now. The node is
                then cut off from each process that has none of the new cookies.

        Returns:
            Whether the cookies have changed.

        Raises:
            ConfigError: A cookie is empty or invalid; none of the new cookies is
                valid now; or they are too short for the node to start with them. Nothing
                has changed.

        Guarantees:
            When this method returns, new sessions need one of the new cookies. At each
            moment there is a valid cookie. A connection that was opened with a removed
            cookie ends when its open calls have finished, and at the latest a second after
            `drain_timeout`. A node or client with a current cookie then reconnects, and
            its calls, casts and streams go on.

        Cancellation:
            Either all cookies have been replaced, or none.
        """
        fresh = checked_cookies(cookie)
        async with self._lock:
            return await self._take(fresh, force=force)

    async def reload(self, *, force: bool = False) -> bool:
        """Read the cookie file again, as `serve_forever` does on SIGHUP.

        Guarantees and cancellation are as for `replace`.

        Args:
            force: As for `replace`.

        Returns:
            Whether the cookies have changed.

        Raises:
            ConfigError: The node has no cookie file; the file is unreadable, empty, or
                readable by others; or `replace` would refuse its cookies. The error is
                also logged, and nothing has changed.
        """
        async with self._lock:
            try:
                return await self._take(await self._read(), force=force)
            except ConfigError as error:
                log(logger, logging.ERROR, "cookies_not_reloaded", error=error)
                raise

    async def reload_or_log(self) -> None:
        """Read the cookie file again, and only log an error."""
        with suppress(ConfigError):
            await self.reload()

    def fingerprints(self) -> list[str]:
        """Return the fingerprints of the cookies, which do not reveal them.

        Returns:
            One for each cookie, first that of the cookie used for dialling.
        """
        return [fingerprint(cookie) for cookie in self._holder.cookies]

    async def _read(self) -> list[bytes]:
        if self.file is None:
            raise ConfigError(
                "this node got its cookie without a file: change the cookie where it "
                "came from and restart the node, or call `node.cookies.replace`"
            )
        return list((await self._run_blocking(cookies_in, self.file)).cookies)

    async def _take(self, fresh: list[bytes], *, force: bool) -> bool:
        before = list(self._holder.cookies)
        if fresh == before:
            return False
        require_long(fresh, self._exposed_at)
        if not (force or set(fresh) & set(before)):
            raise ConfigError(
                "none of the new cookies is valid now, so this node would be cut off "
                "from nodes with the old ones. Keep an old cookie, too, or use force"
            )
        for cookie in fresh:
            # `stretch` takes tens of milliseconds and caches its result. Done now, it
            # does not delay the next handshake.
            await self._run_blocking(stretch, cookie)
        self._holder.use_cookies(fresh)
        dials = "as before" if fresh[0] == before[0] else "another"
        log(logger, logging.INFO, "cookies_changed", valid=len(fresh), dials=dials)
        return True
