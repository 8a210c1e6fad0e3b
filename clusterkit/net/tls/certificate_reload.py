"""Reloads TLS certificates that are replaced while the node runs.

The credentials are requested for each new connection. Each time, the files' metadata is
compared with that of the last load, and changed files are loaded again. Established
connections keep the certificate they began with. If the new files cannot be used, the
node continues with the old credentials and logs the reason. It tries them again at later
connections, since a certificate may become valid or readable without a change.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeAlias

from clusterkit.errors import ConfigError
from clusterkit.net.tls.config import Tls, TlsContexts
from clusterkit.net.tls.credentials import load
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    import os
    from collections.abc import Callable

    from clusterkit.net.tls.credentials import Credentials

logger = logging.getLogger("clusterkit.net")

Stamp: TypeAlias = "tuple[int, int, int, int] | None"

RETRIES: Final = 5
"""Most loads in a second of files that have failed before. Each takes some milliseconds,
and any dialer can cause one."""


def reloading_credentials(
    tls: Tls | TlsContexts, host: str | None = None
) -> Callable[[], Credentials]:
    """Return a function that returns the current credentials.

    Args:
        tls: Files, which are reloaded when they change; or contexts, which are not.
        host: As for `load`.

    Raises:
        ConfigError: As for `load`.
    """
    if isinstance(tls, TlsContexts):
        fixed = load(tls, host)
        return lambda: fixed
    return CredentialsReloader(tls, host).current


class CredentialsReloader:
    """Loads credentials from files, and again when the files change.

    Args:
        host: As for `load`.

    Raises:
        ConfigError: As for `load`. Errors of a later reload are only logged.
    """

    def __init__(self, tls: Tls, host: str | None) -> None:
        self._tls = tls
        self._host = host
        # Before `load`, so that a change during the load is noticed the next time.
        self._stamps = self._read_stamps()
        self._credentials = load(tls, host)
        self._failure = ""
        self._retried_at = deque([-inf] * RETRIES, maxlen=RETRIES)

    def __repr__(self) -> str:
        return f"<CredentialsReloader {self._tls.certificate}>"

    def current(self) -> Credentials:
        """Return the credentials of the newest files that could be used."""
        stamps = self._read_stamps()
        if stamps != self._stamps:
            self._stamps, self._failure = stamps, ""
            self._reload()
        elif self._failure and time.monotonic() - self._retried_at[0] >= 1:
            self._retried_at.append(time.monotonic())
            self._reload()
        return self._credentials

    def _reload(self) -> None:
        fields = {"certificate": self._tls.certificate}
        try:
            self._credentials = load(self._tls, self._host)
        except ConfigError as error:
            if str(error) != self._failure:
                log(logger, logging.WARNING, "tls_not_renewed", **fields, error=error)
            self._failure = str(error)
        else:
            self._failure = ""
            log(logger, logging.INFO, "tls_renewed", **fields)

    def _read_stamps(self) -> list[Stamp]:
        return [_stamp(p) for p in (self._tls.certificate, self._tls.key, self._tls.ca)]


def _stamp(path: str | os.PathLike[str]) -> Stamp:
    try:
        found = Path(path).expanduser().stat()
    except OSError:
        return None
    return found.st_ino, found.st_mtime_ns, found.st_ctime_ns, found.st_size
