"""The counters of a node, as `ClusterNode.statistics` returns them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.frozen import frozen

if TYPE_CHECKING:
    from clusterkit.net.peer import LinkStatistics
    from clusterkit.runtime.process.statistics import ActorStatistics


@frozen(kw_only=True)
class EntityStatistics:
    """A snapshot of the entities of one kind on one node.

    Attributes:
        kind: The name of the kind.
        type: The name of its class.
        active: Entities that are on this node now.
        mailbox: Messages that wait for them.
        handled: Messages that entities of this kind have handled on this node.
        started: How often an entity of this kind was started.
        moved: How often one has left for another node.
        crashed: How often one has crashed, or could not start or save.
        lost: Values that were dropped; see `events.EntityLost`.
        busy_workers: For a pool, the workers that run a handler; None for other kinds. In a
            pool, `active` counts all workers, and `mailbox` the calls that wait for one.
        failed_workers: For a pool, the workers whose latest `init` has failed; None likewise.
    """

    kind: str
    type: str
    active: int
    mailbox: int
    handled: int
    started: int
    moved: int
    crashed: int
    lost: int
    busy_workers: int | None = None
    failed_workers: int | None = None


@frozen(kw_only=True)
class NodeStatistics:
    """A snapshot of a node's links, actors and counters.

    Attributes:
        links: Statistics of each link, ordered by the peer's name.
        actors: Statistics of each actor of the application, in the order of their
            start.
        pending_calls: Calls that wait for a reply, except those that the nodes' own
            actors make in the background.
        dropped: Messages that this node accepted and then dropped, by reason; see
            `events.DropReason`.
        busy: Messages that this node refused, with an error to the sender, by reason;
            see `events.BusyReason`.
        late_replies: Replies dropped because the caller had given up.
        undelivered: Casts from this node that may not have arrived, by peer.
        refused: Casts from this node that a full mailbox refused, by peer.
        unknown_casts: Casts dropped because this node has no actor of that name.
        undecodable: Casts dropped because a value in them could not be decoded.
        streams: Open ends of streams on this node.
        stray_chunks: Messages of streams that were dropped because their stream was
            unknown or over.
        overruns: Streams closed because the peer sent more than it was allowed to.
        foreign_gossip: Messages from other rings, which were ignored.
        rejected: Refused frames and handshakes, by reason.
            `tls`: an end has no TLS, or no accepted certificate. `cookie`: the cookie
            is wrong, or a TLS connection was relayed. `guessing`: the proof was not
            checked, because many wrong proofs had come from the peer's address. `ring`: the
            node is in another ring. `name`: its name is taken. `incarnation`: it is an older
            process of a node that has restarted. `given_up`: the link was given up because
            of what the peer sent. `version`: there is no common protocol version. `seal`,
            `size`, `protocol`: a frame had a wrong signature or size, or broke the protocol.
            `timeout`: the handshake took too long.
        handshakes: Handshakes in progress.
        loop_lag: Longest time in the last minute for which the event loop was blocked,
            in seconds.
        entities: Statistics of each kind of entities that this node hosts.
    """

    links: tuple[LinkStatistics, ...]
    actors: tuple[ActorStatistics, ...]
    pending_calls: int
    dropped: dict[str, int]
    busy: dict[str, int]
    late_replies: int
    undelivered: dict[str, int]
    refused: dict[str, int]
    unknown_casts: int
    undecodable: int
    streams: int
    stray_chunks: int
    overruns: int
    foreign_gossip: int
    rejected: dict[str, int]
    handshakes: int
    loop_lag: float
    entities: tuple[EntityStatistics, ...] = ()
