"""The door of an ending node: it keeps new work out, so that the work inside can finish.

*New work* is a cast from another process, a cast from code that is no handler, a timer's
message, or an `Own` cast. What handlers send to each other passes. So does what the tasks
of an actor send to others while it has work, since its handlers may wait for these tasks.
Peers reach the entities that the node keeps until these stop.

`phases.fate` decides about each message, and `needs` tells it whether a handler may be
waiting for that message. The door carries the decision out, and keeps what is held.

A peer's cast can go back, and a *local* cast, from this node, cannot. So an actor that makes or
gets local casts *defers* the queued casts of peers: it begins them one at a time, and only
while no local cast waits.
"""

from __future__ import annotations

from contextlib import contextmanager
from functools import cache
from itertools import chain
from typing import TYPE_CHECKING

import trio

from clusterkit.actors.server import Down
from clusterkit.runtime.faults import NodeEnds
from clusterkit.runtime.process.handler_code import owning_actor, running_handler
from clusterkit.runtime.process.mailbox import Own, is_of_peer
from clusterkit.runtime.shutdown.held_casts import HeldCasts
from clusterkit.runtime.shutdown.needs import Needs
from clusterkit.runtime.shutdown.phases import Fate, Sort, fate
from clusterkit.wire import messages as m
from clusterkit.wire.peer_ending import is_named_actor

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.net.peer import Peer
    from clusterkit.runtime.drop_counts import Why
    from clusterkit.runtime.process.mailbox import Item
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.runtime.send.envelope import Envelope, Wait
    from clusterkit.wire.messages import Record


class Door:
    """Keeps new work out of an ending node.

    Attributes:
        is_closed: Whether the node has reached `CLOSING`. Each message reads this.
        needs: Knows for which messages it opens.
        busy: The actors that may have work.
        deferred: How many of the casts held for an actor were queued before.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.is_closed = False
        self.needs = Needs(runtime)
        self.busy: dict[Process, None] = {}
        self.deferred: dict[Process, int] = {}
        self._with_local_casts: dict[Process, None] = {}  # or that had some
        # What it holds. A waiting sender is listed under its receiver and its own actor.
        self._of_peers = HeldCasts(runtime)
        self._barred: dict[str, set[Peer]] = {}  # by actor: the senders of those casts
        self._own: dict[Process, list[tuple[object, Item]]] = {}  # with the instance
        self._waiting: dict[Process, list[tuple[trio.Event, Process, str]]] = {}

    def close(self) -> None:
        """Close the door."""
        self.is_closed = True
        self.needs.note_promises()
        self._runtime.inbound.end_shortcuts()
        if self._runtime.quick_casts is not None:
            self._runtime.quick_casts.end_local_casts()

    def end_notice(self, process: Process) -> bool:
        """Clear what delays an actor that has outlasted its notice; return if it gets another.

        It does if it may then end soon, since it may need the actors after it.
        """
        if not self.is_closed:
            return False
        self.needs.late.add(process)
        if any(item[0][m.KIND] == m.CALL for item in process.mailbox.queue):
            process.refuse_calls(NodeEnds(self._runtime.name))
            return True
        if process.draining and not self.needs.has_open_work(process):  # only streams
            if has_terminate := process.has_own_terminate():
                process.abort_drain()
            return has_terminate
        awaited = [*filter(self.needs.serves_terminate, self._with_held_work())]
        for other in awaited:
            self.admit(other)
        return bool(awaited or process.casts_at_work())

    # Hold new work.

    def holds(self, process: Process, peer: Peer, record: Record, size: int) -> bool:
        """Carry out the fate of a peer's message; return whether it stays outside."""
        runtime, actor, is_cast = self._runtime, process.name, record[m.KIND] == m.CAST
        earlier: Fate = "hold" if peer in self._barred.get(actor, ()) else "admit"
        if runtime.restart_casts.has_returned(actor, peer):
            earlier = "return"
        elif earlier == "hold" and not is_cast and self._may_pass(process, peer):
            self.admit_peers(process)
            earlier = "admit"
        sort: Sort = "peer's cast" if is_cast else "peer's call"
        receiver = self.needs.of_peer(process, peer, record)
        verdict = fate(runtime.shutdown.phase, sort, receiver, earlier)
        if verdict == "return":
            why: Why = "order" if earlier == "return" else "stopped"
            if not runtime.restart_casts.send_back(peer, record, why):
                verdict = "hold" if earlier == "return" else "admit"  # it cannot go
        if verdict == "refuse":
            runtime.inbound_calls.refuse(peer, record, NodeEnds(runtime.name))
        elif verdict == "hold":
            self._barred.setdefault(actor, set()).add(peer)
            if not self._of_peers.add(peer, record, size):
                runtime.backpressure.refuse(process, peer, record)
            elif actor in self._of_peers.choked:
                runtime.shutdown.quiescence.relieve(process)
        elif verdict == "admit" and receiver != "working":  # a new call is not awaited
            self.busy[process] = None
        return verdict != "admit"

    def _may_pass(self, process: Process, peer: Peer) -> bool:
        """Return whether a call takes the held casts in: they are old, or it is awaited."""
        held = self._of_peers.items.get(process.name, ())
        are_old = len(held) == self.deferred.get(process)
        return are_old or self.needs.answers_awaited(peer) > 0

    def wait_for(self, process: Process, cast: Envelope) -> Wait | None:
        """Return what a cast from this node has to wait for; None if it may enter."""
        handler = running_handler(self._runtime)
        sender = handler.process if handler else owning_actor(self._runtime)
        if sender is not None and sender is not process:
            self.needs.senders.add(sender)
        is_inside = handler or (sender is not process and sender in self.busy)
        may_be_held = cast.may_wait and not cast.is_admitted and not is_inside
        if not (may_be_held and self._holds_for(process, cast.event)):
            self.busy[process] = None
            return None
        permit = trio.Event()
        for actor in {process, sender or process}:
            self._waiting.setdefault(actor, []).append((permit, process, cast.event))

        async def wait() -> None:
            await permit.wait()
            cast.is_admitted = True

        return wait

    def holds_own(self, process: Process, item: Item) -> bool:
        """Return whether a timer's message or a cast from this node is held."""
        is_timer = item[1] is None
        if (is_timer or type(item[0]) is Own) and self._holds_for(process):
            self._own.setdefault(process, []).append((process.instance, item))
            return True
        handler = None if is_timer else running_handler(self._runtime)
        is_from_itself = handler is not None and handler.process is process
        if is_from_itself and any(held[1] for _, held in self._own.get(process, ())):
            self._admit_own(process)  # its casts stay in order
        if handler is not None and not process.name.startswith("_"):
            self.busy[process] = self._with_local_casts[process] = None
            self._defer(process)
            self._defer(handler.process)
        return False

    # Let the casts of this node go first.

    def note_work(self, process: Process) -> None:
        """Note an actor that has work when the door closes."""
        self.busy[process] = None
        if any(map(_is_local_cast, _waiting(process))):
            self._with_local_casts[process] = None
            self._defer(process)

    def _defer(self, process: Process) -> None:
        """Take the last casts of peers out of a mailbox, so that local casts run first."""
        is_named = is_named_actor(process.name)
        if process in self.deferred or process.stop_request or not is_named:
            return
        process.put_back_backlog()
        casts = set[int]()
        for record, peer, *_ in filter(_is_not_local, reversed(process.mailbox.queue)):
            if record[m.KIND] != m.CAST or self.needs.takes(process, peer, record):
                break
            self._barred.setdefault(process.name, set()).add(peer)
            casts.add(id(record))
        self.deferred[process] = len(casts)
        if items := process.mailbox.take(lambda item: id(item[0]) in casts):
            self._of_peers.items.setdefault(process.name, [])[:0] = items

    def with_local_cast(self) -> Process | None:
        """Return an actor for which a local cast waits, if there is one."""
        while self._with_local_casts:
            process = next(reversed(self._with_local_casts))
            if any(map(_is_local_cast, _waiting(process))):
                return process
            del self._with_local_casts[process]
        return None

    def admit_next(self, process: Process) -> bool:
        """Let an actor begin a deferred cast if it has no other; return whether it had some."""
        if not self.deferred.get(process):
            return False
        items = chain(_waiting(process), filter(None, [process.current]))
        if not any(item[0][m.KIND] == m.CAST for item in items):
            self.deferred[process] -= 1
            process.mailbox.put((held := self._of_peers.items[process.name]).pop(0))
            if not held:
                self.admit_peers(process)
        return True

    def _holds_for(self, process: Process, event: str = "") -> bool:
        """Return whether the node's own new work for an actor is held."""
        receiver = self.needs.of_own(process, event)
        return fate(self._runtime.shutdown.phase, "own new work", receiver) == "hold"

    # Open for what may be awaited.

    def open_where_awaited(self) -> None:
        """Let in what has been held for actors that may now wait for it."""
        needs, awaited = self.needs, cache(self.needs.answers_awaited)
        for process in self._with_held_work():
            if not self._holds_for(process):
                self._admit_own(process)
            for permit, receiver, event in self._waiting.get(process, ()):
                if not self._holds_for(process, event if process is receiver else ""):
                    permit.set()
            if held := self._of_peers.items.get(process.name):
                is_idle = process not in self.busy and process not in needs.senders
                is_callback = is_idle and len(held) <= awaited(held[0][1])
                if is_callback or all(needs.takes(process, i[1], i[0]) for i in held):
                    self.admit_peers(process)

    @contextmanager
    def opened(self, process: Process) -> Iterator[None]:
        """Open the door for a `terminate`, also if it closes meanwhile."""
        self.needs.terminating.add(process)
        self._admit_local(process)  # it may wait for its tasks
        try:
            yield
        finally:
            self.needs.terminating.discard(process)

    def _with_held_work(self) -> list[Process]:
        barred = filter(None, map(self._runtime.registry.get, self._barred))
        return list(dict.fromkeys(chain(self._own, self._waiting, barred)))

    def admit(self, process: Process) -> None:
        """Let in all that is held for an actor; if it has ended, to be returned or counted."""
        if self.is_closed:
            self._admit_local(process)
            self.admit_peers(process)

    def admit_peers(self, process: Process) -> None:
        """Queue the casts of peers that are held for an actor."""
        self._barred.pop(process.name, None)
        self.deferred.pop(process, None)
        self._of_peers.deliver_to(process)
        self.busy[process] = None

    def admit_casts_of(self, client: Peer) -> None:
        """Let in what is held for a client that has gone, since it cannot go back."""
        for process in self._with_held_work():
            if client in self._barred.get(process.name, ()):
                self.admit_peers(process)

    def admit_waiting_senders(self) -> bool:
        """Let each sender of this node make the cast that it waits with; False if none does."""
        waiting, self._waiting = self._waiting, {}
        permits = [p for p, *_ in chain(*waiting.values()) if not p.is_set()]
        for permit in permits:
            permit.set()
        return bool(permits)

    def admit_own_work(self) -> None:
        """Let in the timers' messages and `Own` casts that a wait for quiescence has held."""
        for process in [p for p in self._own if not self.needs.is_cut_off(p)]:
            self._admit_own(process)

    def _admit_local(self, process: Process) -> None:
        self._admit_own(process)
        for permit, *_ in self._waiting.pop(process, ()):
            permit.set()

    def _admit_own(self, process: Process) -> None:
        for instance, item in self._own.pop(process, ()):
            is_timer = item[1] is None
            if instance is not process.instance:
                process.count_lost(not is_timer)
            elif is_timer:
                process.mailbox.put_internal(item[0])
            else:
                process.may_cast_own = True
                process.mailbox.put(item)


def _waiting(process: Process) -> Iterator[Item]:
    handlers = process.running_concurrently
    return chain(process.mailbox.queue, handlers.waiting() if handlers else ())


def _is_local_cast(item: Item) -> bool:
    is_cast = item[0][m.KIND] == m.CAST and type(item[0]) is not Own
    return is_cast and not is_of_peer(item)


def _is_not_local(item: Item) -> bool:
    """Return whether a message is a peer's, or a `Down`, which must not pass its casts."""
    return is_of_peer(item) or isinstance(item[0][-1], Down)
