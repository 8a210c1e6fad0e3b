"""Whether a cast had reached its node, for the comparison. Old releases do not say that."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from functools import partial

from clusterkit import Config
from tests.core.casts.history import UNDER_WAY


def had_arrived(history, cast, at):
    """Return whether a cast had left its sender, despite its window and a full mailbox."""
    config = Config(**dict(history.program.config))
    ahead = [
        other
        for other in history.casts
        if other.to == cast.to and other.accepted_step < cast.accepted_step
        if at < other.begun
    ]
    spec = history.program.actor(cast.to)
    has_room = not spec or len(ahead) < spec.mailbox
    has_room = has_room and 2 * sum(o.size for o in ahead) < config.mailbox_bytes
    own = sum(other.sender.run is cast.sender.run for other in ahead)
    is_sent = cast.accepted < at - UNDER_WAY and own < config.window_records / 2
    return (
        is_sent
        and has_room
        and not (spec and _was_choked(history, config, spec, cast, at))
    )


def _was_choked(history, config, spec, cast, at):
    """Return whether a Choke had stopped it, and no handler has lifted that by `at`.

    A handler does so if it leaves the mailbox half empty. Earlier casts fill that,
    and so do later ones from the receiver's own node.
    """
    copy = partial(history.program.copy_for, cast.to)
    others = [
        other
        for other in history.casts
        if other.to == cast.to and copy(other.turn) == copy(cast.turn)
        if other.accepted_step < cast.accepted_step
        or (other.sender.run.node == spec.node and other.times)
    ]
    came = sorted(other.accepted for other in others)
    went = sorted(o.ended if spec.concurrent else o.begun for o in others)

    def load(time):
        return bisect_right(came, time) - bisect_left(went, time)

    burst = sum(
        other.sender.run is cast.sender.run
        and other.accepted > cast.accepted - UNDER_WAY
        for other in others
    )
    # The first window of a burst leaves before a Choke can come back.
    since = cast.accepted - UNDER_WAY * (burst < config.window_records)
    return load(since) >= spec.mailbox and all(
        2 * load(other.ended) > spec.mailbox
        for other in others
        if since < other.ended <= at
    )
