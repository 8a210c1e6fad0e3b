"""Finds the new messages that the handlers of an ending node may be waiting for.

Nothing shows what a handler awaits. So the door opens:

- for an actor that has a promised answer or a concurrent handler, or that a handler polls or
  reads a stream from;
- for an idle actor, if a handler waits for an answer of the peer that casts to it;
- for all actors while a `terminate` runs, and also for what it has held if that outlasts its
  notice;
- for the node's own code when it is `STALLED`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal

from clusterkit.runtime.process.handler_code import running_handler
from clusterkit.runtime.process.mailbox import abandoned
from clusterkit.runtime.shutdown.phases import Phase, Receiver
from clusterkit.wire import messages as m
from clusterkit.wire.peer_ending import is_named_actor

if TYPE_CHECKING:
    from clusterkit.net.peer import Peer
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.runtime.send.envelope import Envelope
    from clusterkit.wire.messages import Record


class Needs:
    """Classifies the receiver of a message at the door, for `phases.fate`.

    Attributes:
        entities: How far the entities that the node keeps have come. While they are
            stopping, only peers that shut down too still reach them, to finish their work.
        terminating: The actors whose `terminate` runs.
        senders: The actors that have cast to other actors of this node.
        late: The actors that have outlasted their notice.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.entities: Literal["running", "stopping", "stopped"] = "running"
        self.terminating: set[Process] = set()
        self.senders: set[Process] = set()
        self.late: set[Process] = set()
        self._promises: dict[Process, list[tuple[Record, Any]]] = {}
        self._called: dict[Process, object] = {}  # by the handler of this message, last
        self._polled: set[Process] = set()

    def of_peer(self, process: Process, peer: Peer, record: Record) -> Receiver:
        """Classify an actor or entity as the receiver of a peer's message."""
        runtime, stage = self._runtime, self.entities
        if not is_named_actor(process.name):
            ends_too = runtime.restart_casts.ends_too(peer)
            is_open = stage == "running" or (stage == "stopping" and ends_too)
            is_open = is_open or runtime.router.owner(process.name) != runtime.name
            return "open" if is_open else "stopped"
        if record[m.KIND] != m.CAST:
            return "working" if process.takes_calls else "stopping"
        return "open" if self.takes(process, peer, record) else "working"

    def of_own(self, process: Process, event: str) -> Receiver:
        """Classify an actor or entity as the receiver of the node's own new work."""
        if process.name.startswith("_") or self.awaits_message(process, event):
            return "open"
        if self.is_cut_off(process):
            return "stopping"
        return "open" if self.terminating else "working"

    def takes(self, process: Process, peer: Peer, cast: Record) -> bool:
        """Return whether a peer's cast may be awaited, or its sender could not keep it."""
        if self._runtime.restart_casts.ends_too(peer) or self.serves_terminate(process):
            return True
        return self.awaits_message(process, cast[m.EVENT])

    def serves_terminate(self, process: Process) -> bool:
        """Return whether an actor could handle what a running `terminate` waits for."""
        goes_on = process.stop_request is None and process.ended is None
        return goes_on and bool(self.terminating)

    def awaits_message(self, process: Process, event: str = "") -> bool:
        """Return whether an actor may wait for a message; not for one that adds to its work."""
        handler = process.declared_handlers.get(event)
        if (handler and handler.concurrent) or self.is_cut_off(process):
            return False
        waits = self._runtime.shutdown.phase in (Phase.QUIETING, Phase.STALLED)
        return (waits and process in self._polled) or self.has_open_work(process)

    def has_open_work(self, process: Process) -> bool:
        """Return whether an actor has promised an answer, or handles a cast concurrently."""
        promises, handlers = self._promises.get(process), process.running_concurrently
        while promises and abandoned(*promises[-1]):
            promises.pop()
        has_casts = handlers is not None and handlers.casts
        return bool(promises or has_casts or process.has_open_calls())

    def is_cut_off(self, process: Process) -> bool:
        """Return whether a late actor gets no more new work.

        That work could cast to actors that have stopped meanwhile.
        """
        is_late = process in self.late
        return is_late and (process in self.senders or not self.has_open_work(process))

    def answers_awaited(self, peer: Peer) -> int:
        """Return for how many answers of a peer the handlers of busy actors wait.

        The peer may need to call back, or to cast, before it can answer.
        """
        calls = self._runtime.calls.pending.values() if peer.dependents else ()
        callers = (call.caller for call in calls if call.peer is peer)
        handlers = (running_handler(self._runtime, task) for task in callers if task)
        return sum(h.process in self._runtime.door.busy for h in handlers if h)

    def note_promises(self) -> None:
        """Note the answers that are promised when the door closes."""
        for actor, calls in self._runtime.inbound_calls.by_actor().items():
            if is_named_actor(actor) and (callee := self._runtime.registry.get(actor)):
                items = [*callee.mailbox.queue, *filter(None, [callee.current])]
                waiting = {id(item[0]) for item in items}
                self._promises[callee] = [c for c in calls if id(c[0]) not in waiting]

    def note_promise(self, process: Process, record: Record, origin: Any) -> None:
        """Note a call or stream that is answered after its turn."""
        if record[m.KIND] == m.CALL:
            self._promises.setdefault(process, []).append((record, origin))

    def note_request(self, process: Process, request: Envelope) -> None:
        """Note a call or stream to an actor of this node."""
        handler = running_handler(self._runtime, request.caller)
        if handler is not None and handler.process in self._runtime.door.busy:
            if request.kind == m.OPEN or self._called.get(process) is handler.record:
                self._polled.add(process)
            self._called[process] = handler.record
