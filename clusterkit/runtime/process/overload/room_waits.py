"""Waits for room in mailboxes: how long a sender waits, and which waits form a cycle.

Waiting helps while the receiver makes *progress*: it takes messages, or its handler casts
or itself waits for room. So each sender waits in a `SenderLine` for as long as there is
progress, and `busy_wait` limits only the receiver's standstill.

The waiting senders continue when the mailbox is half empty, or has any room after
`busy_wait`. A new sender that finds room offers that room to the line at once, so that it
need not wait for either condition.

Waiting cannot help if the receiver waits for the sender, for room or for an answer. The
cast that closes such a *cycle* is queued at once, beyond the limit but within an allowance.
So are the casts of an actor whose run ends, as for a sibling's restart or an entity's move:
its waiting handlers would be cancelled.

One task looks at the mailboxes that have waiting senders, several times a second. A slow
actor also reports its progress itself, because the next look may come after a sender's
deadline. Other nodes learn of progress from a repeated Choke, which lists the actors that
the receiver waits for. Actors are named as `actor@node` here.
"""

from __future__ import annotations

from collections import Counter
from contextlib import contextmanager
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from clusterkit.net.peer import MailboxProgress
from clusterkit.runtime.process.handler_code import RunningHandler, running_handler
from clusterkit.runtime.process.overload.sender_line import SenderLine
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from clusterkit.net.link import Link
    from clusterkit.net.peer import Peer
    from clusterkit.runtime.process.mailbox import Item, Mailbox
    from clusterkit.runtime.process.overload.backpressure import Excess
    from clusterkit.runtime.process.overload.sender_line import Wait, WaitingCast
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime

LOOKS: Final = 4
"""How often a mailbox is checked between two repeats of its Choke."""

SHORTEST: Final = 0.02
"""Minimum seconds between two repeats of a Choke."""

MAX_LISTED: Final = 8 * 1024
"""Most characters of the names in a Choke, since the control lane has no fragments."""


class _Watch(MailboxProgress):
    """A mailbox of this node for which senders wait, as it was at the last look."""

    __slots__ = ("began", "spare", "state", "told_at")

    def __init__(self, process: Process, now: float) -> None:
        super().__init__()
        self.began, self.told_at = now, -inf
        self.spare = 0  # room that its line was offered since the last release
        self.state = _Snapshot.of(process)

    def update(self, process: Process, now: float) -> None:
        """Take a new snapshot of the actor, and note the time if it shows progress."""
        before, self.state = self.state, _Snapshot.of(process)
        if self.state.is_beyond(before):
            self.at = now


class RoomWaits:
    """The waits for room on one node.

    Attributes:
        interval: Seconds between two repeats of a Choke.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.interval = max(
            min(runtime.config.refused_interval, runtime.config.busy_wait / 2), SHORTEST
        )
        self._watches: dict[Process, _Watch] = {}
        self._lines: dict[tuple[Mailbox | Link, str], SenderLine] = {}
        # What the handlers of each actor wait for, and whether they hold the actor up.
        self._waits: dict[Process, Counter[tuple[str, bool]]] = {}
        self._scopes: dict[Process, set[trio.CancelScope]] = {}  # of the waits for room
        # Like `_waits`, for the handlers' pending calls at the last check, each with its id.
        self._calls: dict[Process, list[tuple[int, tuple[str, bool]]]] = {}

    def is_behind(self, cast: WaitingCast, way: Mailbox | Link) -> bool:
        """Return whether other casts for the same actor get room before this one."""
        line = self._lines.get((way, cast.actor))
        return line is not None and line.first is not cast

    def line_up(self, cast: WaitingCast, way: Mailbox | Link, wait: Wait) -> Wait:
        """Give a cast a place in its actor's line, until its try ends; return `wait`."""
        key, cast.wait_in_line = (way, cast.actor), wait
        line = self._lines.get(key)
        if cast.line is not None:
            if cast.line is line:
                return wait
            cast.line.leave(cast, wait)  # another actor or link has taken the name
        if line is None:
            end = partial(self._end_line, key)
            line = self._lines[key] = SenderLine(cast, self._runtime.now, end)
            way.note_line(exists=True)
        else:
            line.join(cast, is_handler=running_handler(self._runtime) is not None)
        cast.line = line
        cast.on_end += (partial(line.leave, cast),)
        return wait

    def _end_line(self, key: tuple[Mailbox | Link, str]) -> None:
        del self._lines[key]
        key[0].note_line(exists=False)

    def offer_room(self, process: Process) -> None:
        """Wake waiting senders before the mailbox is half empty, since a new sender is here."""
        watch, mailbox = self.watch(process), process.mailbox
        if self._runtime.now() - watch.began >= self._runtime.config.busy_wait:
            process.release_senders(at_once=True)  # the peers get their turn, too
        elif not mailbox.wake_senders():
            return
        watch.spare -= mailbox.beyond

    def shares_room(self, process: Process) -> bool:
        """Return whether a contended mailbox takes a message that does not wait in line.

        Such messages get as much room as `offer_room` has given to the line, so neither side
        starves the other.
        """
        mailbox, watch = process.mailbox, self._watches.get(process)
        if not mailbox.full:
            if line := self._lines.get((mailbox, process.name)):
                self.offer_room(process)
                line.first.is_admitted = True  # also if the message takes the last room
            return True
        if watch is None or watch.spare <= 0 or mailbox.overfull:
            return False
        watch.spare -= 1
        return True

    async def for_room(
        self,
        cast: WaitingCast,
        target: str,
        progress: MailboxProgress,
        change: Callable[[], Awaitable[object]],
    ) -> bool:
        """Wait to be first in line, or for `change`; return False if the cast has timed out."""
        handler, line = running_handler(self._runtime), cast.line
        wait = trio.move_on_at(cast.deadline)
        scopes = self._scopes.setdefault(handler.process, set()) if handler else set()
        if line and (turn := line.turn_of(cast)) is not None:
            change = turn.wait
            if handler and self.closes_cycle(handler, target):
                scopes = set()  # it has used up the allowance, so no other try can help
            else:
                wait.deadline = inf  # the first cast's deadline is earlier
        elif line:
            line.round = None
        scopes.add(wait)
        with self.noted(handler, target), wait:
            try:
                await change()
            finally:
                scopes.discard(wait)
        if (line is None or line.round is None) and not wait.cancelled_caught:
            self._interrupt_awaited(target)
        if not (handler and self.closes_cycle(handler, target)):
            cast.began = max(cast.began, progress.at)
        is_late = wait.deadline < inf and self._runtime.now() >= cast.deadline
        return not (wait.cancelled_caught and is_late)

    def _interrupt_awaited(self, target: str) -> None:
        """Wake the handlers that may close a cycle, wherever in a line they wait."""
        for name in self._awaited_by(target):
            actor, _, node = name.rpartition("@")
            process = self._runtime.registry.get(actor)
            if process and node == self._runtime.name:
                self.interrupt(process)

    @contextmanager
    def noted(self, handler: RunningHandler | None, target: str) -> Iterator[None]:
        """Note for a block that a handler waits for an actor."""
        if handler is None:
            yield
            return
        waits = self._waits.setdefault(handler.process, Counter())
        waits[key := (target, handler.holds_up)] += 1
        try:
            yield
        finally:
            waits[key] -= 1
            if not waits[key]:
                del waits[key]
            if not waits:
                del self._waits[handler.process]
                self._scopes.pop(handler.process, None)

    def interrupt(self, process: Process) -> None:
        """Let the handlers of an actor try their casts again, as when its run ends."""
        for scope in self._scopes.pop(process, ()):
            scope.cancel()

    def cannot_wait(self, target: str) -> bool:
        """Return whether the calling handler must not wait for room in a mailbox."""
        if (handler := running_handler(self._runtime)) is None:
            return False
        process = handler.process
        is_asked = self._runtime.door.is_closed and process.stop_request is not None
        return is_asked or process.is_ending or self.closes_cycle(handler, target)

    def closes_cycle(self, handler: RunningHandler, target: str) -> bool:
        """Return whether the target waits for a handler, directly or through others."""
        runtime, process = self._runtime, handler.process
        return (
            self.name_of(process) in self._awaited_by(target)
            and _blocks_mailbox(handler)
            # What other nodes have told may be out of date.
            and (
                process.mailbox.waited_for
                or runtime.inbound_calls.has_calls_to(process.name)
            )
        )

    def name_of(self, process: Process) -> str:
        """Return the name of an actor of this node, with that of the node."""
        return f"{process.name}@{self._runtime.name}"

    def _awaited_by(self, first: str) -> dict[str, None]:
        """Return all actors that an actor waits for, also through others."""
        found: dict[str, None] = {}
        todo = [first]
        while todo:
            for target in self._directly_awaited_by(todo.pop()):
                if target not in found:
                    found[target] = None
                    todo.append(target)
        return found

    def _directly_awaited_by(self, waiter: str) -> list[str]:
        runtime = self._runtime
        actor, _, node = waiter.rpartition("@")
        if node != runtime.name:
            link = runtime.kernel.peers.get(node)
            told = link.progress.get(actor) if link is not None else None
            return told.awaited if told is not None else []
        if (process := runtime.registry.get(actor)) is None:
            return []
        calls, pending = self._calls.get(process, ()), runtime.calls.pending
        waits = [wait for number, wait in calls if number in pending]
        waits += self._waits.get(process, ())
        needs_all = not process.mailbox.can_drain
        return [target for target, holds_up in waits if holds_up or needs_all]

    def watch(self, process: Process) -> _Watch:
        """Look at a mailbox for as long as senders wait for it; return what is seen."""
        if not self._watches:
            self._runtime.spawn(self._run)
        if process not in self._watches:
            self._watches[process] = _Watch(process, self._runtime.now())
        return self._watches[process]

    def note_room(self, process: Process) -> None:
        """Note that a mailbox lets its senders go on, although others may take the room."""
        if (watch := self._watches.get(process)) is not None:
            watch.began = watch.at = self._runtime.now()
            watch.spare = 0

    def note_progress(self, process: Process) -> None:
        """Note that an actor has taken a message, or has ended a concurrent handler.

        Progress that closely follows other progress is left to the next look.
        """
        watch, now = self._watches.get(process), self._runtime.now()
        if watch is not None and now - watch.at >= self.interval / LOOKS:
            watch.update(process, now)
            self._repeat_choke_if_due(process, watch, watch.awaited, now)

    async def _run(self) -> None:
        runtime = self._runtime
        while self._watches:
            await trio.sleep(self.interval / LOOKS)
            self._note_calls()
            for process, watch in list(self._watches.items()):
                is_gone = runtime.registry.get(process.name) is not process
                if is_gone or not process.mailbox.waited_for:
                    del self._watches[process]
                else:
                    self._look(process, watch, runtime.now())
            since = runtime.now() - self.interval
            is_still = any(max(w.at, w.began) <= since for w in self._watches.values())
            runtime.outbound.report_casts(self._note_cast if is_still else None)
        self._calls = {}

    def _note_cast(self) -> None:
        """Count a cast as its sender's progress, if the handler holds up a full mailbox."""
        handler = running_handler(self._runtime)
        watch = handler and self._watches.get(handler.process)
        if handler and watch and _blocks_mailbox(handler):
            watch.at = self._runtime.now()
            self._repeat_choke_if_due(handler.process, watch, watch.awaited, watch.at)

    def _note_calls(self) -> None:
        """Find the calls that handlers wait for. Other callers are not slowed down by this."""
        self._calls = {}
        for call in self._runtime.calls.pending.values():
            if call.caller and (handler := running_handler(self._runtime, call.caller)):
                wait = f"{call.actor}@{call.peer.name}", handler.holds_up
                self._calls.setdefault(handler.process, []).append((call.id, wait))

    def _look(self, process: Process, watch: _Watch, now: float) -> None:
        """Note the progress of an actor, and tell its senders."""
        runtime, mailbox = self._runtime, process.mailbox
        awaited = self._awaited_by(self.name_of(process))
        listed = self._listed(awaited)
        watch.update(process, now)
        # A cycle that others cannot see must end in a timeout, and not last for ever.
        if process in self._waits and listed is not None:
            watch.at = now
        if not mailbox.full and now - watch.began >= runtime.config.busy_wait:
            # Do not wait until it is half empty; that may never happen.
            process.release_senders(at_once=True)
        elif self.name_of(process) in awaited:
            mailbox.wake_senders()  # one of them may close the cycle
        self._repeat_choke_if_due(process, watch, listed or [], now)

    def _repeat_choke_if_due(
        self, process: Process, watch: _Watch, awaited: list[str], now: float
    ) -> None:
        """Repeat the Choke if `awaited` has changed, and once per `interval` for progress."""
        is_due = watch.at > watch.told_at and now - watch.told_at >= self.interval
        if is_due or awaited != watch.awaited:
            watch.awaited, watch.told_at = awaited, now
            self.repeat_choke(process.name, process.mailbox.choked or {}, awaited)

    def _listed(self, awaited: dict[str, None]) -> list[str] | None:
        """Return the actors of other nodes, for a Choke; None if they are too many."""
        here = f"@{self._runtime.name}"
        names = sorted(name for name in awaited if not name.endswith(here))
        return names if sum(map(len, names)) <= MAX_LISTED else None

    def repeat_choke(
        self, actor: str, choked: dict[Peer, Excess], awaited: list[str]
    ) -> None:
        """Tell the peers that wait for an actor that it makes progress."""
        for peer, excess in choked.items():
            is_valid = excess.conversation == peer.conversations.outgoing.id
            if is_valid and peer.connection is not None:
                choke = [m.CHOKE, actor, "wait", awaited]
                if len(self._runtime.encode(choke)) > peer.max_message:
                    choke.pop()
                self._runtime.post_control(peer, choke)


def _blocks_mailbox(handler: RunningHandler) -> bool:
    return handler.holds_up or not handler.process.mailbox.can_drain


class _Snapshot(NamedTuple):
    """What shows the progress of an actor."""

    item: Item | None  # being handled; not a timer's message, which makes no room
    load: int
    ended: int  # concurrent handlers

    @classmethod
    def of(cls, process: Process) -> _Snapshot:
        item, handlers = process.current, process.running_concurrently
        ended = 0 if handlers is None else handlers.ended
        return cls(item if item and item[1] else None, process.mailbox.load, ended)

    def is_beyond(self, old: _Snapshot) -> bool:
        has_taken = self.item is not None and self.item is not old.item
        return has_taken or self.load < old.load or self.ended != old.ended
