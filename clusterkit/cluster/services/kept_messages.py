"""Kept messages: each sender's last message on a channel, for handlers that join later.

A kept message is an announcement, and gossip may bring it before earlier messages of its
sender. So a handler that has already joined gets the kept message directly from the sender,
after those earlier messages. The handler gets the announced copy only if the sender does not
answer.

An ordinary message may also come before an older kept one, as when its sender still knows a
join from before the node's restart. So a subscription asks each sender for its kept messages
before it handles that sender's first ordinary one.
"""

from __future__ import annotations

from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cluster.reserved_names import CHANNELS
from clusterkit.cluster.services.kept_epochs import KeptEpochs
from clusterkit.cluster.services.subscriptions import GATHER_TIME
from clusterkit.core.channel_pattern import ANY, is_pattern, matches
from clusterkit.errors import ClusterError
from clusterkit.wire.stream_values import encode_value

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from clusterkit.cluster.services.announcements import Announcements
    from clusterkit.cluster.services.masters import Masters
    from clusterkit.cluster.services.subscriptions import ChannelSubscription
    from clusterkit.core.election import Epoch
    from clusterkit.runtime.runtime import Runtime

KEPT: Final = "_kept."

LATE: Final = 5.0
"""Seconds to wait for a message that replaces a kept one, if its sender does not answer."""

MAX_COUNT: Final = 2**62
"""The highest count that a node takes over from a peer; it must stay encodable."""

PAIR: Final = 2


class KeptMessages:
    """The messages that the members keep.

    A message's *stamp* is its sender's incarnation and a count. The count is a hybrid
    logical clock in µs, so it also orders the messages of different senders.

    Args:
        clock: Returns the time since 1970 in ms.
        subscriptions: Returns the node's subscriptions that match a channel.
        put: Queues a kept message: `put(subscription, node, channel, data, stamp)`.
    """

    def __init__(
        self,
        announcements: Announcements,
        runtime: Runtime,
        masters: Masters,
        clock: Callable[[], int],
        subscriptions: Callable[[str], Iterable[ChannelSubscription]],
        put: Callable[[ChannelSubscription, str, str, bytes, list[int]], None],
    ) -> None:
        self._announcements = announcements
        self._runtime = runtime
        self._masters = masters
        self._clock = clock
        self._subscriptions = subscriptions
        self._put = put
        self._count = 0
        # The stamp and the encoded value, by node and channel.
        self._kept: dict[tuple[str, str], tuple[list[int], bytes]] = {}
        # Announced messages whose direct copy is on its way, perhaps behind others.
        self._awaited: set[tuple[str, str]] = set()
        # The subscriptions for which a sender is about to be asked, by sender and pattern.
        self._asking: dict[tuple[str, str], list[ChannelSubscription]] = {}
        self._epochs = KeptEpochs(runtime.name, announcements, masters)
        # The messages that were not delivered because their epoch was rejected.
        self._overruled: dict[tuple[str, str], None] = {}
        announcements.follow(KEPT, self._follow)
        masters.follow(self._check_epochs)

    def keep(self, channel: str, value: object, epoch: Epoch | None) -> list[int]:
        """Announce a message of this node; return its stamp."""
        number = self._count = max(self._count + 1, self._clock() * 1000)
        stamp = [self._runtime.kernel.me.incarnation, number]
        try:
            if epoch is not None:  # first, so no node has the message without its epoch
                self._epochs.add(number, channel, epoch)
            self._announcements.announce(KEPT + channel, [stamp, value])
        except ClusterError:
            self._epochs.remove(number)
            raise
        self._epochs.remove_all(channel, but=number)
        self._forget_overruled()
        return stamp

    def forget(self, channel: str) -> bool:
        """Drop this node's message for a channel; return whether there was one."""
        was_kept = self._announcements.withdraw(KEPT + channel)
        self._epochs.remove_all(channel)
        return was_kept

    def received(self, node: str, channel: str, stamp: list[int]) -> None:
        """Note that a message has arrived in its sender's order."""
        self._observe(stamp)
        if (node, channel) in self._awaited and stamp >= self._kept[node, channel][0]:
            self._awaited.remove((node, channel))

    def _observe(self, stamp: list[int]) -> None:
        """Make this node's next stamp later than one that it has received."""
        self._count = max(self._count, min(stamp[1], MAX_COUNT))

    def own(self, pattern: str) -> Iterator[tuple[Any, ...]]:
        """Yield this node's matching messages, as the arguments of `Channels.kept`."""
        for node, channel in self._oldest_first(pattern):
            if node == self._runtime.name:
                stamp, data = self._kept[node, channel]
                epoch = self._epochs.of(node, stamp[1])
                yield channel, data, stamp, epoch and list(epoch)

    def replay(self, subscription: ChannelSubscription) -> None:
        """Deliver the messages that a new subscription asks for."""
        if not subscription.wants_kept:
            return
        for node, channel in self._oldest_first(subscription.pattern):
            if (node, channel) not in self._awaited:
                self.deliver_announced(node, channel, [subscription])
            else:
                stamp, _ = self._kept[node, channel]
                self._runtime.spawn(self._fetch, node, channel, stamp, 0)

    def gather(self, subscription: ChannelSubscription, node: str) -> None:
        """Let a sender's first ordinary message wait for its kept ones."""
        subscription.note_sender(node)
        if node == self._runtime.name:
            return
        subscription.gathering.setdefault(node, trio.Event())
        key = node, subscription.pattern
        if key not in self._asking:
            self._runtime.spawn(self._ask, *key)
        self._asking.setdefault(key, []).append(subscription)

    async def _ask(self, node: str, pattern: str) -> None:
        runtime, subscriptions = self._runtime, self._asking.pop((node, pattern))
        # After an error, gossip brings the kept messages.
        with trio.move_on_after(GATHER_TIME), suppress(ClusterError):
            await runtime.call(node, CHANNELS, "repeat", (pattern,), {}, inf)
            # The answer has overtaken the messages in this node's mailbox.
            await runtime.call(runtime.name, CHANNELS, "flush", (), {}, inf)
        for subscription in subscriptions:
            if (gathered := subscription.gathering.pop(node, None)) is not None:
                gathered.set()

    def deliver_announced(
        self, node: str, channel: str, to: Iterable[ChannelSubscription] = ()
    ) -> None:
        """Deliver the announced copy of a message, if there is one; see `deliver`."""
        if (node, channel) in self._kept:
            stamp, data = self._kept[node, channel]
            epoch = self._epochs.of(node, stamp[1])
            self.deliver(node, channel, data, stamp, epoch, to)

    def deliver(
        self,
        node: str,
        channel: str,
        data: bytes,
        stamp: list[int],
        epoch: Epoch | None,
        to: Iterable[ChannelSubscription] = (),
    ) -> None:
        """Deliver a message to the subscriptions that lack it, among `to` or all."""
        self.received(node, channel, stamp)
        for subscription in to or self._subscriptions(channel):
            if subscription.wants_kept and subscription.lacks(node, channel, stamp):
                if epoch is None or self._masters.accepts(epoch):
                    self._put(subscription, node, channel, data, stamp)
                else:
                    self._overruled[node, channel] = None

    def _oldest_first(self, pattern: str) -> list[tuple[str, str]]:
        places = [place for place in self._kept if matches(pattern, place[1])]
        return sorted(places, key=lambda place: (self._kept[place][0][1], place))

    def _follow(self, node: str, channel: str, value: Any) -> None:
        """Remember an announced message, and fetch it if a subscription lacks it."""
        is_first = self._kept.pop((node, channel), None) is None
        self._awaited.discard((node, channel))
        if not _is_kept(value) or not is_pattern(channel) or ANY in channel:
            return
        stamp, kept = value
        self._observe(stamp)
        data = encode_value(self._runtime.kernel.codec, kept)
        self._kept[node, channel] = stamp, data
        receivers = self._subscriptions(channel)
        lacking = [s for s in receivers if s.lacks(node, channel, stamp)]
        if lacking and node != self._runtime.name:
            self._awaited.add((node, channel))
            if any(s.wants_kept for s in lacking):
                wait = 0 if is_first else LATE
                self._runtime.spawn(self._fetch, node, channel, stamp, wait)

    async def _fetch(
        self, node: str, channel: str, stamp: list[int], wait: float
    ) -> None:
        """Ask the sender for a message; else deliver the announced copy after `wait`."""
        runtime, due = self._runtime, trio.current_time() + wait
        with suppress(ClusterError):  # the sender is cut off
            if await runtime.call(node, CHANNELS, "repeat", (channel,), {}, inf):
                return
        await trio.sleep_until(due)
        with suppress(ClusterError):  # the mailbox is full, or this node ends
            await runtime.call(runtime.name, CHANNELS, "flush", (), {}, inf)
        kept = self._kept.get((node, channel))
        if kept is not None and kept[0] == stamp:
            self.deliver_announced(node, channel)

    def _check_epochs(self) -> None:
        """Check the epochs of the messages again, since the masters have changed.

        A node that has just started may learn of a message before it learns of its
        sender's epoch.
        """
        overruled, self._overruled = self._overruled, {}
        for place in overruled:
            self.deliver_announced(*place)
        if self._epochs.over():
            self._runtime.spawn(self._forget_later)

    async def _forget_later(self) -> None:
        self._forget_overruled()

    def _forget_overruled(self) -> None:
        """Stop keeping the messages that this node sent in a former epoch."""
        for channel in self._epochs.over():
            self.forget(channel)


def _is_kept(value: Any) -> bool:
    return isinstance(value, list) and len(value) == PAIR and is_stamp(value[0])


def is_stamp(value: Any) -> bool:
    """Return whether a value is a stamp: an incarnation, and a count within it."""
    return (
        isinstance(value, list)
        and len(value) == PAIR
        and all(type(number) is int for number in value)
    )
