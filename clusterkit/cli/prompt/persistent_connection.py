"""A connection to a node that is restored when it is lost.

A command that was pending when the connection broke fails and is not sent again, since
it may have taken effect.
"""

from __future__ import annotations

import random
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.cli.client import open_client
from clusterkit.cli.output.printer import Failure
from clusterkit.core.backoff import Backoff
from clusterkit.errors import (
    ClusterError,
    NodeDown,
    TlsRefused,
    VersionRefused,
    WrongCookie,
    WrongNode,
)
from clusterkit.wire.messages import PROTOCOL

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.cli.client import Client, Destination

_REFUSALS: Final = (TlsRefused, VersionRefused, WrongCookie, WrongNode)


class PersistentConnection:
    """Keeps a connection to one node, and reconnects when it is lost.

    Args:
        to: The node, and how to connect to it.
        tell: Shows a message to the user, once for each change.
        changed: Called whenever the connection was made or lost.
        any_node: Go on with another node that takes the address. The user has to see
            that, so it is not for scripts.

    Attributes:
        name: The node's name; "" before the first connection.
    """

    def __init__(
        self,
        to: Destination,
        tell: Callable[[str], None] = lambda _: None,
        changed: Callable[[], None] = lambda: None,
        *,
        any_node: bool = False,
    ) -> None:
        self.to = to
        self.name = ""
        self._tell = tell
        self._changed = changed
        self._client: Client | None = None
        self._reason = "not connected yet"
        self._refusal: type[ClusterError] | None = None
        self._any_node = any_node
        self._backoff = Backoff(first=0.05, cap=0.5, patience=10.0, long_cap=2.0)
        self._rng = random.SystemRandom()

    def __repr__(self) -> str:
        state = "connected" if self.connected else self._reason
        return f"<PersistentConnection to {self.name} {state}>"

    @property
    def connected(self) -> bool:
        """Whether there is a connection now."""
        return self._client is not None

    @property
    def client(self) -> Client:
        """The current connection.

        Raises:
            NodeDown: There is no connection at the moment.
            LinkError: The last attempt to reconnect was refused; see `open_client`.
        """
        if self._client is None:
            text = f"not connected to {self.name or self.to.address}: {self._reason}"
            raise self._refusal(text) if self._refusal else NodeDown(text, "not sent")
        return self._client

    async def run(
        self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Connect, and reconnect until cancelled; report as started once connected.

        Raises:
            ClusterError: The first attempt to connect failed.
        """
        lost_at = trio.current_time()
        while True:
            try:
                async with open_client(self.to) as client:
                    await self._begin(client)
                    task_status.started()
                    task_status = trio.TASK_STATUS_IGNORED
                    await client.ended.wait()
                    if not self._any_node:
                        self.to = replace(self.to, former=client.node)
                    lost_at = trio.current_time()
                    self._lose(NodeDown(client.why_lost))
            except ClusterError as error:
                if not self.name:
                    raise
                self._lose(error)
            outage = trio.current_time() - lost_at
            await trio.sleep(self._backoff.next_pause(outage, self._rng))

    async def _begin(self, client: Client) -> None:
        count = len(await client.call("nodes", {}, self.to.timeout))
        node = client.node
        self.name = node.name
        self._client = client
        self._backoff.reset()
        ring = f'ring "{node.ring}"' if node.ring else "no ring"
        nodes = f"{count} node{'' if count == 1 else 's'}"
        self._tell(f"connected to {node.name} · {ring} · {nodes} · protocol {PROTOCOL}")
        self._changed()

    def _lose(self, error: ClusterError) -> None:
        """Note that the connection is lost, and tell the user if that is new."""
        reason = Failure.of(error).message
        if self._client is not None:
            self._tell(f"disconnected from {self.name}: {reason}; trying again")
        elif not isinstance(error, NodeDown) and reason != self._reason:
            # The node is back but refuses the connection: the user has to act.
            self._tell(f"cannot reconnect to {self.name}: {reason}")
        self._client = None
        self._reason = reason
        self._refusal = type(error) if isinstance(error, _REFUSALS) else None
        self._changed()
