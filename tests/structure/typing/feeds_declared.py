"""`@feed`: the annotation of the method is the type of its events."""

from __future__ import annotations

from typing import assert_type

from clusterkit import GenServer, WatchersChanged, aio, feed


class Chat(GenServer):
    @feed
    def events(self) -> list[str] | str:
        return []

    def say(self, changed: WatchersChanged) -> None:
        self.events.publish("hello")
        self.events.publish(5)  # type: ignore[arg-type]
        assert_type(self.events(), list[str] | str)
        assert_type(self.events.watchers | changed.came, frozenset[str])


class LoudChat(Chat):
    @feed
    def events(self) -> list[str] | str:
        return super().events()


class Clock(aio.GenServer):
    @feed  # type: ignore[arg-type]
    def ticks(self, since: int) -> int:
        return since
