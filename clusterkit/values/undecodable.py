"""The placeholder for a value that could not be decoded.

It is not in `validation.py`, because `@frozen` does not work in a module that mypyc compiles.
"""

from __future__ import annotations

from typing import Final

from clusterkit.frozen import frozen

UNDECODABLE: Final = "Undecodable"
"""The type of the `RemoteFault` that stands in for an answer with such a value."""


@frozen
class Undecodable:
    """Stands in for a value of an incoming message that could not be built."""

    reason: str
