"""`ask`: sends a request to the node that has its actor, entity or kind."""

from __future__ import annotations

from contextlib import nullcontext
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import trio

from clusterkit.actors.metadata import checked
from clusterkit.actors.middleware import Message
from clusterkit.cluster.reserved_names import ENTITIES, INSPECT, NODE
from clusterkit.errors import (
    CallError,
    ClusterError,
    Moved,
    NodeDown,
    NodeUnknown,
    NoSuchActor,
    NoSuchHandler,
    rebuilt,
    subclasses,
)
from clusterkit.inspection.operations import OPERATIONS, EarlierRelease
from clusterkit.runtime.send.entity_router import (
    FIRST_PAUSE,
    LONGEST_PAUSE,
    REDIRECTS,
    has_not_run,
)
from clusterkit.text.passwords import without_passwords

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.inspection.requester import Requester
    from clusterkit.runtime.runtime import Runtime

TIMEOUT: Final = 4.0
"""Seconds for a request. A tool waits five by default, so it gets this error."""

SHARE: Final = 0.9
"""The share of that time which the operation gets, so that its own error arrives."""


async def ask(
    runtime: Runtime,
    operation: str,
    name: str,
    arguments: Mapping[str, Any] | None = None,
    *,
    requester: Requester | None = None,
    action: str | None = None,
    node: str | None = None,
    timeout: float = TIMEOUT,
) -> Any:
    """Let a node run an operation inside its incoming middleware, and return the result.

    A request for an entity goes to the host where it runs, or else to its owner. One for
    a kind, or without `needs_owner`, goes to any host that answers. If the kind has no
    host, this node takes it, or the one that this client is connected to.

    Args:
        runtime: The node or client that sends the request.
        operation: A key of `OPERATIONS`.
        name: `kind/key`; `kind/` for a whole kind; `ENTITIES` for the store; or an actor,
            with `node`.
        arguments: For the operation's function.
        requester: For whom a node asks. Without it the process asks for itself, and its
            outgoing middleware sees the request.
        action: What the user has asked for, if that is not the operation. Middleware sees
            the event `inspect:` and this word.
        node: The node of an actor that is no entity, or the host to ask about a kind.
        timeout: Seconds for all tries.

    Raises:
        Rejected: Middleware refuses it.
        EarlierRelease: The node does not know the operation.
        ClusterError: What the operation has raised, or the node does not answer.
    """
    action, end = action or operation, runtime.now() + timeout
    route = _Route(runtime, operation, name, arguments or {}, requester, action, end)
    if node is not None and ("/" not in name or OPERATIONS[operation].scope == "kind"):
        return await route.send(node)
    pause = FIRST_PAUSE
    while True:
        try:
            return await route.try_hosts()
        except ClusterError as error:
            if not route.may_repeat(error) or route.left() <= 2 * pause:
                raise
        with trio.move_on_after(pause):
            await runtime.router.changed()
        pause = min(2 * pause, LONGEST_PAUSE)


def cause_of(error: ClusterError | None) -> str:
    """Return the text of an error for operators: without the call, and without passwords."""
    return without_passwords(
        str(error).removeprefix(f"{error.to} {error.event}: ")
        if isinstance(error, CallError)
        else str(error)
    )


class _Route(NamedTuple):
    """The tries of one request; see `ask`."""

    runtime: Runtime
    operation: str
    name: str
    arguments: Mapping[str, Any]
    requester: Requester | None
    action: str
    deadline: float

    def left(self) -> float:
        return max(self.deadline - self.runtime.now(), FIRST_PAUSE)

    def may_repeat(self, error: ClusterError) -> bool:
        if isinstance(error, NodeDown) and not OPERATIONS[self.operation].changes:
            return True
        return isinstance(error, (Moved, NodeDown, NodeUnknown)) and has_not_run(error)

    async def try_hosts(self) -> Any:
        """Try each node that may take the request, and follow its redirects."""
        nodes, errors = self._nodes(), list[ClusterError]()
        for _ in range(len(nodes) + REDIRECTS):
            try:
                return await self.send(nodes.pop())
            except ClusterError as error:
                if not (self.may_repeat(error) or isinstance(error, EarlierRelease)):
                    raise
                errors.append(error)
                if isinstance(error, Moved) and error.node is not None:
                    nodes.append(error.node)
            if not nodes:
                break
        raise next((e for e in errors if self.may_repeat(e)), errors[-1])

    def _nodes(self) -> list[str]:
        """Return the nodes to try, the best last."""
        runtime, (kind, _, key) = self.runtime, self.name.partition("/")
        placement = runtime.router.placement
        hosts = [host.node.id for host in placement.kinds.get(kind, ())]
        if self.name == ENTITIES:  # the name of a request for the store
            live = (host.node.id for host in placement.hosts)
            hosts = [node for node in live if node in runtime.durable.hosts]
        if not hosts:  # ask this node, or the one that this client is connected to
            return [runtime.kernel.home]
        if key and OPERATIONS[self.operation].needs_owner:
            return [runtime.router.owner_for_tools(self.name) or runtime.name]
        runtime.kernel.rng.shuffle(hosts)
        hosts.sort(key=lambda h: (h == runtime.name, runtime.kernel.is_connected(h)))
        return hosts

    async def send(self, node: str) -> Any:
        """Make one try."""
        runtime, requester = self.runtime, self.requester
        event = f"{INSPECT}:{self.action}"
        message = Message("call", self.name, event, (), {}, {}, runtime.name, node)
        with nullcontext() if requester else runtime.middleware.around_sending(message):
            who = (
                [*requester[:2], dict(requester.metadata)]
                if requester
                else [None, None, checked(message.metadata)]
            )
            left = self.left()
            what = self.operation, self.action, self.name, dict(self.arguments)
            values = *what, who, SHARE * left
            named = node or "the connected node"  # a client does not know its name
            try:
                value, failure = await runtime.call(
                    node, NODE, INSPECT, values, {}, left
                )
            except NoSuchHandler as error:
                raise EarlierRelease(
                    f"{named} runs an earlier release of clusterkit, which has no "
                    f"`{self.action}` for {self.name.removesuffix('/')}; upgrade it"
                ) from error
            except NoSuchActor as error:  # it has no `_node`
                raise NodeDown(
                    f"{named} starts or ends just now", "not sent"
                ) from error
            except CallError as error:
                error.to, error.event = self.name.removesuffix("/"), self.action
                raise
            if failure is not None:
                code, text, attributes = failure
                cls = subclasses(ClusterError).get(code, ClusterError)
                raise rebuilt(cls, (text,), attributes)
            return value
