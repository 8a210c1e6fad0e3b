"""Decides which URLs a node may send requests to.

Members publish their own URLs. Without this check, anybody with the cookie could
publish a URL inside a private network, and make all nodes send requests there (OWASP:
Server-Side Request Forgery). So a node only dials servers that its own options or its
master list name, and hosts that the option `allow` admits.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from clusterkit.discovery.allowlist import Allowlist
from clusterkit.httpcluster.node_url import origin_of

if TYPE_CHECKING:
    from collections.abc import Iterable


class UrlAllowlist:
    """The URLs that one node may dial.

    Args:
        given: URLs from the node's own options, in their normal form. Their servers are
            always admitted.
        allow: Networks and host names of other servers; see `discovery.allowlist`.
            Without any, no other server is admitted.

    Raises:
        ConfigError: An entry of `allow` is neither a network nor a host name.
    """

    def __init__(self, given: Iterable[str], allow: Iterable[str]) -> None:
        self._origins = {origin_of(url) for url in given}
        self._listed: Counter[str] = Counter()
        self._allowed = Allowlist(allow)

    def __repr__(self) -> str:
        return f"<UrlAllowlist {sorted(self._origins)} {self._allowed!r}>"

    def add_listed(self, url: str) -> None:
        """Admit the server of a URL that a master list names."""
        self._listed[origin_of(url)] += 1

    def drop_listed(self, url: str) -> None:
        """Take back `add_listed`; the server stays admitted if another URL names it."""
        origin = origin_of(url)
        self._listed[origin] -= 1
        if not self._listed[origin]:
            del self._listed[origin]

    def admits(self, url: str) -> bool:
        """Return whether the node may dial a URL, given in its normal form."""
        origin = origin_of(url)
        if origin in self._origins or origin in self._listed:
            return True
        host = urlsplit(url).hostname or ""
        return bool(self._allowed) and self._allowed.admits(host)
