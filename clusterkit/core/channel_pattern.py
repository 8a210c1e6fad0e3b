"""Channel names, and patterns that match several channels.

A name consists of parts with dots between them, such as `orders.new`. In a pattern `*`
stands for any one part; at the end it stands for one or more parts.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from clusterkit.errors import ConfigError

MAX_CHANNEL: Final = 100
"""Longest name of a channel, in characters."""

ANY: Final = "*"

RESERVED: Final = {
    "promotion": "Promotion",
    "demotion": "Demotion",
    "added": "MemberUp",
    "removed": "MemberDown",
    "master": "MasterUp",
    "hello": "MemberUp",
}
"""Event names of node-discovery, each with the class in `clusterkit.events` that
reports the same. They are refused as channel names: a program ported from
node-discovery would otherwise wait for them on a channel, in vain."""

_PART: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]*")


def check_pattern(pattern: object) -> str:
    """Return `pattern` if it is a valid channel name or pattern.

    Raises:
        ConfigError: It is neither, or the name is reserved.
    """
    if not isinstance(pattern, str) or not 0 < len(pattern) <= MAX_CHANNEL:
        raise ConfigError(
            f"a channel name is text of 1 to {MAX_CHANNEL} characters, not "
            f"{pattern!r:.100}"
        )
    if pattern in RESERVED:
        event = RESERVED[pattern]
        raise ConfigError(
            f"channel name {pattern!r} is reserved: use the event events.{event}"
        )
    for part in pattern.split("."):
        if part != ANY and not _PART.fullmatch(part):
            raise ConfigError(
                f"channel name {pattern!r} is not valid: use parts of A-Z a-z 0-9 _ - "
                "with dots between them, each starting with a letter or digit, or * "
                "for any part"
            )
    return pattern


def is_pattern(pattern: object) -> bool:
    """Return whether `pattern` is a valid channel name or pattern."""
    is_short = isinstance(pattern, str) and len(pattern) <= MAX_CHANNEL
    return is_short and _is_valid(pattern)


@lru_cache(maxsize=4096)  # each message and each announcement of joins is checked
def _is_valid(pattern: str) -> bool:
    try:
        check_pattern(pattern)
    except ConfigError:
        return False
    return True


def check_channel(channel: object) -> str:
    """Return `channel` if it is a valid channel name.

    Raises:
        ConfigError: It is not valid, or it is a pattern.
    """
    if ANY in check_pattern(channel):
        raise ConfigError(f"{channel!r} is a pattern: name a single channel")
    return str(channel)


@lru_cache(maxsize=4096)
def matches(one: str, other: str) -> bool:
    """Return whether there can be a channel that both arguments match.

    Args:
        one: A channel name or a pattern.
        other: Likewise.
    """
    if ANY not in one and ANY not in other:
        return one == other
    shorter, longer = sorted((one.split("."), other.split(".")), key=len)
    if len(shorter) < len(longer) and shorter[-1] != ANY:
        return False
    return all(a == b or ANY in (a, b) for a, b in zip(shorter, longer, strict=False))
