"""`FeedHost`: admits the watches of a node, and passes its actors' events on to them.

    SubscriberConnection ──► WatchCursor ──► Topic ──► FeedSource ──► the actor
    one for each process     each watch      each feed   each actor

An actor that nobody watches has no `FeedSource`, and its events are dropped.

A *watch* is one process's subscription to one feed. A *run* of an actor lasts from one
start to the next stop. An *epoch* is a snapshot and the numbered events that follow it.
"""

from __future__ import annotations

import logging
from contextvars import copy_context
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.actors.secrecy import as_logged
from clusterkit.core.event_buffer import SWEEPS, BufferBudget
from clusterkit.entities.handover.rebalancer import YIELD_EVERY
from clusterkit.entities.saving.revalidation import BATCH, are_current, revalidate
from clusterkit.errors import BadArguments, CallError, Moved, NoSuchActor
from clusterkit.feeds.feed_source import FeedSource
from clusterkit.feeds.snapshot import feed_of
from clusterkit.feeds.topic import EpochBuffer, Topic
from clusterkit.runtime.faults import describe
from clusterkit.runtime.send.outbound import no_actor
from clusterkit.structured_logging import LogThrottle, log

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.actors.server import GenServer
    from clusterkit.entities.host import EntityHost
    from clusterkit.entities.kind import HostedKind
    from clusterkit.feeds.watch_cursor import WatchCursor
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.wire.feeds import Watch

logger = logging.getLogger("clusterkit.actors")

MIN_INTERVAL: Final = 0.01
"""The least seconds between two sweeps for old events."""


class FeedHost:
    """Serves the feeds of a node. It implements `actors.feeds.FeedBackend`.

    Attributes:
        budget: Limits the number and the bytes of the events in all buffers.
        sources: The actors that are watched, or were until lately, by name.
    """

    def __init__(self, runtime: Runtime, entities: EntityHost | None) -> None:
        self.runtime = runtime
        config = runtime.config
        self.budget = BufferBudget(
            config.feed_events, config.feed_bytes, config.feed_total_bytes
        )
        self.sources: dict[str, FeedSource] = {}
        self._entities = entities
        # The kinds for which `renew_stale` runs.
        self._revalidated: set[HostedKind] = set()
        self._throttle = LogThrottle(runtime.now, silence=10.0)
        runtime.spawn(self._sweep)
        if entities is not None:
            runtime.spawn(self._redirect_moved_keys)

    def __repr__(self) -> str:
        return f"<FeedHost actors={len(self.sources)} {self.budget!r}>"

    # What actors report.

    def publish(self, process: Process, feed: str, data: bytes) -> None:
        """Send an encoded event, once the turn that has published it has succeeded."""
        if (source := self.sources.get(process.name)) is not None:
            source.publish(process, feed, data)

    def names(self, actor: str, feed: str) -> frozenset[str]:
        """Return the names of the watchers of a feed."""
        topic = self._topics_of(actor).get(feed)
        return frozenset() if topic is None else topic.names

    def watches(self, actor: str) -> dict[str, int]:
        """Return how many processes watch each feed of an actor, if any do."""
        topics = self._topics_of(actor).values()
        return {topic.name: len(topic.cursors) for topic in topics if topic.cursors}

    def _topics_of(self, actor: str) -> dict[str, Topic]:
        source = self.sources.get(actor)
        return {} if source is None else source.topics

    def outdated(self, actor: str) -> None:
        """Send new snapshots, since the state has changed without an event."""
        if (source := self.sources.get(actor)) is not None:
            source.send_new_snapshots()

    def began(self, process: Process) -> None:
        """Note that a run of an actor has passed its `init`."""
        if (source := self.sources.get(process.name)) is not None:
            source.began(process)

    def ended(self, process: Process, reason: str) -> None:
        """Note that a run has ended. The reason `gone` says that no further one follows."""
        if (source := self.sources.get(process.name)) is not None:
            source.ended(process, reason)

    def refused(self, process: Process, error: Exception) -> None:
        """Note that an actor which does not run fails its calls with an error."""
        if (source := self.sources.get(process.name)) is not None:
            source.refuse(error, process)

    # Watches.

    def watch(self, cursor: WatchCursor, watch: Watch) -> None:
        """Admit a new or repeated request for a watch, or end the watch with an error."""
        try:
            cls = self._class_of(watch.name)
            # A copy keeps the context variables that middleware sets from other watches.
            copy_context().run(self._admit, cls, cursor, watch)
        except CallError as error:
            cursor.end(error.with_traceback(None))
            return
        if (source := self.sources.get(watch.name)) is None:
            source = self.sources[watch.name] = FeedSource(self, watch.name)
            self._revalidate(watch.name)
        if (topic := source.topics.get(watch.feed)) is None:
            topic = source.topics[watch.feed] = Topic(source, watch.feed)
        topic.add(cursor, watch.epoch, watch.number)

    def _admit(self, cls: type[GenServer], cursor: WatchCursor, watch: Watch) -> None:
        """Raise if middleware refuses a watch, or if there is no such feed."""
        origin, topic = cursor.connection.origin, cursor.topic
        with self.runtime.middleware.around_watch(cls, watch, origin):
            feed_of(cls, watch.feed)
        if topic and (topic.source.name, topic.name) != (watch.name, watch.feed):
            raise BadArguments(f"the watch {watch.id} is for another feed already")

    def _kind_of(self, name: str) -> HostedKind | None:
        return None if self._entities is None else self._entities.kind_of(name)

    def _class_of(self, name: str) -> type[GenServer]:
        """Return the class of an actor that this node serves, without waking it.

        Raises:
            Moved: It is an entity of another host, or this host is ending.
            NoSuchActor: There is none.
        """
        runtime, kind = self.runtime, self._kind_of(name)
        if kind is None:
            process = runtime.registry.get(name)
            if process is None or process.name != name:
                raise NoSuchActor(no_actor(runtime, name))
            return type(process.server)
        activation = kind.activations.get(name)
        if activation is None or (runtime.ending and not activation.is_running):
            owner = runtime.router.owner(name)
            if owner != runtime.name or runtime.ending:
                raise Moved(owner) if owner not in (None, runtime.name) else Moved()
        return kind.cls

    def wake(self, name: str) -> Process:
        """Return an actor, which may be an entity that starts with its next message.

        Raises:
            Moved, NoSuchActor: As `_class_of`.
            MailboxFull: This host has no room for the entity.
        """
        self._class_of(name)
        runtime = self.runtime
        process = runtime.registry.get(name) or runtime.entities.activate(name)
        if process is None:
            raise Moved
        return process

    def new_epoch(self) -> EpochBuffer:
        """Return the buffer for a new epoch."""
        epoch = f"{self.runtime.kernel.rng.getrandbits(64):016x}"
        return EpochBuffer(self.budget, epoch)

    def report_failure(self, process: Process, feed: str, error: BaseException) -> None:
        """Log that the method of a feed has raised."""
        cls = type(process.server)
        if (due := self._throttle.due(cls.__name__, feed)) is not None:
            raised = as_logged(error, cls, feed)
            fields = {"actor": process.name, "feed": feed, "error": describe(raised)}
            log(logger, logging.ERROR, "snapshot_failed", raised, **fields, **due)

    # In the background.

    def _revalidate(self, name: str) -> None:
        """Start to compare a kind's rows with the store when it gets its first watch."""
        kind = self._kind_of(name)
        if (
            kind
            and kind not in self._revalidated
            and (kind.is_stored or kind.is_durable)
        ):
            self._revalidated.add(kind)
            compare = partial(renew_stale, self.sources)
            self.runtime.spawn(revalidate, self._entities, kind, compare)

    async def _redirect_moved_keys(self) -> None:
        """Redirect the watchers of passivated keys that change owner, until cancelled."""
        router = self.runtime.router
        while True:
            placement = router.placement  # the hosts, which determine the owners
            for index, source in enumerate(list(self.sources.values()), 1):
                self._redirect_if_moved(source)
                if index % YIELD_EVERY == 0:
                    await trio.lowlevel.checkpoint()
            if router.placement is placement:
                await router.changed()

    def _redirect_if_moved(self, source: FeedSource) -> None:
        # A key with an activation needs nothing: that redirects watches as it does calls.
        name = source.name
        if self.runtime.registry.get(name) is None and self._kind_of(name):
            try:
                self._class_of(name)
            except Moved as moved:
                source.refuse(moved.with_traceback(None))

    async def _sweep(self) -> None:
        """Drop old events, and what only former watches need; until cancelled."""
        age = self.runtime.config.feed_age
        while True:
            await trio.sleep(max(age / SWEEPS, MIN_INTERVAL))
            self.budget.sweep()
            for index, source in enumerate(list(self.sources.values()), 1):
                source.end_if_unwatched()
                before = self.runtime.now() - age
                for topic in list(source.topics.values()):
                    if not (topic.cursors or topic.has_work or topic.left_at > before):
                        del source.topics[topic.name]
                if not source.topics:
                    del self.sources[source.name]
                if index % YIELD_EVERY == 0:
                    await trio.lowlevel.checkpoint()


async def renew_stale(
    sources: Mapping[str, FeedSource], host: EntityHost, kind: HostedKind
) -> None:
    """Send a new snapshot to the watchers of keys whose row another node has changed.

    That happens in a partition. `entities.saving.revalidation` decides when this runs. Its own check
    covers only the entities that run, while a watched key may be passivated.
    """
    prefix = f"{kind.name}/"
    watched = [source for name, source in sources.items() if name.startswith(prefix)]
    for start in range(0, len(watched), BATCH):
        batch = watched[start : start + BATCH]
        shown = {s: v for s in batch if (v := _shown_version(s, kind)) is not None}
        versions = {s.name.removeprefix(prefix): v for s, v in shown.items()}
        current = await are_current(host, kind, versions)
        for (source, version), is_current in zip(shown.items(), current, strict=True):
            if is_current or _shown_version(source, kind) != version:
                continue
            if source.process is None:
                source.send_new_snapshots()
            else:
                kind.activations[source.name].close("stale")


def _shown_version(source: FeedSource, kind: HostedKind) -> int | None:
    """Return the row version that the watchers have; None if it is not checked here."""
    if source.process is not None and kind.is_durable:
        return None
    activation = kind.activations.get(source.name)
    # An entity with a `last_save` has stopped, and is still to write its row.
    if source.row is None or (activation is not None and activation.last_save):
        return None
    return source.row.version
