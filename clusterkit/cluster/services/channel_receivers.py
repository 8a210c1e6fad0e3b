"""`ChannelReceivers`: the subscriptions of this node to channels, which it announces."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from clusterkit.cluster.services.channel_members import JOINED
from clusterkit.cluster.services.join_notices import MAX_JOINED, NoticeSender
from clusterkit.core.channel_pattern import matches
from clusterkit.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from clusterkit.cluster.services.announcements import Announcements
    from clusterkit.cluster.services.subscriptions import (
        ChannelSubscription,
        ClientSubscription,
    )
    from clusterkit.runtime.runtime import Runtime


class ChannelReceivers:
    """The subscriptions of a node, of its actors and of its clients.

    Whoever adds or removes one calls `count`.

    Attributes:
        of_node: Those of `Channels.join`, by pattern.
        of_actors: Those of `Channels.subscribe`, by pattern and bound method.
        of_clients: Those that the node serves for its clients.
        cached: The results of `of`, by channel.
    """

    def __init__(
        self, announcements: Announcements, runtime: Runtime, notices: NoticeSender
    ) -> None:
        self.of_node: dict[str, ChannelSubscription] = {}
        self.of_actors: dict[str, dict[object, ChannelSubscription]] = {}
        self.of_clients: dict[ClientSubscription, None] = {}
        self.cached: dict[str, list[ChannelSubscription]] = {}
        self._announcements = announcements
        self._runtime = runtime
        self._notices = notices
        # The number of all subscriptions, by pattern and `wants_kept`.
        self._counts: Counter[tuple[str, bool]] = Counter()
        self._announced: dict[str, bool] = {}

    def count(self, subscription: ChannelSubscription, change: int) -> None:
        """Count a subscription that begins or ends; it raises as `_announce` does."""
        key = subscription.pattern, subscription.wants_kept
        if key not in self._counts:
            self._announce([*self._counts, key])
        self._forget(subscription.pattern)
        self._counts[key] += change
        if not self._counts[key]:
            del self._counts[key]
            self._announce(self._counts)

    def _announce(self, keys: Iterable[tuple[str, bool]]) -> None:
        """Announce the joined patterns, given as keys of `_counts`.

        Raises:
            ConfigError: There are too many.
            MessageTooLarge: They are too long.
        """
        joined: dict[str, bool] = {}
        for pattern, wants_kept in keys:
            joined[pattern] = wants_kept or joined.get(pattern, False)
        if joined == self._announced:
            return
        if len(joined) > MAX_JOINED:
            raise ConfigError(f"a node can join {MAX_JOINED} patterns; leave some")
        if joined:
            self._announcements.announce(JOINED, sorted(joined))
        else:
            self._announcements.withdraw(JOINED)
        self._announced = joined
        self._notices.update(self._runtime.name, joined)

    def subscribers(self) -> list[ChannelSubscription]:
        """Return the subscriptions of actors; in any thread."""
        return [s for each in [*self.of_actors.values()] for s in [*each.values()]]

    def all(self) -> Iterator[ChannelSubscription]:
        """Yield the subscriptions of this node and its actors, then those of its clients."""
        yield from self.of_node.values()
        yield from self.subscribers()
        yield from self.of_clients

    def of(self, channel: str) -> list[ChannelSubscription]:
        """Return the subscriptions that get the messages of a channel."""
        known = self.cached.get(channel)
        if known is None:
            if len(self.cached) >= MAX_JOINED:
                self.cached.clear()
            joined = *self.of_node.values(), *self.of_clients
            known = [s for s in joined if matches(s.pattern, channel)]
            for pattern, actors in self.of_actors.items():
                if matches(pattern, channel):
                    known += actors.values()
            self.cached[channel] = known
        return known

    def _forget(self, pattern: str) -> None:
        """Keep the other channels in the cache, since subscribers come and go often."""
        for channel in [c for c in self.cached if matches(pattern, c)]:
            del self.cached[channel]
