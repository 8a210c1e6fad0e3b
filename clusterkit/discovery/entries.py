"""Parses and checks one address that a list holds, or that a source has found."""

from __future__ import annotations

import re
from typing import Any, Final

from clusterkit.names import Address, NodeInfo, check_host, check_port, node_info
from clusterkit.text.quotes import unquoted

_PORT: Final = re.compile("[0-9]{1,5}")


def read_entry(entry: object) -> NodeInfo | Address:
    """Parse one entry.

    Args:
        entry: `name@host:port`, `host:port`, or an object with id, host and port. The
            port may be text, the host may stand in brackets, and quotes and white space
            around a value do not count.

    Raises:
        ConfigError: The entry has none of these three forms.
    """
    if isinstance(entry, str):
        text = unquoted(entry)
        return NodeInfo.parse(text) if "@" in text else Address.parse(text)
    return NodeInfo.from_json(_as_meant(entry) if isinstance(entry, dict) else entry)


def read_found(place: object) -> NodeInfo | Address:
    """Return the checked address that a source has found.

    Args:
        place: A `NodeInfo`, an `Address` or another pair of host and port, or what
            `read_entry` parses.

    Raises:
        ConfigError: It is something else, or has an invalid part.
    """
    if isinstance(place, NodeInfo):
        return node_info(place)
    if isinstance(place, tuple) and len(place) == 2:
        return Address(check_host(place[0]), check_port(place[1]))
    return read_entry(place)


def _as_meant(entry: dict[str, Any]) -> dict[str, Any]:
    """Return an entry whose fields have the form that people and spreadsheets miss."""
    fields = {k: unquoted(v) if isinstance(v, str) else v for k, v in entry.items()}
    host, port = fields.get("host"), fields.get("port")
    if isinstance(host, str) and host.startswith("[") and host.endswith("]"):
        fields["host"] = host[1:-1]
    if (isinstance(port, float) and port.is_integer()) or (
        isinstance(port, str) and _PORT.fullmatch(port)
    ):
        fields["port"] = int(port)
    return fields
