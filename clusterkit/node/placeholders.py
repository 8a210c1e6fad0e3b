"""Placeholders in the names of nodes and clients: `{host}`, `{pid}` and `{random}`.

A host name that is too long, or has characters that a node's name cannot have, is shortened
or cleaned, and gets a hash.
"""

from __future__ import annotations

import hashlib
import os
import re
import socket
from typing import TYPE_CHECKING, Final

from clusterkit.errors import ConfigError
from clusterkit.names import MAX_NAME, check_name

if TYPE_CHECKING:
    from random import Random

DIGITS: Final = 8
"""Hexadecimal digits of `{random}`, and of the hash in a host name that was changed."""


def filled_name(name: object, what: str, rng: Random, room: int = MAX_NAME) -> str:
    """Return a checked name, with values in place of its placeholders.

    Args:
        name: The name as a program gave it.
        what: What an error message calls it.
        rng: Gives the digits of `{random}`.
        room: The length up to which `{host}` may fill the name.

    Raises:
        ConfigError: The name is not valid, or has an unknown placeholder.
    """
    if not isinstance(name, str) or "{" not in name:
        return check_name(name, what)
    filled = name.replace("{pid}", str(os.getpid()))
    if "{random}" in filled:
        filled = filled.replace("{random}", random_digits(rng))
    parts = filled.split("{host}")
    if "{" in "".join(parts):
        raise ConfigError(
            f"{what} {name!r:.200} is not valid: the placeholders are {{host}}, {{pid}} "
            "and {random}"
        )
    if len(parts) > 1:
        left = room - sum(map(len, parts))
        filled = _host(left // (len(parts) - 1)).join(parts)
    return check_name(filled, what)


def random_digits(rng: Random) -> str:
    """Return random hexadecimal digits, to make a name unique."""
    return f"{rng.getrandbits(4 * DIGITS):0{DIGITS}x}"


def differs_by_process(name: object) -> bool:
    """Return whether each process of one machine fills a name differently."""
    return isinstance(name, str) and ("{pid}" in name or "{random}" in name)


def _host(room: int) -> str:
    """Return this machine's name as a part of a node's name.

    If the machine's name has to be changed or shortened, a hash of it is appended, so that
    different machines still get different names.
    """
    host = socket.gethostname()
    valid = re.sub(r"[^A-Za-z0-9_.-]+", "-", host).lstrip("_.-")
    if valid == host and 0 < len(host) <= room:
        return host
    digest = hashlib.sha256(os.fsencode(host)).hexdigest()[:DIGITS]
    return f"{valid[: max(0, room - DIGITS - 1)]}-{digest}".lstrip("-")
