"""Sends calls and casts from this node to actors here and on other nodes."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.metadata import Metadata, stamp
from clusterkit.errors import (
    CallingSelf,
    CallTimeout,
    ClusterError,
    NodeDown,
    NoSuchActor,
    OutboxFull,
)
from clusterkit.names import OWNER, check_timeout
from clusterkit.net.peer import GATHER, SendLimit
from clusterkit.runtime.drop_counts import MAX_TEXT
from clusterkit.runtime.fastpath.inline import take_now
from clusterkit.runtime.fastpath.send import QuickCasts
from clusterkit.runtime.faults import text_of
from clusterkit.runtime.local_peer import LocalPeer
from clusterkit.runtime.send.pending_calls import Pending
from clusterkit.trio_internals import give_way, park
from clusterkit.wire import messages as m
from clusterkit.wire.bulk import MAX_WHOLE
from clusterkit.wire.codec import too_large
from clusterkit.wire.messages import CALL

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterable, Mapping, Sequence

    from clusterkit.net.kernel import Kernel
    from clusterkit.net.link import Link
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.runtime.send.pending_calls import MakePending
    from clusterkit.wire.outbox_entry import Entry

_SIZED: Final = frozenset({bytes, bytearray, str})


class Outbound:
    """Sends the calls and casts of a node, for its actors and its `ClusterNode`.

    Args:
        runtime: The node's.
        here: What actors of this node get as the origin of these messages.
    """

    def __init__(self, runtime: Runtime, here: LocalPeer) -> None:
        self._runtime = runtime
        self._here = here
        self._thread = runtime.thread
        self._timeout = runtime.config.call_timeout
        self._budget = m.budget_ms(self._timeout)
        self._run = runtime.thread.run
        self.quick_casts: QuickCasts = QuickCasts(runtime, here, self._cast)

    def attach(self, kernel: Kernel) -> None:
        """Send with `kernel` from now on."""
        self._kernel = kernel
        self._calls = self._runtime.calls
        self._now = self._runtime.now

    async def call(  # noqa: C901, PLR0912 - not split up, as every call passes through
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float | None,
        metadata: dict[str, str] | None = None,
    ) -> Any:
        """Call an actor; see `ActorRef.call`."""
        task = self._run.ready_task() or await self._checked_task()
        if timeout is None:
            timeout, budget = self._timeout, self._budget
        else:
            check_timeout(timeout)
            budget = m.budget_ms(timeout)
        calls, link = self._calls, self._kernel.peers.get(node)
        if (  # `has_fast_path`, `_open_remote` and `Calls.open`, inlined for speed
            link is not None
            and link.connection is not None
            and (outbox := link.outbox).bytes < link.fast_path_bytes
            and (waiting := len(outbox.queue)) < link.fast_path_messages
            and outbox.bulk is None
            and outbox.burst is None
            and not (link.choked or metadata or self._kernel.ended)
        ):
            calls.last_id = call_id = calls.last_id + 1
            encode, now = self._runtime.encode, self._now
            data = encode(
                [CALL, actor, event, [*args], kwargs or None, call_id, budget],
                link.max_message,
            )
            pending = calls.pending[call_id] = Pending()
            pending.id, pending.peer, pending.timeout = call_id, link, timeout
            pending.actor, pending.event = actor, event
            pending.task = pending.value = pending.error = None
            pending.deadline = deadline = now() + timeout
            if deadline < calls.reaps_at:
                calls.reap_at(deadline)
            if (size := len(data)) > MAX_WHOLE:
                pending.ticket = outbox.append(data, CALL, call_id, actor)
            else:
                outbox.queue.append((data, CALL, call_id))
                outbox.bytes += size
                pending.ticket = outbox.taken + len(outbox.queue)
            link.dependents += 1
            if waiting + 1 >= GATHER or link.dependents == 1:
                link.flush()
            elif not waiting:
                link.wake()
        elif node == self._runtime.name:
            pending = self._open_local(
                actor, event, args, kwargs, timeout, Pending, metadata
            )
        elif node == OWNER:
            return await self._runtime.router.call(
                node, actor, event, args, kwargs, timeout
            )
        else:
            link, timeout = await self._link_for(
                node, actor, event, args, kwargs, timeout
            )
            pending = self._open_remote(
                link, actor, event, args, kwargs, timeout, Pending, metadata
            )
        try:  # `Calls.wait`, inlined
            if pending.id in calls.pending:
                pending.task = task
                await park(task, pending)
        except BaseException:
            calls.give_up(pending)
            raise
        finally:
            pending.peer.dependents -= 1
        if pending.error is not None:
            raise pending.take_error()
        return pending.value

    async def _checked_task(self) -> trio.lowlevel.Task:
        """Return the current task; raise if it is cancelled, or may not use the node."""
        # Otherwise a call from a cancelled scope would be sent before it is withdrawn.
        await trio.lowlevel.checkpoint_if_cancelled()
        self._thread.require()
        return trio.lowlevel.current_task()

    async def _link_for(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float,
    ) -> tuple[Link, float]:
        """Return the link for a call when it has room, and what is left of the timeout."""
        link = self._runtime.link_to(node)
        if link.has_fast_path:
            return link, timeout
        large = looks_large(args) or looks_large(kwargs.values())
        return await self.admit_call(link, actor, event, timeout, large=large)

    def open_call(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float,
        make: MakePending,
    ) -> Pending | None:
        """Call an actor without a task that waits for the answer.

        Args:
            node: As for `call`, like the next four.
            actor: The actor's name.
            event: The event.
            args: The arguments.
            kwargs: The keyword arguments.
            timeout: Seconds until it times out.
            make: Returns the entry for the pending calls. Its `over` runs at the end.

        Returns:
            The entry; None if the call has to wait for the link, as only `call` can.
        """
        runtime = self._runtime
        if node == runtime.name:
            return self._open_local(actor, event, args, kwargs, timeout, make)
        if node == OWNER:
            return None
        link = runtime.link_to(node)
        if not link.has_fast_path:
            return None
        return self._open_remote(link, actor, event, args, kwargs, timeout, make)

    def cast_if_room(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> bool:
        """Cast to an actor, unless that has to wait; return whether it was sent."""
        runtime = self._runtime
        if node == OWNER:
            owner = runtime.router.connected_owner(actor)
            if owner is None:
                return False
            node = owner
        if node == runtime.name:
            process = runtime.registry.get(actor)
            if process is not None and process.mailbox.full:
                return False
        elif not runtime.link_to(node).has_fast_path or looks_large(args):
            return False
        self.cast_nowait(node, actor, event, args, kwargs)
        return True

    def cast(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> Coroutine[Any, Any, None]:
        """Cast to an actor, in the node's thread; see `ActorRef.cast`.

        A cast that need not wait is queued here and now. In every other case the returned
        coroutine begins anew, so errors always come from the `await`.
        """
        done = self.quick_casts.cast(node, actor, event, args, kwargs)
        return done or self._cast(node, actor, event, args, kwargs)

    async def _cast(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        data: bytes = b"",
        metadata: dict[str, str] | None = None,
    ) -> None:
        """Cast to an actor in any case; `data` is the record if it is encoded already."""
        runtime = self._runtime
        await trio.lowlevel.checkpoint_if_cancelled()
        self._thread.require()
        record = [m.CAST, actor, event, list(args), kwargs or None]
        if metadata:
            record.append(metadata)
        if node == runtime.name:
            process = runtime.registry.get(actor)
            if process is not None and process.mailbox.full:
                await runtime.backpressure.wait_for_room(process, event)
            self._put_local(record)
        elif node == OWNER:
            await runtime.router.cast(node, actor, event, args, kwargs)
            return
        else:
            link = runtime.link_to(node)
            data = data or runtime.encode(record, link.max_message)
            await self._cast_slowly(link, actor, event, data)
        if not next(self.quick_casts.may_go_on):
            await give_way()

    def cast_nowait(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        metadata: dict[str, str] | None = None,
    ) -> None:
        """Cast without waiting; see `ActorRef.cast_nowait`."""
        if not self._thread.ours:
            raise self._thread.error()
        runtime = self._runtime
        record = [m.CAST, actor, event, list(args), kwargs or None]
        if metadata:
            record.append(metadata)
        if node == runtime.name:
            process = runtime.registry.get(actor)
            if process is not None and process.mailbox.full:
                self._expect_room(process, event)
            self._put_local(record)
            return
        if node == OWNER:
            runtime.router.cast_nowait(node, actor, event, args, kwargs)
            return
        link = runtime.link_to(node)
        data = runtime.encode(record, link.max_message)
        if not link.has_fast_path:
            self._expect_not_given_up(link)
            if link.choke_on(actor):
                raise runtime.backpressure.full(node, actor, event)
            if link.full:
                self._make_room(link, actor, wait=False)
        link.post(data, m.CAST, actor, flow=actor)
        link.wake()

    def abandon(self, pending: Pending) -> None:
        """Withdraw a call whose caller has given up; if it was sent, send a Cancel."""
        runtime, peer = self._runtime, pending.peer
        if isinstance(peer, LocalPeer):
            runtime.inbound_calls.cancel(peer, pending.id)
        elif not peer.outbox.withdraw(pending.ticket):
            runtime.post_control(peer, [m.CANCEL, pending.id])

    def _open_local(
        self,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float,
        make: MakePending,
        metadata: dict[str, str] | None = None,
    ) -> Pending:
        runtime = self._runtime
        here = self._here
        process = runtime.registry.table.get(actor) or runtime.activate(actor)
        if process is None:
            raise self.no_such_actor(actor, event)
        if not process.awaits_message and process.waits_for(
            trio.lowlevel.current_task()
        ):
            what = (
                "a serial handler cannot call its own actor, which waits for it: write "
                f"await self.{event}(…)"
            )
            raise CallingSelf(what, to=actor, event=event)
        # `full`, and `put` below, inlined: this runs for every local call.
        mailbox = process.mailbox
        if len(mailbox.queue) >= mailbox.mark or mailbox.bytes >= mailbox.byte_mark:
            self._expect_room(process, event)
        calls = runtime.calls
        calls.last_id = call_id = calls.last_id + 1
        record = [CALL, actor, event, [*args], kwargs or None, call_id, 0]
        if runtime.copies:
            record = runtime.localise(record)
        now = runtime.now()
        if metadata:
            record.append(Metadata(metadata, now))
        pending = calls.open(call_id, here, actor, event, timeout, now, make)
        here.dependents += 1
        if mailbox.task is not None:
            if take_now(process, [record], 0, here, now, inf):
                return pending
            mailbox.wake()
        here.open_calls[call_id] = record
        mailbox.queue.append((record, here, 0, inf))
        return pending

    async def admit_call(
        self, link: Link, actor: str, event: str, timeout: float, *, large: bool = False
    ) -> tuple[Link, float]:
        """Wait until a call may be queued on a link that is busy or choked.

        A large call waits until those before it are nearly sent, as large casts do.
        Otherwise many of them would be encoded at once or fill the outbox, and delay
        all small messages.

        Returns:
            The link, since another one may have taken its place, and the seconds that
            are left until the call times out.

        Raises:
            NodeDown: The peer is down.
            MailboxFull: The actor has choked this node.
            OutboxFull: The outbox is full, and its policy is not to wait.
            CallTimeout: The outbox stayed full.
        """
        ends = trio.current_time() + timeout
        while True:
            self.expect_up(link, actor)
            if link.refuses_calls(actor):
                raise self._runtime.backpressure.full(link.name, actor, event)
            limit: SendLimit | None = SendLimit.OUTBOX
            if not link.full or self._make_room(link, actor, wait=True):
                limit = link.reached_limit(actor, large=True) if large else None
            if limit is None:
                return link, timeout
            with trio.move_on_at(ends) as scope:
                await link.wait_for_room(limit)
            if scope.cancelled_caught:
                self._count_outbox_full(link, actor)
                raise CallTimeout(
                    f"the outbox to {link.name} stayed full for {timeout:g} s",
                    to=f"{actor}@{link.name}",
                    event=event,
                )
            link = self._current_link(link)
            timeout = max(0.0, ends - trio.current_time())

    def _expect_room(self, process: Process, event: str) -> None:
        """Make room in a full mailbox of this node, or raise `MailboxFull`."""
        backpressure = self._runtime.backpressure
        if not backpressure.make_room(process):
            raise backpressure.full(self._runtime.name, process.name, event)

    def _make_room(self, link: Link, actor: str, *, wait: bool) -> bool:
        """Apply the policy of a full outbox; see `Peer.make_room`."""

        def count(entry: Entry) -> None:
            runtime, to = self._runtime, str(entry.about)
            if not to.startswith("_"):  # no loss: the node's own actors repeat it
                runtime.drop_counts.drop("outbox_oldest", peer=link.name, actor=to)

        try:
            return link.make_room(wait=wait, dropped=count)
        except OutboxFull:
            self._count_outbox_full(link, actor)
            raise

    def _count_outbox_full(self, link: Link, actor: str) -> None:
        self._runtime.drop_counts.refuse("outbox_full", peer=link.name, actor=actor)

    def expect_up(self, link: Link, actor: str) -> None:
        """Dial the peer if no connection is open or on its way.

        Raises:
            NodeDown: The peer is down, or is an absent member. Calls to the actors of
                the node itself may still dial an absent member, since gossip has to
                find out whether it is back.
        """
        link.ensure_dialling()
        is_absent = not actor.startswith("_") and self._is_absent(link)
        if link.down or is_absent or link.given_up is not None:
            raise NodeDown(f"{link.name} is down", outcome="not sent")

    def _is_absent(self, link: Link) -> bool:
        """Return whether the peer is dead or has left, and has not connected again."""
        return link.connection is None and link.name in self._runtime.absent

    def wake_senders(self, node: str) -> None:
        """Let tasks that wait for room for messages to a node check its state again."""
        link = self._runtime.kernel.peers.get(node)
        if link is not None and link.connection is None:
            link.wake_senders()

    def _expect_not_given_up(self, link: Link) -> None:
        """Raise `NodeDown` if the link was given up: nothing will be sent on it."""
        if link.given_up is not None:
            text = f"{link.name} is down: the link was given up ({link.given_up})"
            raise NodeDown(text, outcome="not sent")

    def _current_link(self, link: Link) -> Link:
        """Return the node's current link, which may have changed during a wait."""
        return self._runtime.link_to(link.name) if link.gone else link

    def _open_remote(
        self,
        link: Link,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float,
        make: MakePending,
        metadata: dict[str, str] | None = None,
    ) -> Pending:
        runtime = self._runtime
        if link.connection is None:
            self.expect_up(link, actor)
        calls = runtime.calls
        calls.last_id = call_id = calls.last_id + 1
        # All of it, however long the call waits in the outbox: to send what is left
        # then, it would have to be encoded twice.
        budget = self._budget if timeout == self._timeout else m.budget_ms(timeout)
        record = [CALL, actor, event, [*args], kwargs or None, call_id, budget]
        if metadata:
            record.append(metadata)
        data = runtime.encode(record, link.max_message)
        pending = calls.open(call_id, link, actor, event, timeout, runtime.now(), make)
        pending.ticket = link.outbox.append(data, CALL, call_id, actor)
        link.dependents += 1
        waiting = len(link.outbox.queue)
        if waiting >= GATHER or link.dependents == 1:
            link.flush()  # enough for a frame, or the only call
        elif waiting <= 1:
            link.wake()
        return pending

    def no_such_actor(self, actor: str, event: str) -> ClusterError:
        """Return the error for a call to an actor that does not run on this node."""
        if self._runtime.kernel.ended:
            return NodeDown("this node has ended", outcome="not sent")
        what = no_actor(self._runtime, actor)
        is_kind = actor in self._runtime.router.placement.kinds
        if not self._runtime.registry.had(actor) and not is_kind:
            what += "; if it runs on another node, name that node"
        return NoSuchActor(what, to=actor, event=event)

    def _put_local(self, record: list[Any]) -> None:
        runtime, actor = self._runtime, record[m.ACTOR]
        process = runtime.registry.get(actor) or runtime.activate_for_cast(actor)
        if process is None:
            runtime.inbound.drop_unknown(record, runtime.name)
            if not runtime.registry.may_have_had(actor):
                raise self.no_such_actor(actor, record[m.EVENT])
            return
        record = runtime.localise(record)
        if runtime.middleware.sees_all:
            stamp([record], runtime.now())
        process.mailbox.put((record, self._here, 0, inf))

    async def _cast_slowly(
        self, link: Link, actor: str, event: str, data: bytes
    ) -> None:
        """Queue a cast that is large or may have to wait."""
        large = len(data) > MAX_WHOLE
        link = await self._remote_room(link, actor, event, large=large)
        if len(data) > link.max_message:  # known once the link is up
            raise too_large(len(data), link.max_message)
        link.post(data, m.CAST, actor, flow=actor)
        link.wake()
        if large:  # encoding it took a while
            await trio.lowlevel.cancel_shielded_checkpoint()

    async def _remote_room(
        self, link: Link, actor: str, event: str, *, large: bool
    ) -> Link:
        """Wait until a cast may be queued on a link that is busy or choked.

        Returns:
            The link, since another one may have taken its place.

        Raises:
            NodeDown: The link was given up.
            MailboxFull, OutboxFull: There was no room within `busy_wait`, the peer is
                dead or has left, or the policy is not to wait.
        """
        began = self._now()
        with trio.move_on_after(self._runtime.config.busy_wait):
            while True:
                link = self._current_link(link)
                self._expect_not_given_up(link)
                if policy := link.choke_on(actor):
                    if policy == "raise" or self._is_absent(link):
                        break
                    await link.wait_for_change()
                elif link.full and not self._make_room(link, actor, wait=True):
                    if self._is_absent(link):
                        break
                    await link.wait_for_room(SendLimit.OUTBOX)
                elif (limit := link.reached_limit(actor, large=large)) is not None:
                    await link.wait_for_room(limit)
                else:
                    return link
        if link.progress.get(actor, -inf) > began and not link.full:
            return link  # a surplus delays the Unchoke, not the actor: the cast is held
        if link.choke_on(actor):
            raise self._runtime.backpressure.full(link.name, actor, event)
        self._count_outbox_full(link, actor)
        if self._is_absent(link):
            raise OutboxFull(f"the outbox to {link.name} is full, and the node is down")
        raise OutboxFull(
            f"the outbox to {link.name} stayed full for "
            f"{self._runtime.config.busy_wait:g} s"
        )


for _method in (Outbound.call, Outbound._cast):  # noqa: SLF001
    # Python warns of a coroutine that was never awaited, and names it as its function
    # is named. The program has called the method of a reference.
    _method.__qualname__ = f"ActorRef.{_method.__name__.removeprefix('_')}"


def no_actor(runtime: Runtime, actor: str) -> str:
    """Return the text of the error for an actor that does not run on a node."""
    text = f"no actor {text_of(actor, MAX_TEXT)!r} runs on {runtime.name}"
    if runtime.registry.had(actor):
        text += " any more: it has stopped, or crashed too often"
    elif actor in runtime.router.placement.kinds:
        text += f"; that is a kind of entities, so write {actor}/<key>"
    return text


def looks_large(values: Iterable[Any]) -> bool:
    """Return quickly whether arguments are likely to make a large message.

    Only the arguments themselves are looked at, not the values inside. A large message
    that this misses is sent without a wait, and only limited by the size of the outbox.
    """
    return any(type(v) in _SIZED and len(v) > MAX_WHOLE for v in values)
