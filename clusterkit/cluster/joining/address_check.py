"""Checks that a node can be reached at the address that it advertises.

A wrong address is hard to diagnose: the node can dial others, but they cannot dial it,
so it comes and goes. Therefore the node dials itself and logs a warning if that fails.
It is only a warning: behind some routers a machine cannot reach its own external
address, while all others can.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import LinkError, NodeDown
from clusterkit.events import AddressCheckFailed
from clusterkit.net.client import look_up
from clusterkit.net.node_identity import identify_node
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.events import Event
    from clusterkit.net.kernel import Kernel

logger = logging.getLogger("clusterkit.cluster")

TRIES: Final = 3
"""Failed attempts before the warning."""

PAUSE: Final = 1.0
"""Seconds between two attempts."""

NAMED_WITHIN: Final = 60.0
"""Seconds for which the node waits until its host name can be resolved. The name of a
new pod in Kubernetes appears some seconds after its start, and CoreDNS goes on
answering that there is none for 30 s after the first query."""

REMEDY: Final = (
    "check that other nodes can reach this address: with a VPN, NAT or several "
    "interfaces set host= or advertise=, and open the port in the firewall"
)


async def check_address(kernel: Kernel, publish: Callable[[Event], None]) -> None:
    """Dial the advertised address; publish and log a warning if that fails.

    Args:
        kernel: The node's links, which already accept connections.
        publish: Publishes an event.
    """
    await _wait_for_name(kernel)
    problem = ""
    for _ in range(TRIES):
        problem = await _problem(kernel)
        if not problem:
            return
        await trio.sleep(PAUSE)
    publish(AddressCheckFailed(str(kernel.address), problem))
    fields = {"address": kernel.address, "reason": problem, "remedy": REMEDY}
    log(logger, logging.WARNING, "address_check_failed", **fields)


async def _wait_for_name(kernel: Kernel) -> None:
    """Wait until the advertised host can be resolved, for `NAMED_WITHIN` at most."""
    with trio.move_on_after(NAMED_WITHIN):
        while True:
            with suppress(NodeDown):
                await look_up(kernel.transport, kernel.address)
                return
            await trio.sleep(PAUSE)


async def _problem(kernel: Kernel) -> str:
    """Return the problem with the advertised address, "" if there is none."""
    try:
        who = await identify_node(kernel, kernel.address)
    except LinkError as error:
        return str(error)
    if who.name != kernel.me.name:
        return f"{who.name} answers there"
    if not who.is_self:
        return "another node with the same name answers there"
    return ""
