"""Routes messages for entities to the owners of their keys.

A node that does not own a key answers a call with `Moved`, and the router sends it again.
Nodes do not relay calls: a relay that fails would turn "not sent" into "unknown". Only a
call that has certainly not run is repeated, so a handler still runs at most once.
"""

from __future__ import annotations

from math import floor, inf
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.core.placement import Placement
from clusterkit.errors import (
    ClusterError,
    ConfigError,
    Moved,
    NodeDown,
    NodeUnknown,
    NoSuchActor,
    RingError,
)
from clusterkit.names import check_timeout

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from clusterkit.client.contact import Contact
    from clusterkit.names import NodeInfo
    from clusterkit.runtime.runtime import Runtime

REDIRECTS: Final = 4
"""Redirects that a call follows before it pauses and looks for the owner again."""

FIRST_PAUSE: Final = 0.01
LONGEST_PAUSE: Final = 0.5
"""Seconds between two tries. The pause doubles, and ends when the hosts change."""

MAX_OWNERS: Final = 16_384
"""Entities whose owners are cached, in about 2 MB. Finding an owner takes 2 µs."""

LOCATE: Final = "_locate"
"""The event that every entity answers with the name of its node."""


def has_not_run(error: BaseException) -> bool:
    """Return whether a call has certainly not reached the actor that it was for."""
    if isinstance(error, NodeDown):
        return error.outcome == "not sent"
    return isinstance(error, (Moved, NoSuchActor, NodeUnknown))


class Router:
    """Sends the calls and casts of a node or client to entities.

    Its methods take the same arguments as those of `Outbound`; the node is `OWNER`.

    Args:
        runtime: The node's.

    Attributes:
        placement: The hosts, as this node sees them now.
        is_starting: Whether the node starts its `actors=`, and has met no other yet.
    """

    def __init__(self, runtime: Runtime) -> None:
        self.placement = Placement()
        self.is_starting = False
        self._runtime = runtime
        self._now = runtime.now
        self._owners: dict[str, str] = {}
        self._changed = trio.lowlevel.ParkingLot()

    def __repr__(self) -> str:
        return f"<Router {self.placement!r}>"

    def place(self, placement: Placement) -> bool:
        """Route by a new view of the hosts; return whether it differs from the old."""
        if placement.hosts == self.placement.hosts:
            return False
        self.placement = placement
        self._owners.clear()
        self._changed.unpark_all()
        return True

    async def changed(self) -> None:
        """Wait until `placement` is another one."""
        await self._changed.park()

    def owner(self, name: str) -> str | None:
        """Return the node that owns the entity `kind/key`; None without a host."""
        owner = self._owners.get(name)
        if owner is None:
            kind, _, key = name.partition("/")
            node = self.placement.owner(kind, key)
            if node is None:
                return None
            if len(self._owners) >= MAX_OWNERS:
                self._owners.clear()
            owner = self._owners[name] = node.id
        return owner

    def host_of(self, kind: str, key: str | bytes) -> NodeInfo:
        """Return the owner of a key, in any thread; see `ClusterNode.owner`."""
        owner = self.placement.owner(kind, key)
        if owner is None:
            raise RingError(self._no_host(kind))
        return owner

    def _no_host(self, kind: str) -> str:
        """Return why no host is known. A client without a node cannot know any."""
        contact: Contact | None = getattr(self._runtime, "contact", None)
        if contact is not None and contact.node is None:
            return str(contact.error())
        return self.placement.no_host(kind)

    async def call(
        self,
        _: str,
        name: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float | None,
    ) -> Any:
        """Call an entity; see `ActorRef.call`."""
        began, failure = self._now(), None
        if self.is_starting:
            self._refuse_init(name)
        owner = self._owners.get(name) or self.owner(name)
        if owner is not None:
            try:
                return await self._runtime.call(
                    owner, name, event, args, kwargs, timeout
                )
            except ClusterError as error:
                if not has_not_run(error):
                    raise
                failure = error
        if timeout is None:
            timeout = self._runtime.config.call_timeout
        check_timeout(timeout)
        deadline = began + timeout
        return await self.call_again(name, event, args, kwargs, deadline, failure)

    def _refuse_init(self, name: str) -> None:
        """Raise a `ConfigError` if the node's start waits for the caller."""
        task = trio.lowlevel.current_task()
        if any(p.startup and p.task is task for p in self._runtime.registry):
            raise ConfigError(
                f"{name} cannot answer before the node has started, which waits for this "
                "init; call it later, as with send_after, or use node.start for this actor"
            )

    async def call_again(
        self,
        name: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        deadline: float,
        failure: BaseException | None,
        call: Callable[..., Awaitable[Any]] | None = None,
    ) -> Any:
        """Repeat a call until it has reached its entity; return the answer.

        Args:
            name: The entity, as `kind/key`.
            event: The event.
            args: The arguments.
            kwargs: The keyword arguments.
            deadline: When the caller gives up.
            failure: Why the first try has not run; None if there was no host.
            call: Makes one try, in place of `Outbound.call`.
        """
        call = call or self._runtime.call
        pause, redirects = FIRST_PAUSE, 0
        while True:
            owner = failure.node if isinstance(failure, Moved) else None
            redirects += 1
            if owner is None or redirects > REDIRECTS:
                pause, redirects = await self._pause(name, pause, deadline, failure), 0
                owner = self.owner(name)
            if owner is not None:
                left = _coarse(deadline - self._now())
                try:
                    return await call(owner, name, event, args, kwargs, left)
                except ClusterError as error:
                    if not has_not_run(error):
                        raise
                    failure = error

    async def cast(
        self,
        _: str,
        name: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> None:
        """Cast to an entity; see `ActorRef.cast`.

        Wait until its owner is connected. A cast in the outbox to a node that has crashed
        would never reach the next owner.
        """
        owner = self.connected_owner(name) or await self._wait_for_owner(name)
        await self._runtime.cast(owner, name, event, args, kwargs)

    def cast_nowait(
        self,
        _: str,
        name: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> None:
        """Cast to an entity without waiting; see `ActorRef.cast_nowait`."""
        runtime, owner = self._runtime, self.owner(name)
        if owner is None:
            raise self._unreachable(name, None)
        if owner != runtime.name:
            runtime.outbound.expect_up(runtime.link_to(owner), name)
        runtime.cast_nowait(owner, name, event, args, kwargs)

    def connected_owner(self, name: str) -> str | None:
        """Return the owner of an entity, if it is this node or a connected one."""
        runtime, owner = self._runtime, self.owner(name)
        if owner is None or owner == runtime.name:
            return owner
        link = runtime.kernel.peers.get(owner)
        return owner if link is not None and link.connection is not None else None

    async def _wait_for_owner(self, name: str) -> str:
        deadline, pause = self._now() + self._runtime.config.busy_wait, FIRST_PAUSE
        while (owner := self.connected_owner(name)) is None:
            owner = self.owner(name)
            if owner is None:
                pause = await self._pause(name, pause, deadline, None)
                continue
            link = self._runtime.link_to(owner)
            link.dependents += 1  # so that it is dialled
            try:
                link.ensure_dialling()
                down = NodeDown(f"{owner} is down")
                pause = await self._pause(name, pause, deadline, down)
            finally:
                link.dependents -= 1
        return owner

    async def _pause(
        self, name: str, pause: float, deadline: float, failure: BaseException | None
    ) -> float:
        """Wait before the next try; return the next pause.

        Raises:
            NodeDown: There is no time for another try, or this node is ending and knows
                no host.
        """
        runtime = self._runtime
        is_hopeless = runtime.ending is not None and self.owner(name) is None
        if not is_hopeless and not runtime.kernel.ended:
            with trio.move_on_at(min(deadline, self._now() + pause)):
                await self.changed()
            if self._now() < deadline:
                return min(2 * pause, LONGEST_PAUSE)
        raise self._unreachable(name, failure)

    def _unreachable(self, name: str, failure: BaseException | None) -> NodeDown:
        if self._runtime.kernel.ended:
            why = "this node has ended"
        elif self.owner(name) is None or failure is None:
            why = self._no_host(name.partition("/")[0])
        elif isinstance(failure, Moved):
            why = "it is still moving to another node"
        else:
            why = str(failure)
        return NodeDown(f"{name} cannot be reached: {why}", "not sent")


def _coarse(seconds: float) -> float:
    """Round a timeout down, since the text of a `CallTimeout` shows it."""
    if seconds == inf:
        return inf
    return floor(seconds * 10) / 10 if seconds > 1 else max(0.0, round(seconds, 2))
