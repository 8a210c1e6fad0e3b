"""Receives the records of streams from the network and delivers them to their ends.

As in `inbound`, nothing blocks or raises. A peer chooses all the numbers in these
records, so a record that fits no open stream is counted and dropped.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.actors.metadata import metadata_of
from clusterkit.errors import StreamError, StreamOverrun
from clusterkit.runtime.faults import to_fault
from clusterkit.runtime.send.streams import ClientEnd, PendingStream
from clusterkit.runtime.streams.server import SERVER_END, ServerEnd, idle_timeout_of
from clusterkit.runtime.streams.transport import RemoteTransport, end_error
from clusterkit.wire import messages as m
from clusterkit.wire.stream_flow_control import ASKED, OPENER, Chunk, about

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.errors import ClusterError
    from clusterkit.net.peer import Peer
    from clusterkit.runtime.local_peer import Origin
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.runtime.streams.end import StreamEnd
    from clusterkit.wire.messages import Record

_LOST = "the node that opened it was out of reach"


class InboundStreams:
    """Handles the records of streams that peers send.

    Args:
        runtime: The node's.

    Attributes:
        table: The method for each kind of record of an open stream.
        messages: The chunks that the handlers of this node's streams have sent and read.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.messages = 0
        self.table: dict[int, Callable[[Peer, Record], None]] = {
            m.CHUNK: self._on_chunk,
            m.CREDIT: self._on_credit,
            m.END: self._on_end,
        }

    def count(self) -> int:
        """Return how many ends of streams are open on this node."""
        runtime = self._runtime
        ours = sum(isinstance(p, PendingStream) for p in runtime.calls.pending.values())
        origins: list[Origin] = [runtime.here, *runtime.kernel.all_peers()]
        asked = [record for o in origins for record in o.open_calls.values()]
        return ours + len([record for record in asked if record[m.KIND] == m.OPEN])

    def lose(self, peer: Peer, error: Callable[[], ClusterError]) -> None:
        """End all streams with a peer that is down, or that regards this node as down.

        The peer is informed, since it may come back as the same process with its
        streams open.
        """
        runtime = self._runtime
        inform = peer.role == "member" and peer.conversations.outgoing.id != 0
        for pending in list(runtime.calls.pending.values()):
            if isinstance(pending, PendingStream) and pending.peer is peer:
                if inform:
                    runtime.outbound.abandon(pending)
                runtime.calls.fail(pending.id, peer, error())
        for number, record in list(peer.open_calls.items()):
            if record[m.KIND] == m.OPEN:
                if inform:
                    fault = [m.FAULT, number, *to_fault(StreamError(_LOST))]
                    # Posted as a Cancel: no caller waits for it, so it must not count
                    # as an answer.
                    peer.post(runtime.encode(fault), m.CANCEL, None)
                    peer.wake()
                runtime.inbound_calls.cancel(peer, number)
        self.purge(peer)

    def purge(self, peer: Peer) -> None:
        """Withdraw unsent records of streams that are over."""
        theirs = (about(number, ASKED) for number in peer.open_calls)
        alive = {*self._runtime.calls.pending, *theirs}
        peer.outbox.remove(
            lambda entry: entry[1] in m.OF_STREAMS and entry[2] not in alive
        )

    def _find(self, peer: Peer, record: Record) -> StreamEnd | None:
        """Return the local end that a record is for, or None."""
        number, side = record[m.STREAM], record[m.SIDE]
        if side == OPENER:
            call = peer.open_calls.get(number)
            if call is not None and call[m.KIND] == m.OPEN:
                served: ServerEnd = call[SERVER_END]
                return served
        elif side == ASKED:
            pending = self._runtime.calls.pending.get(number)
            if isinstance(pending, PendingStream) and pending.peer is peer:
                return pending.end
        return None

    def with_end(self, peer: Peer, record: Record) -> Record:
        """Return an Open as the mailbox takes it: with this node's end of the stream."""
        runtime = self._runtime
        end = ServerEnd(
            runtime,
            peer,
            runtime.config.stream_bytes,
            record[m.WINDOW],
            idle_timeout_of(record),
        )
        codec = runtime.kernel.codec
        end.transport = RemoteTransport(codec, peer, record[m.CALL_ID], ASKED)
        end.inflow.window_excess = peer.window_excess
        end.record = [*record[: m.WINDOW + 1], metadata_of(record), end]
        return end.record

    def _count_late(self, peer: Peer) -> None:
        """Count a record that fits no open stream."""
        self._runtime.drop_counts.drop("late_chunk", peer=peer.name)

    def _on_chunk(self, peer: Peer, record: Record) -> None:
        end, data = self._find(peer, record), record[m.DATA]
        if end is None:
            self._count_late(peer)
            return
        try:
            if not end.put(Chunk(record[m.FORM], data, len(data))):
                self._count_late(peer)
        except StreamOverrun as error:
            self._runtime.drop_counts.drop("overrun", peer=peer.name)
            self._break(peer, end, record, error)
        except StreamError as error:
            self._runtime.drop_counts.drop("no_room", peer=peer.name)
            self._break(peer, end, record, error)

    def _break(
        self, peer: Peer, end: StreamEnd, record: Record, error: StreamError
    ) -> None:
        """End a stream at both ends because a chunk cannot be accepted."""
        if isinstance(end, ClientEnd):
            end.cut_off(error)
        else:
            runtime, number = self._runtime, record[m.STREAM]
            runtime.inbound_calls.refuse(peer, peer.open_calls[number], error)
            runtime.inbound_calls.cancel(peer, number)

    def _on_credit(self, peer: Peer, record: Record) -> None:
        end = self._find(peer, record)
        if end is None or not end.grant(record[m.GRANTED]):
            self._count_late(peer)

    def _on_end(self, peer: Peer, record: Record) -> None:
        end = self._find(peer, record)
        if end is None:
            self._count_late(peer)
            return
        if not end.receive_end(end_error(record[m.END_CODE :], end.where)):
            self._count_late(peer)
