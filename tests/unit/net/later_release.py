"""Simulates nodes of later releases, to test compatibility.

They use this release's code, and add unknown fields to every greeting and every record.
A node is of a later release if its name is `later` or `future`.
"""

from __future__ import annotations

from unittest.mock import patch

import msgpack

from clusterkit.net import acceptor, client, dial
from clusterkit.values.packed.headers import array_header
from clusterkit.wire import handshake
from clusterkit.wire.frame import LENGTH
from clusterkit.wire.handshake import Dialer, Listener
from clusterkit.wire.seal import TAG_BYTES
from clusterkit.wire.session import Session

LATER = "later"
"""Name of the node that supports this protocol version and the next."""

FUTURE = "future"
"""Name of the node that no longer supports this protocol version."""

NEW_FIELDS = {"later": {"a": [1, None, "x"]}, "zone": b"\0" * 40, "": 1.5}
TRAILING = ["later", {"x": [1, 2]}, msgpack.ExtType(99, b"unknown")]


class LongerGreetings:
    """Adds fields to the greetings that this release does not know."""

    def _emit(self, greeting, role=b""):
        values = msgpack.unpackb(greeting.to_bytes()[LENGTH.size :])
        if greeting.kind == "hello":
            values["versions"] = [1, 2]
        body = msgpack.packb(NEW_FIELDS | values)
        tag = TAG_BYTES if greeting.sealed else 0
        frame = LENGTH.pack(len(body) + tag) + body
        self._transcript.update(frame)
        if greeting.sealed:
            mac = self._mac(role)
            self._transcript.update(mac)
            frame += mac
        return frame


class LaterDialer(LongerGreetings, Dialer):
    """A dialer of a later release."""


class LaterListener(LongerGreetings, Listener):
    """A listener of a later release."""


class FutureDialer(Dialer):
    """A dialer that shares no version with this release."""

    def hello(self, sessions=0):
        with patch.object(handshake, "VERSIONS", (2, 3)):
            return super().hello(sessions)


class FutureListener(Listener):
    """A listener that shares no version with this release."""

    def challenge(self, sessions):
        with patch.object(handshake, "VERSIONS", (2, 3)):
            return super().challenge(sessions)


class LaterSession(Session):
    """Sends records with additional fields that this release does not know.

    Attributes:
        sent: The kinds of records that all such sessions have sent.
    """

    __slots__ = ()

    sent = set()

    def _close(self, parts):
        records = msgpack.unpackb(b"".join(map(bytes, parts)), strict_map_key=False)
        self.sent.update(record[0] for record in records)
        longer = [msgpack.packb([*record, *TRAILING]) for record in records]
        return super()._close([array_header(len(longer)), *longer])


def with_later_nodes(monkeypatch):
    """Make nodes with the names `later` and `future` behave like those releases."""
    LaterSession.sent = set()
    dialers = {LATER: LaterDialer, FUTURE: FutureDialer}
    listeners = {LATER: LaterListener, FUTURE: FutureListener}

    def choose(kinds, usual):
        return lambda me, *args: kinds.get(me.name, usual)(me, *args)

    for module in (dial, client):
        monkeypatch.setattr(module, "Dialer", choose(dialers, Dialer))
    monkeypatch.setattr(acceptor, "Listener", choose(listeners, Listener))
    for module in (dial, acceptor):
        opens = module.open_session

        def open_session(greeted, *args, opens=opens, **how):
            session = opens(greeted, *args, **how)
            if greeted.me.name == LATER:
                session.__class__ = LaterSession
            return session

        monkeypatch.setattr(module, "open_session", open_session)
