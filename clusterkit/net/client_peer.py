"""Connected tools: `ClientPeer` is this node's end of a client connection.

A client such as `cluster-cli` has no listener, and no other node knows its name. Its
session is never resumed: when the connection ends, its calls are cancelled. Several
clients may have the same name.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

import trio

from clusterkit.net.connection import Connection
from clusterkit.net.peer import Peer
from clusterkit.wire.messages import REFUSED
from clusterkit.wire.resume import FailedRecords

if TYPE_CHECKING:
    from clusterkit.net.kernel import Kernel
    from clusterkit.net.transport import ByteStream
    from clusterkit.wire.handshake_messages import Role
    from clusterkit.wire.messages import Record
    from clusterkit.wire.session import Session


class ClientPeer(Peer):
    """One connected tool.

    Args:
        name: The name that the tool gave.
    """

    role: ClassVar[Role] = "client"

    def __init__(self, name: str, kernel: Kernel) -> None:
        super().__init__(name, kernel.config, kernel.assembly)
        self._has_reported = False
        self._kernel = kernel

    def attach(self, stream: ByteStream, session: Session) -> None:
        """Start the session.

        Args:
            stream: The connection, after the handshake.
            session: The new session.
        """
        self.connection = Connection(
            stream,
            session,
            self.outbox,
            self._deliver,
            busy_poll=self._kernel.busy_poll_for(self.name),
        )
        self._kernel.clients[self] = None
        self._kernel.spawn(self._run, self.connection)

    async def drain(self) -> None:
        """Wait until the tool has acknowledged all queued messages, then say Bye."""
        while self.connection is not None:
            if not len(self.outbox) and not self.conversations.outgoing.unacked:
                self.connection.leave()
                self.connection.flush()  # now, or the Bye would acknowledge later calls
                await self.connection.finish()
                return
            await trio.sleep(self._config.ack_delay)

    def report_returned(self) -> None:
        """Report the returned casts that the client has not acknowledged, unless that is done."""
        if self._has_reported:
            return
        self._has_reported = True
        unacked = *self.conversations.outgoing.unfinished(), *self.outbox
        returned = FailedRecords(entry for entry in unacked if entry.kind == REFUSED)
        self.handle_failed(returned, self._kernel.observer)

    def _deliver(self, records: list[Record], size: int) -> None:
        # The client takes a call that the Bye does not acknowledge as not sent.
        if self.connection is not None and not self.connection.has_left:
            self._kernel.observer.deliver(self, records, size)

    async def _run(self, connection: Connection) -> None:
        reason = await connection.run()
        self.connection = None
        self.gone = True
        del self._kernel.clients[self]
        if connection.error is not None:
            self._kernel.refusals.reject(connection.error.reason, self.name, None)
        self.conversations.assembly.clear()
        self.report_returned()
        self._kernel.observer.peer_down(self, reason)
        self.wake_senders()
