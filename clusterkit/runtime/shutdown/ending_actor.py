"""The door's record of one actor: the work that is held for it, and what it may be waiting for.

The door holds new work back during a shutdown. If a running handler waits for a message that
is held, however, it can never finish. The runtime cannot see what a handler awaits, so it
assumes that an actor may need new messages in these cases:

- The actor has promised an answer, or handles a cast concurrently.
- Another actor's handler calls it repeatedly, or reads a stream from it.
- The `terminate` of any actor is running.

Only the door uses these records, and it creates none before it has closed.
"""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, Any

from clusterkit.actors.server import Down
from clusterkit.runtime.process.mailbox import Own, abandoned, is_of_peer
from clusterkit.runtime.shutdown.phases import Phase, Receiver, fate
from clusterkit.wire import messages as m
from clusterkit.wire.peer_ending import is_named_actor

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    import trio

    from clusterkit.net.peer import Peer
    from clusterkit.runtime.process.mailbox import Item
    from clusterkit.runtime.process.process import Process
    from clusterkit.wire.messages import Record


class EndingActor:
    """An actor or entity on a node whose door has closed.

    Args:
        process: The actor.
        terminating: A live view of the node's actors whose `terminate` is running.

    Attributes:
        own: Its held timer messages and `Own` casts, each with the instance that made it.
        senders: The permits for which local casts wait. A cast to this actor is listed with
            its event, and a cast from one of its tasks with an empty string.
        deferred: How many of the peers' held casts were taken out of its mailbox. It is None
            while the actor does not defer casts.
        promises: The calls that it will answer after their handlers have returned.
        last_caller: The message whose handler has called it last.
        is_polled: Whether a handler has called it twice in a row, or has opened a stream.
        is_late: Whether it has outlasted its notice, the time that it got to stop.
        has_cast: Whether it has cast to another actor of this node.
    """

    def __init__(self, process: Process, terminating: Collection[Process]) -> None:
        self.process, self._terminating = process, terminating
        self._runtime = process.runtime
        self.own: list[tuple[object, Item]] = []
        self.senders: dict[trio.Event, str] = {}
        self.deferred: int | None = None
        self.promises: list[tuple[Record, Any]] = []
        self.last_caller: object = None
        self.is_polled = self.is_late = self.has_cast = False

    # What it may be waiting for.

    def holds_local(self, event: str = "") -> bool:
        """Return whether new work from this node has to wait at the door."""
        state: Receiver = "open" if self._terminating else "working"
        if self.process.name.startswith("_") or self.awaits_message(event):
            state = "open"
        elif self.is_cut_off():
            state = "stopping"
        return fate(self._runtime.shutdown.phase, "own new work", state) == "hold"

    def takes(self, cast: Record, peer: Peer) -> bool:
        """Return whether a peer's cast may be awaited, or its sender could not keep it."""
        ends_too = self._runtime.restart_casts.ends_too(peer)
        return ends_too or self.serves_terminate() or self.awaits_message(cast[m.EVENT])

    def serves_terminate(self) -> bool:
        """Return whether this actor could handle what a running `terminate` waits for."""
        goes_on = self.process.stop_request is None and self.process.ended is None
        return goes_on and bool(self._terminating)

    def awaits_message(self, event: str = "") -> bool:
        """Return whether it may wait for a message.

        A message for a concurrent handler never counts, because it only adds work.
        """
        handler = self.process.declared_handlers.get(event)
        if (handler and handler.concurrent) or self.is_cut_off():
            return False
        waits = self._runtime.shutdown.phase in (Phase.QUIETING, Phase.STALLED)
        return (waits and self.is_polled) or self.has_open_work()

    def has_open_work(self) -> bool:
        """Return whether it has promised an answer, or handles a cast concurrently."""
        while self.promises and abandoned(*self.promises[-1]):
            self.promises.pop()
        handlers = self.process.running_concurrently
        has_casts = handlers is not None and handlers.casts
        return bool(self.promises or has_casts or self.process.has_open_calls())

    def may_handle_more(self) -> bool:
        """Return whether it could still handle a new cast, although it was asked to stop."""
        process = self.process
        waits = process.takes_calls or process.has_concurrent_turns()
        waits = waits or self._runtime.inbound_calls.has_calls_to(process.name)
        return waits and process.ended is None

    def is_cut_off(self) -> bool:
        """Return whether the actor is late to stop and gets no more new work.

        That work could cast to actors that have stopped meanwhile.
        """
        return self.is_late and (self.has_cast or not self.has_open_work())

    # Its mailbox.

    def has_local_cast(self) -> bool:
        """Return whether a cast from this node is queued, other than an `Own` cast."""
        casts = (item for item in self._queued() if item[0][m.KIND] == m.CAST)
        return any(type(item[0]) is not Own and not is_of_peer(item) for item in casts)

    def is_between_casts(self) -> bool:
        """Return whether no cast is queued, and no serial handler of a cast is running."""
        items = chain(self._queued(), filter(None, [self.process.current]))
        return not any(item[0][m.KIND] == m.CAST for item in items)

    def _queued(self) -> Iterator[Item]:
        handlers = self.process.running_concurrently
        return chain(self.process.mailbox.queue, handlers.waiting() if handlers else ())

    def defer(self) -> list[Item]:
        """Remove and return the peers' casts at the end of its mailbox.

        If the actor is already deferring casts, the list is empty.
        """
        process, is_named = self.process, is_named_actor(self.process.name)
        if self.deferred is not None or process.stop_request or not is_named:
            return []
        process.put_back_backlog()
        casts = set[int]()
        for record, peer, *_ in filter(_is_not_local, reversed(process.mailbox.queue)):
            if record[m.KIND] != m.CAST or self.takes(record, peer):
                break
            casts.add(id(record))
        self.deferred = len(casts)
        return process.mailbox.take(lambda item: id(item[0]) in casts)

    def release_senders(self) -> int:
        """Let the waiting senders make their casts; return how many were waiting."""
        permits, self.senders = [p for p in self.senders if not p.is_set()], {}
        for permit in permits:
            permit.set()
        return len(permits)

    def release_own(self) -> None:
        """Queue its timer messages and `Own` casts. Those of an earlier instance are lost."""
        process, held, self.own = self.process, self.own, []
        for instance, item in held:
            is_timer = item[1] is None
            if instance is not process.instance:
                process.count_lost(not is_timer)
            elif is_timer:
                process.mailbox.put_internal(item[0])
            else:
                process.may_cast_own = True
                process.mailbox.put(item)


def _is_not_local(item: Item) -> bool:
    """Return whether a message is a peer's, or a `Down`, which must not overtake its casts."""
    return is_of_peer(item) or isinstance(item[0][-1], Down)
