"""Channels: messages to every member that has joined, by name or by pattern.

Each member announces what it has joined. So a sender knows the receivers and sends to
each directly; there is no broker. A channel's name has parts with dots between them. In
a pattern, `*` matches any one part, and as the last part any number of them.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, ClassVar, Final, TypeAlias

import trio

from clusterkit.actors.handlers import cast
from clusterkit.actors.server import GenServer
from clusterkit.actors.turn import earlier_turns
from clusterkit.cluster.reserved_names import CHANNELS
from clusterkit.cluster.services.kept_epochs import KeptEpochs
from clusterkit.cluster.services.subscriptions import (
    ChannelMessage,
    ChannelStatistics,
    ClientSubscription,
    Handler,
    Subscription,
    check_join,
)
from clusterkit.core.channel_pattern import check_channel, check_pattern, matches
from clusterkit.core.election import read_epoch
from clusterkit.errors import ClusterError, ConfigError
from clusterkit.logs import LogThrottle, log
from clusterkit.wire.validation import Undecodable
from clusterkit.wire.values.stream_values import decode_value, encode_value

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from clusterkit.cluster.services.announcements import Announcements
    from clusterkit.cluster.services.masters import Masters
    from clusterkit.config import Policy
    from clusterkit.core.election import Epoch
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.wire.codec import Codec

__all__ = ["ChannelMessage", "Channels"]

logger = logging.getLogger("clusterkit.cluster")

JOINED: Final = "_channels"
KEPT: Final = "_kept."

MAX_JOINED: Final = 1_000
"""Patterns that one node can join."""

MAX_OF_CLIENTS: Final = 500
"""Patterns that the clients of one node can join, all together. They count among its
`MAX_JOINED`."""

LATE: Final = 5.0
"""Seconds to wait for a message that replaces a kept one. After that this node delivers
the announced copy: the sender did not know this node when it sent the message."""

PAIR: Final = 2

Kept: TypeAlias = "tuple[list[int], bytes]"
"""A kept message: its stamp, which orders a sender's messages, and the encoded
value."""


class Channels(GenServer):
    """The channels of a cluster; `node.channels`.

    Up to 1,000 messages wait for a handler; further ones are dropped. A member that was
    cut off gets the kept messages some 5 s after it is back.

    Guarantees:
        Each member that had joined when a message was sent gets it at most once, and
        gets one sender's messages in the order in which they were sent. A message is
        lost if its receiver crashes, is cut off for too long, or is too slow: see
        `send`.

    Args:
        announcements: Which members have joined which channels.
        runtime: Sends messages and runs handlers.
        masters: Knows which epochs are valid.
        incarnation: Returns the node's incarnation.
        arrived: Waits until a node that has just started knows the members' channels.
    """

    # Overrides the node's policy.
    mailbox_policy: ClassVar[Policy | None] = "wait"

    def __init__(
        self,
        announcements: Announcements,
        runtime: Runtime,
        masters: Masters,
        incarnation: Callable[[], int],
        arrived: Callable[[], Awaitable[None]],
    ) -> None:
        self.ignored = {"foreign": 0, "invalid": 0, "old_epoch": 0}
        self._announcements = announcements
        self._runtime = runtime
        self._masters = masters
        self._incarnation = incarnation
        self._arrived = arrived
        self._count = self._dropped = self._not_sent = 0
        self._subscriptions: dict[str, Subscription] = {}
        self._of_clients: dict[ClientSubscription, None] = {}
        self._announced: set[str] = set()
        self._patterns: dict[str, tuple[str, ...]] = {}  # patterns by node
        self._members: dict[str, tuple[str, ...]] = {}  # nodes by channel
        self._kept: dict[tuple[str, str], Kept] = {}  # by node and channel
        self._epochs = KeptEpochs(runtime.name, announcements, masters)
        # What was not delivered because of its epoch.
        self._overruled: dict[tuple[str, str], None] = {}
        self._throttle = LogThrottle(runtime.now, silence=10.0)
        announcements.follow(JOINED, self._follow_joined)
        announcements.follow(KEPT, self._follow_kept)
        masters.follow(self._check_kept)

    @property
    def _codec(self) -> Codec:
        return self._runtime.kernel.codec

    def __repr__(self) -> str:
        return f"<Channels joined={list(self._subscriptions)}>"

    def join(self, pattern: str, handler: Handler, *, kept: bool = False) -> None:
        """Handle the messages of a channel, one after another.

        Args:
            pattern: A channel such as `orders.new`, or a pattern such as `orders.*`.
            handler: An async function, called with each `ChannelMessage`. If it raises,
                the error is logged and the next message is handled.
            kept: Whether the handler first gets the messages that senders have kept
                (`send(keep=True)`).

        Raises:
            ConfigError: The pattern is not valid or is joined already, the handler
                cannot be called, or this node has joined 1,000 patterns.
            MessageTooLarge: The joined patterns together are too long to announce.
        """
        self._runtime.thread.require()
        check_join(pattern, handler, self._subscriptions)
        self._announce_joined(pattern)
        subscription = Subscription(pattern, handler, wants_kept=kept)
        self._subscriptions[pattern] = subscription
        self._runtime.spawn(subscription.run)
        for node, channel in self._kept:
            self._deliver_kept(subscription, node, channel)

    async def serve_client(self, subscription: ClientSubscription) -> None:
        """Handle the messages for a client, until cancelled.

        Args:
            subscription: Sends the messages to the client.

        Raises:
            ConfigError: The clients of this node have joined 500 patterns, or 1,000
                together with the node.
            MessageTooLarge: The joined patterns together are too long to announce.
            Exception: Whatever the subscription's handler raises.
        """
        theirs = {s.pattern for s in self._of_clients} | {subscription.pattern}
        if len(theirs) > MAX_OF_CLIENTS:
            raise ConfigError(f"a node's clients can join {MAX_OF_CLIENTS} patterns")
        self._announce_joined(subscription.pattern)
        self._of_clients[subscription] = None
        try:
            for node, channel in self._kept:
                self._deliver_kept(subscription, node, channel)
            await subscription.run()
        finally:
            del self._of_clients[subscription]
            self._announce_joined()

    def leave(self, pattern: str) -> bool:
        """Stop handling a pattern's messages; return whether it was joined.

        Queued messages are dropped. A running handler is cancelled, unless it is the
        caller.

        Args:
            pattern: The pattern, exactly as it was joined.

        Raises:
            ConfigError: The pattern is not valid.
        """
        self._runtime.thread.require()
        subscription = self._subscriptions.pop(check_pattern(pattern), None)
        if subscription is None:
            return False
        subscription.end()
        self._announce_joined()
        return True

    def _announce_joined(self, *more: str) -> None:
        """Announce the patterns that this node and its clients have joined.

        Args:
            more: A pattern to add.

        Raises:
            ConfigError: There are too many.
            MessageTooLarge: They are too long.
        """
        joined = {s.pattern for s in self._all_subscriptions()}
        if joined.issuperset(more) and joined == self._announced:
            return
        joined.update(more)
        if len(joined) > MAX_JOINED:
            raise ConfigError(f"a node can join {MAX_JOINED} patterns; leave some")
        if joined:
            self._announcements.announce(JOINED, sorted(joined))
        else:
            self._announcements.withdraw(JOINED)
        self._announced = joined

    def _all_subscriptions(self) -> Iterator[Subscription]:
        """Yield those of this node, then those of its clients."""
        yield from self._subscriptions.values()
        yield from self._of_clients

    async def send(
        self,
        channel: str,
        value: object,
        *,
        to_self: bool = True,
        keep: bool = False,
        epoch: tuple[int, str] | None = None,
    ) -> int:
        """Send a message to every member that has joined a channel.

        It never waits for a receiver. If the outbox to a member or its mailbox is full,
        the message is dropped for that member. Both sides log that and count it in
        `statistics`.

        A node that has just started first waits until it knows who has joined, or has
        reached no other node: for `down_after` seconds after its start at most.

        Args:
            channel: The channel's name, or a pattern to reach the members of all
                matching channels.
            value: Any value that can be encoded.
            to_self: Whether this node gets the message too, if it has joined.
            keep: Whether to keep the message for members that join later. It replaces
                the one before, and may take up to 32 KiB when encoded.
            epoch: The epoch of the master that sends it. Members that know the master
                was overruled drop the message, and a kept one is kept no longer than
                the epoch lasts. None turns the check off.

        Returns:
            The number of members to which it was sent.

        Raises:
            ConfigError: The channel or the epoch is not valid, or `keep` is used with a
                pattern.
            EncodeError: The value cannot be encoded.
            MessageTooLarge: The value is too long, or the node keeps too much.

        Cancellation:
            Takes effect only before anything is sent.
        """
        self._runtime.thread.require()
        await self._arrived()
        await earlier_turns()
        nodes = self._members_of(channel)
        valid = read_epoch(epoch)
        if epoch is not None and valid is None:
            raise ConfigError(f"{epoch!r:.100} is not the epoch of a master")
        data: bytes = encode_value(self._codec, value)
        stamp = self._keep(check_channel(channel), value, valid) if keep else None
        args = (channel, data, stamp, epoch and list(epoch))
        others = (n for n in nodes if to_self or n != self._runtime.name)
        return sum([self._send_to(node, args) for node in others])

    def forward(self, channel: str, data: bytes) -> int:
        """Send a client's message; return the number of members, as `send` does.

        Args:
            channel: As for `send`.
            data: The encoded value.

        Raises:
            ConfigError: The channel is not valid.
        """
        args = (channel, data, None, None)
        return sum([self._send_to(node, args) for node in self._members_of(channel)])

    def _keep(self, channel: str, value: object, epoch: Epoch | None) -> list[int]:
        """Announce a message for members that join later; return its stamp."""
        self._count += 1
        number, stamp = self._count, [self._incarnation(), self._count]
        try:
            if epoch is not None:  # before the message, so that nobody has it without
                self._epochs.add(number, channel, epoch)
            self._announcements.announce(KEPT + channel, [stamp, value])
        except ClusterError:
            self._epochs.remove(number)
            raise
        self._epochs.remove_all(channel, but=number)
        self._forget_overruled()
        return stamp

    def forget_kept(self, channel: str) -> bool:
        """Drop the message that this node keeps for a channel; return whether it did.

        Args:
            channel: The channel's name.

        Raises:
            ConfigError: The name is not valid.
        """
        self._runtime.thread.require()
        was_kept = self._announcements.withdraw(KEPT + check_channel(channel))
        self._epochs.remove_all(channel)
        return was_kept

    def members(self, channel: str) -> tuple[str, ...]:
        """Return the nodes that have joined a channel, by name.

        Args:
            channel: The channel's name.

        Raises:
            ConfigError: The name is not valid.
        """
        if not self._runtime.thread.ours:  # then it must not store what it found
            return tuple(sorted(self._matching(check_pattern(channel))))
        return self._members_of(channel)

    def statistics(self) -> ChannelStatistics:
        """Return counts of this node's subscriptions and messages."""
        subscriptions = tuple(self._subscriptions.values())
        return ChannelStatistics(
            joined=len(subscriptions),
            waiting=sum(subscription.waiting for subscription in subscriptions),
            dropped=self._dropped,
            not_sent=self._not_sent,
            ignored=dict(self.ignored),
        )

    @cast
    async def message(
        self, channel: str, data: bytes, stamp: list[Any] | None, epoch: Any
    ) -> None:
        """Accept a message from a member, which may be this node."""
        if self.caller.origin.role != "member":
            self.ignored["foreign"] += 1
        elif not _is_message(channel, data, stamp, epoch):
            self.ignored["invalid"] += 1
        elif epoch is not None and not self._masters.accepts(epoch):
            self.ignored["old_epoch"] += 1
        else:
            self._deliver(channel, self.caller.node, data, stamp)

    def _deliver(self, channel: str, node: str, data: bytes, stamp: Any) -> None:
        for subscription in self._all_subscriptions():
            if matches(subscription.pattern, channel):
                value = self._value_for(subscription, data)
                if isinstance(value, Undecodable):
                    self.ignored["invalid"] += 1
                elif not subscription.put(ChannelMessage(channel, node, value), stamp):
                    self._count_dropped(channel, subscription.dropped)

    def _value_for(self, subscription: Subscription, data: bytes) -> Any:
        """Return the value that a subscription gets: its own copy, or the bytes."""
        return data if subscription.takes_encoded else decode_value(self._codec, data)

    def _send_to(self, node: str, args: tuple[Any, ...]) -> bool:
        try:
            self._runtime.cast_nowait(node, CHANNELS, "message", args, {})
        except ClusterError as error:
            self._not_sent += 1
            due = self._throttle.due("not_sent", node)
            if due is not None:
                fields = {"peer": node, "channel": args[0], "error": error, **due}
                log(logger, logging.WARNING, "channel_message_not_sent", **fields)
            return False
        return True

    def _count_dropped(self, channel: str, dropped: int) -> None:
        self._dropped += 1
        due = self._throttle.due("dropped", channel)
        if due is not None:
            fields = {"channel": channel, "dropped": dropped, **due}
            fields["remedy"] = "make its handler faster"
            log(logger, logging.WARNING, "channel_message_dropped", **fields)

    # Follow what members have joined, and what they keep.

    def _members_of(self, channel: str) -> tuple[str, ...]:
        known = self._members.get(check_pattern(channel))
        if known is None:
            if len(self._members) >= MAX_JOINED:
                self._members.clear()
            known = self._members[channel] = tuple(sorted(self._matching(channel)))
        return known

    def _matching(self, channel: str) -> Iterator[str]:
        for node, patterns in tuple(self._patterns.items()):
            if any(matches(pattern, channel) for pattern in patterns):
                yield node

    def _follow_joined(self, node: str, rest: str, value: Any) -> None:
        if rest:
            return  # written by a later version of clusterkit
        self._members.clear()
        if isinstance(value, list):
            self._patterns[node] = tuple(
                p for p in value[:MAX_JOINED] if _is_pattern(p)
            )
        else:
            self._patterns.pop(node, None)

    def _follow_kept(self, node: str, channel: str, value: Any) -> None:
        """Remember a kept message, and deliver it if it is its sender's first.

        A message that replaces a kept one also arrives as a normal message, unless the
        sender was cut off.
        """
        if not _is_kept(value) or not _is_channel(channel):
            self._kept.pop((node, channel), None)
            return
        is_first = (node, channel) not in self._kept
        stamp, kept = value
        self._kept[node, channel] = stamp, encode_value(self._codec, kept)
        if is_first:
            self._deliver_kept_to_all(node, channel)
        elif any(
            s.wants_kept_message(node, channel, stamp)
            for s in self._all_subscriptions()
        ):
            self._runtime.spawn(self._deliver_kept_late, node, channel, stamp)

    async def _deliver_kept_late(
        self, node: str, channel: str, stamp: list[int]
    ) -> None:
        """Deliver a kept message unless it has been replaced.

        Subscriptions that have the message already skip it.
        """
        await trio.sleep(LATE)
        kept = self._kept.get((node, channel))
        if kept is not None and kept[0] == stamp:
            self._deliver_kept_to_all(node, channel)

    def _deliver_kept_to_all(self, node: str, channel: str) -> None:
        for subscription in self._all_subscriptions():
            self._deliver_kept(subscription, node, channel)

    def _deliver_kept(
        self, subscription: Subscription, node: str, channel: str
    ) -> None:
        stamp, data = self._kept[node, channel]
        if subscription.wants_kept_message(node, channel, stamp):
            if not self._epochs.accepts(node, stamp[1]):
                self._overruled[node, channel] = None
                return
            value = self._value_for(subscription, data)
            message = ChannelMessage(channel, node, value, is_kept=True)
            if not subscription.put(message, stamp):
                self._count_dropped(channel, subscription.dropped)

    def _check_kept(self) -> None:
        """Check the epochs of kept messages again, since the masters have changed.

        A node that has just started may learn of a message before it learns of its
        sender's epoch.
        """
        overruled, self._overruled = self._overruled, {}
        for place in overruled:
            if place in self._kept:
                self._deliver_kept_to_all(*place)
        if self._epochs.over():
            self._runtime.spawn(self._forget_later)

    async def _forget_later(self) -> None:
        self._forget_overruled()

    def _forget_overruled(self) -> None:
        """Stop keeping the messages that this node sent in a former epoch."""
        for channel in self._epochs.over():
            self.forget_kept(channel)


def _is_message(channel: object, data: object, stamp: object, epoch: object) -> bool:
    """Return whether the arguments are those that `Channels.send` sends."""
    return (
        _is_pattern(channel)
        and isinstance(data, bytes)
        and (stamp is None or is_stamp(stamp))
        and (epoch is None or read_epoch(epoch) is not None)
    )


def _is_kept(value: Any) -> bool:
    return isinstance(value, list) and len(value) == PAIR and is_stamp(value[0])


def is_stamp(value: Any) -> bool:
    """Return whether it is an incarnation and a count within it."""
    return (
        isinstance(value, list)
        and len(value) == PAIR
        and all(type(number) is int for number in value)
    )


def _is_pattern(pattern: object) -> bool:
    return _passes(check_pattern, pattern)


def _is_channel(channel: object) -> bool:
    return _passes(check_channel, channel)


def _passes(check: Callable[[object], object], value: object) -> bool:
    try:
        check(value)
    except ConfigError:
        return False
    return True
