"""`InspectionRequest`: the argument of every operation, on the node that runs it."""

from __future__ import annotations

import logging
from contextlib import contextmanager
from copy import copy
from typing import TYPE_CHECKING, Any, TypeVar, TypeVarTuple

import trio

from clusterkit.actors.entity import Entity
from clusterkit.actors.metadata import received
from clusterkit.actors.middleware import Message
from clusterkit.actors.secrecy import as_logged, is_secret
from clusterkit.actors.server import GenServer
from clusterkit.errors import BadArguments, NodeDown, NoSuchActor, Rejected, StoreDown
from clusterkit.node.commands.dispatcher import Forbidden
from clusterkit.runtime.redaction import redact
from clusterkit.structured_logging import log
from clusterkit.text.passwords import HIDDEN, without_passwords

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from clusterkit.entities.activation import Activation
    from clusterkit.entities.host import EntityHost
    from clusterkit.entities.kind import HostedKind
    from clusterkit.inspection.requester import Requester
    from clusterkit.runtime.middleware.hooks import Around
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.store.engine import Transaction
    from clusterkit.store.store import Store
    from clusterkit.structured_logging import Confidential

R = TypeVar("R")
Ts = TypeVarTuple("Ts")

logger = logging.getLogger("clusterkit.entities")


class InspectionRequest:
    """One request, with the parts of the node that an operation may use.

    Attributes:
        host: The host of the node's entities, or None if it hosts none.
        requester: The tool, client or member that asks.
        event: What middleware sees as `Message.event`.
        name: The target: an actor, `kind/key`, or `kind/` for a whole kind.
        kind_name: The part of `name` before the slash.
        key: The part after the slash.
        kind: The kind, if this node hosts it.
    """

    def __init__(
        self,
        runtime: Runtime,
        host: EntityHost | None,
        store: Store,
        requester: Requester,
        event: str,
        name: str,
    ) -> None:
        self.runtime = runtime
        self.host = host
        self.store = store
        self.requester = requester
        self.event = event
        self.name = name
        self.kind_name, slash, self.key = name.partition("/")
        self.kind = host.kinds.get(self.kind_name) if host and slash else None

    def __repr__(self) -> str:
        return f"<InspectionRequest {self.event} {self.name} of {self.requester.name}>"

    @property
    def activation(self) -> Activation | None:
        """The entity's current activation on this node, if it has one."""
        return self.kind.activations.get(self.name) if self.kind else None

    @property
    def has_durable_tasks(self) -> bool:
        """Whether this node hosts the kind, and its class declares a durable task."""
        durables = self.host.durables if self.host and self.kind else None
        return durables is not None and self.kind_name in durables.task_recoveries

    def hosted_kind(self) -> HostedKind:
        """Return the kind.

        Raises:
            NoSuchActor: It has no host, so its class is not known.
        """
        if self.kind is None:
            raise NoSuchActor(self.runtime.router.placement.no_host(self.kind_name))
        return self.kind

    def kind_or_retry(self) -> HostedKind:
        """Return the kind, or make the caller try again until the kind has a host.

        Only a host has the middleware that decides who may access the kind.

        Raises:
            NodeDown: The kind has no host.
        """
        if self.kind is None:
            why = self.runtime.router.placement.no_host(self.kind_name)
            raise NodeDown(f"{self.kind_name} cannot be reached: {why}", "not sent")
        return self.kind

    async def read_store(self, read: Callable[[*Ts, Transaction], R], *args: *Ts) -> R:
        """Return `read(*args, transaction)`, on a connection that no call waits for."""
        return await self.store.database().read_in_background(lambda t: read(*args, t))

    def around(self) -> Around:
        """Return a context that runs incoming middleware around the whole operation.

        Middleware that controls access may know a kind by its name without the slash, and an
        actor by its real name instead of an alias. So it is first asked about that name.

        Raises:
            Rejected: Middleware refuses that name.
        """
        process = self.runtime.registry.get(self.name)
        if "/" in self.name:
            self._check_access(self.kind_name)
        elif process is not None and process.name != self.name:
            self._check_access(process.name)
        return self.runtime.middleware.around_incoming(self._message(self.name))

    def admit(self, keys: Iterable[str]) -> None:
        """Let middleware check each key that a request for a whole kind is about to show.

        Raises:
            Rejected: It refuses one.
        """
        if self.runtime.middleware.sees_all:
            for key in keys:
                self._check_access(f"{self.kind_name}/{key}")

    def admitted_as(self, action: str, entity: str = "") -> InspectionRequest:
        """Return this request for a kind as another action, whose guards apply to it too.

        With `entity`, the guards are those of that entity.

        Raises:
            Rejected: Middleware refuses that action for the kind.
        """
        other = copy(self)
        other.event = f"{self.event.partition(':')[0]}:{action}"
        entity = entity or self.name
        for name in entity.partition("/")[0], entity:
            other._check_access(name)  # noqa: SLF001
        return other

    def require_values(self) -> None:
        """Raise `Forbidden` unless this node lets operators see values."""
        if not self.runtime.config.show_values:
            raise Forbidden(f"{self.runtime.name} shows no values: show_values is off")

    def show_error(self, text: str) -> str:
        """Return what operators may see of the text of a task's error."""
        hides = is_secret(self._class(), None)
        return HIDDEN if hides else str(redact(self.runtime, text))

    def as_logged(self, error: BaseException) -> BaseException | Confidential:
        """Return a crash of this request as `log` and `text_of` take it."""
        return as_logged(error, self._class(), None)

    def log_change(
        self, event: str, level: int = logging.WARNING, /, burst: int = 0, **fields: Any
    ) -> None:
        """Log a change and who has asked for it. The fields must hold no values.

        With a `burst`, further such changes of a kind by that requester are only counted.
        """
        what = {"entity": self.name, "action": self.event.partition(":")[2], **fields}
        what |= (who := self.requester.log_fields())
        if burst:
            kind = map(str, (self.kind_name, *who.values(), *fields))
            self.runtime.throttled_log.log(
                logger, level, event, kind, what, burst=burst
            )
        else:
            log(logger, level, event, **what)

    @contextmanager
    def logged(
        self,
        event: str,
        level: int = logging.WARNING,
        *,
        only_if: Callable[[], bool] = lambda: True,
    ) -> Iterator[None]:
        """Log the write that a block makes.

        After a success it is logged if `only_if` returns True. After a failure it is logged if
        the write may have taken effect all the same.
        """
        try:
            yield
        except (StoreDown, trio.Cancelled) as error:
            if getattr(error, "outcome", "unknown") == "unknown":
                self.log_change(event, outcome="unknown")
            raise
        if only_if():
            self.log_change(event, level)

    def _check_access(self, name: str) -> None:
        with self.runtime.middleware.around_guards(self._message(name)):
            pass

    def _message(self, actor: str) -> Message:
        name, role, metadata = self.requester
        shown: Any = role
        rest = received(metadata), self.runtime.name, name, shown, self._class()
        return Message("call", actor, self.event, (), {}, *rest)

    def _class(self) -> type[GenServer]:
        if "/" in self.name:
            return self.kind.cls if self.kind else Entity
        process = self.runtime.registry.get(self.name)
        return type(process.server) if process else GenServer


async def admit(request: InspectionRequest, keys: object = ()) -> dict[str, str]:
    """The operation `admit`: lets middleware check keys that another node reads itself.

    Returns:
        The keys that middleware refuses, each with the text of its error.
    """
    if not isinstance(keys, list | tuple) or not all(type(k) is str for k in keys):
        raise BadArguments("keys must be a list of text")
    refused = {}
    for key in keys:
        try:
            request.admit([key])
        except Rejected as error:
            refused[key] = without_passwords(str(error))
    return refused
