"""Accepts connections: the listener's side of the handshake, and what follows from it.

All resources of unauthenticated peers are bounded: there are at most `handshake_slots`
handshakes at once, each with a deadline and frames of at most 1 KiB. No link changes
before the dialer has proved the cookie.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import ProtocolError
from clusterkit.names import Address, NodeInfo
from clusterkit.net.admission import (
    Objection,
    incarnation_objection,
    link_objection,
    name_objection,
    next_session_number,
    ring_objection,
)
from clusterkit.net.client_peer import ClientPeer
from clusterkit.net.handshake_io import (
    expect,
    next_event,
    open_session,
    secure,
    send_all,
)
from clusterkit.net.handshake_throttle import HandshakeThrottle, source_of
from clusterkit.net.refusal import RELAY_OR_MIXED_TLS
from clusterkit.net.transport import StreamBroken
from clusterkit.stalls import AwakeTimeout
from clusterkit.wire.handshake import Greeted, Listener, Proved, Resume

if TYPE_CHECKING:
    from clusterkit.net.kernel import Kernel
    from clusterkit.net.link import Link
    from clusterkit.net.peer import Peer
    from clusterkit.net.transport import ByteStream
    from clusterkit.wire.handshake_messages import Hello, Proof
    from clusterkit.wire.session import Session

THROTTLED: Final = "too many wrong cookies came from this address lately"

LATEST_CLIENTS: Final = 100
"""How many of the tools that were admitted last are remembered."""

PROBE_TIMEOUT: float = 1.0
"""Seconds in which an old session must answer a Ping, or its node counts as gone."""


class Acceptor:
    """Performs the handshakes of accepted connections.

    Attributes:
        total: How many connections were accepted so far.
        latest_clients: Names and incarnations of the tools that were admitted last.
    """

    def __init__(self, kernel: Kernel) -> None:
        self.total = 0
        self.latest_clients: deque[tuple[str, int]] = deque(maxlen=LATEST_CLIENTS)
        self._kernel = kernel
        self._throttle = HandshakeThrottle(trio.current_time, kernel.rng)
        # Failed TLS handshakes are counted apart: they cost more than wrong proofs.
        self._tls_throttle = HandshakeThrottle(trio.current_time, kernel.rng)
        # One for each handshake, oldest first: whether a valid Hello has arrived.
        self._slots: dict[trio.CancelScope, bool] = {}

    def __repr__(self) -> str:
        return f"<Acceptor {len(self._slots)} of {self.total}>"

    @property
    def under_way(self) -> int:
        """The number of handshakes under way."""
        return len(self._slots)

    async def accept(self, stream: ByteStream, host: str) -> None:
        """Perform the handshake on an accepted stream, then attach or close it.

        Args:
            stream: The connection.
            host: Where it comes from.
        """
        self.total += 1
        timeout = AwakeTimeout(self._kernel.config.handshake_timeout)
        self._take_slot(slot := timeout.scope)
        adopted = False
        try:
            with timeout:
                adopted = await self._shake_hands(stream, slot, host)
            if slot.cancelled_caught:
                self._kernel.refusals.reject("timeout", host, None)
        except StreamBroken:
            pass  # the dialer has gone, and nothing has changed here
        except ProtocolError as error:
            self._count_breach(error, host)
        finally:
            del self._slots[slot]
            if not adopted:
                stream.close()

    def _count_breach(self, error: ProtocolError, host: str) -> None:
        if error.reason == "tls":
            self._kernel.refusals.by_us(host, "tls", str(error), address=host)
        else:
            self._kernel.refusals.reject(error.reason, host, None)

    def _take_slot(self, slot: trio.CancelScope) -> None:
        """Register the scope of a handshake.

        If all slots are taken, cancel the oldest handshake without a Hello, or else the
        oldest of all.
        """
        config = self._kernel.config
        # A cancelled handshake keeps its slot until its task has ended.
        open_ = [scope for scope in self._slots if not scope.cancel_called]
        if len(open_) >= config.handshake_slots:
            silent = (scope for scope in open_ if not self._slots[scope])
            next(silent, open_[0]).cancel()
        self._slots[slot] = False

    async def _shake_hands(
        self, stream: ByteStream, slot: trio.CancelScope, host: str
    ) -> bool:
        """Perform the handshake; return whether the stream now belongs to a peer."""
        kernel = self._kernel
        allows = partial(self._allows, host)
        listener = Listener(kernel.me, kernel.cookies, kernel.nonce(), allows)
        await self._secure(stream, listener, host)
        hello = expect(await next_event(stream, listener), Greeted).hello
        self._slots[slot] = True
        link = kernel.peers.get(hello.name) if hello.role == "member" else None
        sessions = link.session_number if link else kernel.last_session_number
        await send_all(stream, listener.challenge(sessions))
        if listener.state == "refused":
            kernel.refusals.by_us(hello.name, "version", listener.detail, address=host)
            return False
        proved = await self._receive_proof(stream, listener, hello.name, host)
        if proved is None:
            return False
        if hello.role == "client":
            return await self._admit_client(stream, listener, proved)
        return await self._admit_member(stream, listener, proved)

    async def _secure(self, stream: ByteStream, listener: Listener, host: str) -> None:
        """Perform the TLS handshake, unless too many from this address have failed.

        It costs about 1 ms of CPU time, which any dialer can cause.
        """
        begun = False

        def allowed() -> bool:
            nonlocal begun
            begun = self._tls_throttle.allows(host)
            return begun

        try:
            await secure(stream, listener, allowed)
        except BaseException:
            if begun:
                self._tls_throttle.count_failure(host)
            raise

    async def _receive_proof(
        self, stream: ByteStream, listener: Listener, name: str, host: str
    ) -> Proved | None:
        """Wait for the proof of the cookie; refuse a wrong one and return None."""
        try:
            return expect(await next_event(stream, listener), Proved)
        except ProtocolError as error:
            if error.reason not in ("cookie", "guessing"):
                raise
            hint = RELAY_OR_MIXED_TLS if listener.bound else ""
            detail = self._count_wrong_proof(error.reason, name, host, hint)
            await send_all(stream, listener.refuse(error.reason, detail))
            return None

    def _allows(self, host: str, hello: Hello, proof: Proof) -> bool:
        """Return whether to check the MAC of a proof.

        A dialer that knows the random id of our last conversation was authenticated
        before, so it is never throttled.
        """
        link = self._kernel.peers.get(hello.name)
        if link is not None and proof.yours == link.conversations.outgoing.id != 0:
            return True
        return self._resumed(hello, proof) is not None or self._throttle.allows(host)

    def _resumed(self, hello: Hello, proof: Proof) -> ClientPeer | None:
        """Return the client whose conversations a dialer resumes, if there is one."""
        clients = self._kernel.clients if hello.role == "client" and proof.yours else ()
        return next((one for one in clients if one.is_resumed_by(hello, proof)), None)

    def _count_wrong_proof(self, reason: str, name: str, host: str, hint: str) -> str:
        """Count and log a proof that was wrong or not checked.

        A throttled address has one log line for all names that it uses.

        Returns:
            The detail to send to the dialer.
        """
        kernel, throttle = self._kernel, self._throttle
        if reason == "guessing":
            kernel.refusals.by_us(source_of(host), reason, THROTTLED, address=host)
            return THROTTLED
        if throttle.is_throttled(host):
            kernel.refusals.rejected[reason] += 1
        else:
            kernel.refusals.by_us(name, reason, hint, address=host)
        throttle.count_failure(host)
        return ""

    async def _admit_client(
        self, stream: ByteStream, listener: Listener, proved: Proved
    ) -> bool:
        """Start a session with a tool; return whether it was accepted."""
        objection = ring_objection(self._kernel.ring_name(), proved)
        if objection is not None:
            return await self._refuse(stream, listener, proved, objection)
        hello = proved.hello
        self.latest_clients.append((hello.name, hello.incarnation))
        client = self._resumed(hello, proved.proof) or ClientPeer(
            hello.name, self._kernel
        )
        client.cut_off("replaced")  # so what it has received is final
        resume, _ = client.conversations.accept(
            proved.proof, hello.incarnation, self._kernel.fresh_id()
        )
        await send_all(stream, self._welcome(listener, resume))
        is_taken = client.connection is not None and client.connection.ended is None
        if is_taken or client.gone or listener.cookie not in self._kernel.cookies:
            return False  # that has happened while the Welcome was being written
        client.cookie = listener.cookie
        client.set_message_limit(
            proved.proof.max_message, reads_rows=proved.proof.rows == 1
        )
        client.attach(stream, self._session(listener, client, proved.proof.pause))
        return True

    async def _admit_member(
        self, stream: ByteStream, listener: Listener, proved: Proved
    ) -> bool:
        """Start a session with a member; return whether it was accepted.

        Raises:
            NameTaken: This process is outlived; see `Kernel.raise_incarnation`.
        """
        kernel, name = self._kernel, proved.hello.name
        objection = ring_objection(kernel.ring_name(), proved) or name_objection(
            kernel.me, proved
        )
        if objection is None and proved.proof.known > kernel.me.incarnation:
            kernel.raise_incarnation(proved.proof.known, name)
        if objection is None and proved.proof.yours:
            # It had a session with this node. If a later process has its name, it has
            # to learn that, and not only that the name is in use.
            objection = incarnation_objection(kernel.latest_incarnation(name), proved)
        if objection is None:
            objection = await self._name_in_use(proved)
        if objection is None and listener.cookie not in kernel.cookies:
            objection = Objection("cookie")  # it was replaced meanwhile
        if objection is None and listener.me != kernel.me:
            objection = Objection("stale")  # the dialer has to learn our incarnation
        if objection is None:
            objection = incarnation_objection(kernel.latest_incarnation(name), proved)
        if objection is not None:  # refuse before `link_to`, which may create a link
            return await self._refuse(stream, listener, proved, objection)
        # Check the link only now: it may have changed during the await above.
        link = kernel.link_to(name)
        objection = link_objection(kernel.me, link, proved)
        if objection is not None:
            return await self._refuse(stream, listener, proved, objection)
        return self._take_over(stream, listener, proved, link)

    def _take_over(
        self, stream: ByteStream, listener: Listener, proved: Proved, link: Link
    ) -> bool:
        """Replace the link's connection; return whether that succeeded.

        Nothing here awaits. So no record can be delivered between reading what was
        received and sending that to the dialer.
        """
        kernel, proof = self._kernel, proved.proof
        was_up = link.connection is not None
        link.detach("replaced")
        try:
            resume, failed = link.conversations.accept(
                proof, proved.hello.incarnation, kernel.fresh_id()
            )
        except ProtocolError as error:
            link.replacement_failed(was_up=was_up)
            link.count_breach(error)
            return False
        link.set_session_number(
            next_session_number(proved.hello.sessions, proved.sessions)
        )
        link.report_failed(failed)
        link.given_up = None
        link.cookie = listener.cookie
        link.ring = proof.ring
        link.set_message_limit(proof.max_message, reads_rows=proof.rows == 1)
        link.address = Address(proof.host, proof.port)
        # The ring may learn this address later than the next dial needs it.
        kernel.addresses.hint(NodeInfo(link.name, *link.address))
        welcome = self._welcome(listener, resume)
        # The buffer of a new connection has room for 1 KiB. If not, the connection is
        # useless, and the dialer will try again.
        if not _write_all(stream, welcome):
            link.replacement_failed(was_up=was_up)
            return False
        session = self._session(listener, link)
        link.attach(stream, session, link.session_number, dialled_by_us=False)
        return True

    def _session(self, listener: Listener, peer: Peer, pause: int = 0) -> Session:
        kernel = self._kernel
        now = trio.current_time()
        return open_session(
            listener,
            peer.conversations,
            kernel.codec,
            kernel.config,
            now,
            dialer=False,
            pause=pause,
        )

    async def _name_in_use(self, proved: Proved) -> Objection | None:
        """Object to a second live node with the same name.

        A new incarnation at the old address means that the old process has ended. At
        another address it may be a second node: ping the old session, and refuse the
        new node if the old one answers.
        """
        link = self._kernel.peers.get(proved.hello.name)
        connection = link.connection if link is not None else None
        if link is None or connection is None:
            return None
        if proved.hello.incarnation == link.conversations.incarnation:
            return None
        if link.address == (proved.proof.host, proved.proof.port):
            return None
        if await connection.probe(PROBE_TIMEOUT) and link.connection is connection:
            return Objection(
                "name",
                f"another live node is called {link.name}, at {link.address}; "
                "choose another name",
            )
        return None

    def _welcome(self, listener: Listener, resume: Resume) -> bytes:
        kernel = self._kernel
        return listener.welcome(
            kernel.ring_name(),
            kernel.address.host,
            kernel.address.port,
            kernel.config.max_message,
            resume,
        )

    async def _refuse(
        self,
        stream: ByteStream,
        listener: Listener,
        proved: Proved,
        objection: Objection,
    ) -> bool:
        """Send a refusal, and log it unless it is part of normal reconnecting."""
        if objection.reason not in ("tie", "stale"):
            hello, proof = proved.hello, proved.proof
            address = Address(proof.host, proof.port) if proof.host else None
            self._kernel.refusals.by_us(hello.name, *objection, address=address)
        await send_all(stream, listener.refuse(*objection))
        return False


def _write_all(stream: ByteStream, data: bytes) -> bool:
    """Write without waiting; return whether all of `data` was written."""
    try:
        return stream.send_nowait(data) == len(data)
    except StreamBroken:
        return False
