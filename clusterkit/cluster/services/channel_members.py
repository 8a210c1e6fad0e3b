"""`ChannelMembers`: follows which members have joined which channels."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.cluster.services.join_notices import MAX_JOINED, NoticeTable
from clusterkit.core.channel_pattern import check_pattern, is_pattern, matches

if TYPE_CHECKING:
    from clusterkit.cluster.services.send_windows import SendWindows
    from clusterkit.runtime.runtime import Runtime

JOINED: Final = "_channels"


class ChannelMembers:
    """Who has joined what, according to announcements and join notices.

    Attributes:
        patterns: The announced patterns, by node.
        cached: The results of `of`, by channel. Clear it when a notice comes or goes.
    """

    def __init__(
        self, runtime: Runtime, noticed: NoticeTable, windows: SendWindows
    ) -> None:
        self.patterns: dict[str, set[str]] = {}
        self.cached: dict[str, tuple[str, ...]] = {}
        self._runtime = runtime
        self._noticed = noticed
        self._windows = windows

    def of(self, channel: str) -> tuple[str, ...]:
        """Return the nodes that have joined a channel; only in the node's thread.

        Raises:
            ConfigError: The channel is not valid.
        """
        if not is_pattern(channel):  # quicker, through its cache
            check_pattern(channel)
        known = self.cached.get(channel)
        if known is None:
            if len(self.cached) >= MAX_JOINED:
                self.cached.clear()
            known = self.cached[channel] = self.matching(channel)
        return known

    def matching(self, channel: str) -> tuple[str, ...]:
        """Do as `of` does, without the cache and the check; in any thread."""
        me = self._runtime.name  # this node may have refused a client's join notice
        nodes = {n.node for n in self._noticed if matches(n.pattern, channel)} - {me}
        for node, patterns in tuple(self.patterns.items()):
            if channel in patterns or any(matches(p, channel) for p in patterns):
                nodes.add(node)
        return tuple(sorted(nodes))

    def follow(self, node: str, rest: str, value: Any) -> None:
        """Take the patterns that a member has announced under `JOINED`."""
        if rest:
            return  # written by a later version of clusterkit
        self.cached.clear()
        if isinstance(value, list):
            known = self.patterns.get(node, ())  # to check a pattern is slow
            texts = {p for p in value[:MAX_JOINED] if type(p) is str}
            invalid = {p for p in texts.difference(known) if not is_pattern(p)}
            self.patterns[node] = texts - invalid
        else:
            self.patterns.pop(node, None)
            self._windows.forget(node)
