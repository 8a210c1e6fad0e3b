"""The middleware of one node, and which of it sees which message."""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterable
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final, Protocol

import trio

from clusterkit.actors.deferred_arguments import fill_in
from clusterkit.actors.feeds import feeds_of
from clusterkit.actors.metadata import metadata_of, received
from clusterkit.actors.middleware import Message, Middleware
from clusterkit.errors import ConfigError, Rejected
from clusterkit.runtime.faults import MiddlewareFailed
from clusterkit.runtime.middleware.hooks import Around, log_failure
from clusterkit.runtime.middleware.sampler import Sampler
from clusterkit.structured_logging import LogThrottle
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.actors.server import GenServer
    from clusterkit.runtime.local_peer import Origin
    from clusterkit.runtime.middleware.hooks import Hook
    from clusterkit.runtime.middleware.sampler import Passes
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.wire.feeds import Watch

KIND_NAMES: Final[dict[int, Any]] = {m.CALL: "call", m.CAST: "cast", m.OPEN: "stream"}
"""The decorator of the handler for each kind of record."""

_TOOL: Final = re.compile(r"client-[0-9a-f]{8}")
_SEES_ALL: Final[Passes] = {}


class Actor(Protocol):
    """What the chain reads of a running actor."""

    name: str
    server: GenServer


def checked_middleware(middleware: object) -> tuple[Middleware, ...]:
    """Return the option `middleware`.

    Raises:
        ConfigError: It is not a list of `Middleware` instances with synchronous hooks.
    """
    if not isinstance(middleware, Iterable) or isinstance(middleware, str):
        raise ConfigError(f"middleware must be a list, not {middleware!r:.100}")
    found = tuple(middleware)
    for each in found:
        if not isinstance(each, Middleware):
            raise ConfigError(
                f"{each!r:.100} is no instance of a subclass of clusterkit.Middleware"
            )
        for hook in (each.attach, each.incoming, each.outgoing, each.unseen):
            if inspect.iscoroutinefunction(hook) or inspect.isasyncgenfunction(hook):
                raise ConfigError(
                    f"{hook.__qualname__} must be a plain def: middleware cannot await"
                )
    return found


class MiddlewareChain:
    """The middleware of a node.

    Args:
        runtime: The node's.
        installed: The middleware that the program has configured.

    Attributes:
        installed: That middleware, and any that was added for all actors since.
        outgoing: The hooks for messages that this node sends.
        guards: The incoming hooks that may refuse a message.
        is_active: Whether any middleware sees incoming messages.
        sees_all: Whether an unsampled middleware sees the incoming messages of all actors.
        sampler: Decides what sampled middleware sees.
    """

    def __init__(self, runtime: Runtime, installed: Iterable[Middleware] = ()) -> None:
        self.installed = list(installed)
        self.outgoing = _hooks(self.installed, "outgoing")
        self.sampler = Sampler(runtime.spawn, self._report_unseen)
        self._runtime = runtime
        self._throttle = LogThrottle(trio.current_time, silence=10.0)
        self._of_actor: dict[str, list[Middleware]] = {}
        self._refresh()

    def __repr__(self) -> str:
        return f"<MiddlewareChain {[type(each).__name__ for each in self.installed]}>"

    def add(self, middleware: Middleware, actor: str | None = None) -> None:
        """Add a middleware for the incoming messages of one actor, or of all actors."""
        self.sampler.revoke()
        group = (
            self.installed if actor is None else self._of_actor.setdefault(actor, [])
        )
        group.append(middleware)
        self._refresh()

    @contextmanager
    def added(self, middleware: Middleware, actor: str | None = None) -> Iterator[None]:
        """Add a middleware for the length of a block; see `add`."""
        self.add(middleware, actor)
        try:
            yield
        finally:
            self.sampler.revoke()
            group = self.installed if actor is None else self._of_actor[actor]
            group.remove(middleware)
            if actor is not None and not group:
                del self._of_actor[actor]
            self._refresh()

    def _refresh(self) -> None:
        self._incoming = _hooks(self.installed, "incoming")
        self.is_active = bool(self._incoming or self._of_actor)
        unsampled = [w for w in self.installed if not w.sampled]
        self.sees_all = bool(_hooks(unsampled, "incoming"))
        guards = [w for w in unsampled if not _only_observes(w)]
        self.guards = _hooks(guards, "incoming")

    def passes_for(self, actor: Actor) -> Passes | None:
        """Return which messages of an actor may pass unseen; None for all of them."""
        if actor.name[0] == "_":
            return None
        if self.sees_all or actor.name in self._of_actor:
            return _SEES_ALL
        return self.sampler.passes_of(type(actor.server)) if self._incoming else None

    def around_sending(self, message: Message) -> Around:
        """Return the outgoing sides for a message."""
        return Around(self.outgoing, message, self._throttle)

    def around_handler(self, actor: Actor, record: list[Any], origin: Origin) -> Around:
        """Return the incoming sides for a message."""
        runtime, server, metadata = self._runtime, actor.server, metadata_of(record)
        message = Message(
            KIND_NAMES[record[m.KIND]],
            actor.name,
            record[m.EVENT],
            record[m.ARGS],
            record[m.KWARGS] or {},
            metadata,
            runtime.name,
            origin.name,
            self.role_of(origin),
            type(server),
            record[m.EVENT] in server._clusterkit_handlers,  # noqa: SLF001
            None if metadata.arrived is None else runtime.now() - metadata.arrived,
        )
        return self.around_incoming(message)

    def around_watch(
        self, cls: type[GenServer], watch: Watch, origin: Origin
    ) -> Around:
        """Return the incoming sides for the watch of a feed, whose actor need not run."""
        message = Message(
            "watch",
            watch.name,
            watch.feed,
            (),
            {},
            received(watch.metadata),
            self._runtime.name,
            origin.name,
            self.role_of(origin),
            cls,
            watch.feed in feeds_of(cls),
        )
        return self.around_incoming(message)

    def around_guards(self, message: Message) -> Around:
        """Return those incoming sides that may refuse a message."""
        return Around(self.guards, message, self._throttle)

    def around_incoming(self, message: Message) -> Around:
        """Return the incoming sides for a message."""
        hooks = self._incoming
        if message.actor in self._of_actor:
            hooks = _hooks(self._of_actor[message.actor], "incoming") + hooks
        return Around(hooks, message, self._throttle)

    def role_of(self, origin: Origin) -> Any:
        """Return whether a sender is a `member`, a `client` or a `tool`."""
        is_tool = origin.role == "client" and _TOOL.fullmatch(origin.name)
        return "tool" if is_tool or origin is self._runtime.tools else origin.role

    def show_failure(
        self, actor: Actor, record: list[Any], origin: Origin, error: BaseException
    ) -> None:
        """Show a message that has passed unseen, now that it has failed."""
        if self.passes_for(actor) is None or not fill_in(record):
            return
        around = self.around_handler(actor, record, origin)
        self.sampler.take_back(around.message)
        with suppress(Rejected, MiddlewareFailed), around:  # too late to refuse it
            around.end(error)

    def _report_unseen(self, message: Message, n: int) -> None:
        for middleware in self.installed:
            try:
                middleware.unseen(message, n)
            except Exception as error:  # noqa: BLE001 - a bug in a hook is only logged
                log_failure(self._throttle, message, error)


def _only_observes(middleware: Middleware) -> bool:
    """Return whether its `incoming` hook is built into clusterkit, and so refuses nothing."""
    return str(getattr(middleware.incoming, "__module__", "")).startswith("clusterkit.")


def _hooks(middleware: list[Middleware], side: str) -> tuple[Hook, ...]:
    """Return the method named `side` of each middleware that overrides it."""
    hooks = [getattr(each, side) for each in middleware]
    default = getattr(Middleware, side)
    return tuple(h for h in hooks if getattr(h, "__func__", h) is not default)
