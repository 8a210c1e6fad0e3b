"""Connected tools: `ClientPeer` is this node's end of a client connection.

A client such as `cluster-cli` has no listener, and no other node knows its name. When
the connection ends, its calls are cancelled, unless it resumes after the removal of a cookie
(`removed_cookies.py`). Several clients may have the same name.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

import trio

from clusterkit.net.connection import Connection
from clusterkit.net.peer import Peer
from clusterkit.net.removed_cookies import REASON
from clusterkit.stalls import AwakeTimeout
from clusterkit.values.packed.headers import pack
from clusterkit.wire.messages import CHOKE, REFUSED
from clusterkit.wire.peer_ending import ALL
from clusterkit.wire.resume import FailedRecords

if TYPE_CHECKING:
    from clusterkit.net.kernel import Kernel
    from clusterkit.net.transport import ByteStream
    from clusterkit.wire.handshake_messages import Hello, Proof, Role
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
        self._has_reported = self._is_dismissed = False
        self._kernel = kernel
        self._latest: Connection | None = None

    @property
    def _may_resume(self) -> bool:
        # The Choke of `say_bye` would hold in resumed conversations for ever.
        return self.offers_resume and not self._is_dismissed

    def is_resumed_by(self, hello: Hello, proof: Proof) -> bool:
        """Return whether a dialer is this client, and takes up the offer to resume."""
        if hello.name != self.name or not self._may_resume:
            return False
        ours = self.conversations
        held = ours.incarnation, ours.incoming, ours.outgoing.id
        return held == (hello.incarnation, proof.mine, proof.yours)

    def attach(self, stream: ByteStream, session: Session) -> None:
        """Start the session.

        Args:
            stream: The connection, after the handshake.
            session: The new session.
        """
        self.offers_resume = self.resumes = False
        self.connection = self._latest = Connection(
            stream,
            session,
            self.outbox,
            self._deliver,
            busy_poll=self._kernel.busy_poll_for(self.name),
            runs=self._kernel.runs,
        )
        self._kernel.clients[self] = None
        self._kernel.spawn(self._run, self.connection)
        self.wake_senders()

    async def say_bye(self, _reason: str) -> None:
        """End the session as a node that restarts does, once the open calls are answered.

        The tool meanwhile holds its casts back, and sends no more calls.
        """
        self._is_dismissed = True
        self.post(pack((CHOKE, ALL)), CHOKE, None)
        self.wake()
        await self.drain(answers_calls=True)

    async def drain(self, *, answers_calls: bool = False) -> None:
        """Wait until the tool has acknowledged all queued messages, then say Bye.

        Args:
            answers_calls: Whether to wait for its open calls, too.
        """
        while self.connection is not None:
            has_calls = answers_calls and len(self.open_calls) > self.served_streams
            has_unsent = len(self.outbox) or self.conversations.outgoing.unacked
            if not (has_calls or has_unsent):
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
        if self._latest is connection and self._may_resume and reason != "bye":
            self.connection = None
            # If this node has ended the connection, the client's loop may be blocked.
            silence = connection.session.dead_after
            with AwakeTimeout(silence if reason == REASON else self._config.dead_after):
                await trio.sleep_forever()
        if self._latest is not connection:
            return  # the client has resumed
        self.connection = None
        self.gone = True
        del self._kernel.clients[self]
        if connection.error is not None:
            self._kernel.refusals.reject(connection.error.reason, self.name, None)
        self.conversations.assembly.clear()
        self.report_returned()
        self._kernel.observer.peer_down(self, reason)
        self.wake_senders()
