"""Sends the messages of a node whose middleware has an outgoing side."""

from __future__ import annotations

from contextvars import copy_context
from functools import partial
from typing import TYPE_CHECKING, Any

from clusterkit.actors.metadata import checked
from clusterkit.actors.middleware import Message
from clusterkit.errors import ClusterError
from clusterkit.names import OWNER
from clusterkit.runtime.send.outbound import Outbound

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Mapping, Sequence

    from clusterkit.runtime.middleware.hooks import Around
    from clusterkit.runtime.send.pending_calls import Pending


class ObservedOutbound(Outbound):
    """An `Outbound` that runs middleware around each call and cast."""

    async def call(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float | None,
        metadata: dict[str, str] | None = None,
    ) -> Any:
        """Call an actor; see `ActorRef.call`."""
        message = node, actor, event, args, kwargs
        if not is_observed(node, actor):
            return await super().call(*message, timeout)
        with self.around("call", *message) as seen:
            return await super().call(*message, timeout, checked(seen.metadata))

    def cast(self, node: str, actor: str, *rest: Any) -> Coroutine[Any, Any, None]:
        """Cast to an actor; see `ActorRef.cast`."""
        send = self._observed_cast if is_observed(node, actor) else super().cast
        return send(node, actor, *rest)

    async def _observed_cast(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> None:
        message = node, actor, event, args, kwargs
        with self.around("cast", *message) as seen:
            await self._cast(*message, metadata=checked(seen.metadata))

    def cast_nowait(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        metadata: dict[str, str] | None = None,
    ) -> None:
        """Cast without waiting; see `ActorRef.cast_nowait`."""
        message = node, actor, event, args, kwargs
        if not is_observed(node, actor):
            super().cast_nowait(*message)
            return
        with self.around("cast", *message) as seen:
            super().cast_nowait(*message, checked(seen.metadata))

    def open_call(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float,
        make: Callable[..., Pending],
    ) -> Pending | None:
        """Call an actor without a task; see `Outbound.open_call`.

        `make` also gets `leave_hooks`, to be called with the call's error or None.
        """
        message = actor, event, args, kwargs
        if not is_observed(node, actor):
            return super().open_call(node, *message, timeout, make)
        send: Callable[..., Pending] = self._open_local
        if node != self._runtime.name:
            try:
                link = self._runtime.link_to(node)
            except ClusterError:  # `call` raises it, where middleware sees it
                return None
            if not link.has_fast_path:
                return None
            send = partial(self._open_remote, link)
        around, context = self.around("call", node, *message), copy_context()

        def leave(error: BaseException | None) -> None:
            context.run(around.end, error)

        try:
            metadata = checked(context.run(around.__enter__).metadata)
            return send(*message, timeout, partial(make, leave_hooks=leave), metadata)
        except BaseException as error:
            leave(error)
            raise

    def around(
        self, kind: Any, node: str, actor: str, event: str, args: Any, kwargs: Any
    ) -> Around:
        """Return the middleware for a call, a cast or a stream."""
        runtime = self._runtime
        runtime.thread.require()
        message = Message(
            kind, actor, event, args, kwargs or {}, {}, runtime.name, node
        )
        return runtime.middleware.around_sending(message)


def is_observed(node: str, actor: str) -> bool:
    """Return whether middleware sees a message; one to an entity when it has a node."""
    return node != OWNER and not actor.startswith("_")
