"""`Cursor`: the position of one watcher in a buffer that it shares with others.

The watcher may be in any thread, and moves its cursor itself. While `is_asking` is set,
only the node's thread touches the position.
"""

from __future__ import annotations

from copy import copy
from functools import partial
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.errors import CallingSelf, CallTimeout, LinkError, Moved, StreamError
from clusterkit.names import OWNER
from clusterkit.runtime.watch.watcher import watcher_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.actors.subscription import Update, WatchTerms
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.runtime.watch.replica import Replica
    from clusterkit.runtime.watch.stretch import Stretch


class Cursor:
    """What one subscription reads next.

    Args:
        runtime: That of the watcher's node or client.
        terms: What it watches.
        in_node: Calls a function in the node's thread, now or soon.

    Attributes:
        stretch: What it reads; None before its first position and after its last.
        number: The number of the last update that it has taken, or of its snapshot.
        is_asking: Whether it waits for a position.
        since: The epoch and the number after which it asks to begin; None for a snapshot.
        refusal: Why it gets no first position.
    """

    __slots__ = (
        "_in_node",
        "_is_closed",
        "_replica",
        "_runtime",
        "_snapshot",
        "_terms",
        "_who",
        "is_asking",
        "number",
        "refusal",
        "since",
        "stretch",
    )

    def __init__(
        self,
        runtime: Runtime,
        terms: WatchTerms,
        in_node: Callable[[Callable[[], None]], object],
    ) -> None:
        self.stretch: Stretch | None = None
        self.number = 0
        self.is_asking = True
        self.since = terms.since
        self.refusal: Exception | None = None
        self._runtime = runtime
        self._terms: WatchTerms | None = terms
        self._who = terms.who
        self._in_node = in_node
        self._replica: Replica | None = None
        self._snapshot: Update[Any] | None = None
        self._is_closed = False

    def __repr__(self) -> str:
        state = "closed" if self._is_closed else f"at {self.number}"
        return f"<Cursor {state} {self._replica!r}>"

    # In the watcher's thread

    @property
    def error(self) -> Exception | None:
        """Why nothing arrives."""
        replica = self._replica
        if replica is None:
            return None
        if replica.error is None and replica.key[0] == OWNER:
            return replica.watcher.runtime.router.cut_off
        return replica.error

    @property
    def has_ended(self) -> bool:
        """Whether no more updates will arrive.

        Raises:
            RuntimeError: It was not opened.
        """
        if self._replica is None:
            raise RuntimeError("a subscription is open only within its `with` block")
        return self._is_closed or self._replica.watcher.has_ended

    def take(self) -> Update[Any] | None:
        """Return the next update; None if there is none now."""
        if self.is_asking or (stretch := self.stretch) is None:
            return None
        if (update := self._snapshot) is not None:
            self._snapshot = None
            return update
        is_over, number = stretch.is_over, self.number + 1
        if number <= stretch.events.last:
            if (update := stretch.read(number)) is not None:
                self.number = number
                return update
        elif not is_over:
            return None
        self.is_asking = True
        self._in_node(self._catch_up)
        return self.take()

    def may_sleep(self, wake: Callable[[], object]) -> bool:
        """Ask to be woken, and return False if there is news already.

        Args:
            wake: Called in the node's thread, at most once until `stop_sleeping`.

        Raises:
            RuntimeError: Another task or thread waits here.
        """
        if self._replica is None:
            return False
        if self._replica.sleepers.setdefault(self, wake) is not wake:
            raise RuntimeError(
                "another task or thread waits for this subscription; give each its own"
            )
        # Only now: the node's thread adds news first, and then looks for sleepers.
        stretch = None if self.is_asking else self.stretch
        has_news = stretch is not None and (
            self._snapshot is not None
            or stretch.is_over
            or stretch.events.last > self.number
        )
        if has_news or self.has_ended:
            self.stop_sleeping()
            return False
        return True

    def stop_sleeping(self) -> None:
        """Take back what `may_sleep` has asked for."""
        if self._replica is not None:
            self._replica.sleepers.pop(self, None)

    def close(self) -> None:
        """Stop watching."""
        self._in_node(self.leave)

    # In the node's thread

    async def open(self) -> None:
        """Wait for the first position; it raises as `ActorRef.subscribe` says."""
        runtime, terms, self._terms = self._runtime, self._terms, None
        if terms is None:
            raise RuntimeError(
                "a subscription can be opened only once; make another with subscribe"
            )
        await trio.lowlevel.checkpoint_if_cancelled()
        runtime.thread.require()
        _refuse_own(runtime, terms)
        replica = watcher_of(runtime).replica(terms.node, terms.actor, terms.feed)
        self._replica = replica
        try:
            replica.join(self, self._who)
            with trio.move_on_after(_timeout(runtime, terms)):
                while self.is_asking and self.refusal is None and not self.has_ended:
                    await self._park()
        except BaseException:
            self.leave()
            raise
        if self.is_asking:
            self.leave()  # and a copy, since each raise adds to a traceback
            raise copy(self.refusal or _why_late(runtime, terms, replica.error))

    async def undo_open(self, _: object) -> None:
        """Stop watching, since the watcher was cancelled while `open` returned."""
        self.leave()

    async def wait(self) -> None:
        """Wait in a trio task until there may be an update."""
        self._runtime.thread.require()
        await self._park()

    async def _park(self) -> None:
        wake = partial(trio.lowlevel.reschedule, trio.lowlevel.current_task())
        if self.may_sleep(wake):
            await trio.lowlevel.wait_task_rescheduled(self._abort)

    def _abort(self, _: object) -> trio.lowlevel.Abort:
        self.stop_sleeping()
        return trio.lowlevel.Abort.SUCCEEDED

    def place(
        self, stretch: Stretch, number: int, snapshot: Update[Any] | None
    ) -> None:
        """Go on after a number, with a snapshot first if one is given."""
        self.stretch, self.number, self._snapshot = stretch, number, snapshot
        self.since = None
        self.is_asking = False

    def leave(self) -> None:
        """Stop watching; further calls do nothing."""
        if self._replica is not None and not self._is_closed:
            self._is_closed = self.is_asking = True
            self.stretch = self._snapshot = None
            self._replica.leave(self, self._who)

    def _catch_up(self) -> None:
        if self._replica is not None and self.stretch is not None:
            self._replica.catch_up(self, self.stretch)


def _refuse_own(runtime: Runtime, terms: WatchTerms) -> None:
    is_here = terms.node in (OWNER, runtime.name)
    process = runtime.registry.get(terms.actor) if is_here else None
    if process is not None and process.waits_for(runtime.thread.task()):
        raise CallingSelf(
            "a serial handler cannot subscribe to its own actor, whose snapshot waits for "
            f"it: write self.{terms.feed}(), or subscribe in a @task",
            to=terms.actor,
            event=terms.feed,
        )


def _timeout(runtime: Runtime, terms: WatchTerms) -> float:
    if terms.timeout is not None:
        return terms.timeout
    is_durable = terms.node == OWNER and runtime.durable.is_durable(terms.actor)
    return runtime.config.durable_timeout if is_durable else runtime.config.call_timeout


def _why_late(runtime: Runtime, terms: WatchTerms, last: Exception | None) -> Exception:
    """Return the error of a subscription whose time is over, given that of its last try."""
    if terms.node == OWNER and isinstance(last, (LinkError, StreamError, Moved)):
        return runtime.router.unreachable(terms.actor, last)
    late = f"no answer within {_timeout(runtime, terms):g} s"
    return last or CallTimeout(late, to=terms.actor, event=terms.feed)
