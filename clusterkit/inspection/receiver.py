"""`InspectionReceiver`: checks a request at the actor `_node`, and runs it inside middleware.

No request goes through the mailbox of its target. So it starts no entity, and it also
reaches one that hangs or cannot load.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.handlers import later
from clusterkit.actors.metadata import received
from clusterkit.cluster.reserved_names import INSPECT, NODE, RUNS
from clusterkit.errors import (
    BadArguments,
    CallTimeout,
    ClusterError,
    Moved,
    NodeDown,
    NoSuchHandler,
    Rejected,
    RemoteFault,
)
from clusterkit.inspection.exclusion import wait_budget
from clusterkit.inspection.operations import OPERATIONS
from clusterkit.inspection.request import InspectionRequest, logger
from clusterkit.inspection.requester import Requester
from clusterkit.introspection import signature_of
from clusterkit.names import check_name, entity_name
from clusterkit.node import by_need
from clusterkit.node.commands.dispatcher import Forbidden
from clusterkit.node.commands.entity_queries import runs_here
from clusterkit.runtime.crash_barrier import is_crash
from clusterkit.runtime.faults import text_of
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from clusterkit.actors.server import Caller, GenServer
    from clusterkit.inspection.operations import Operation
    from clusterkit.node.optional_parts import OptionalParts
    from clusterkit.runtime.runtime import Runtime

PEER_TIMEOUT: Final = 1.0
"""Seconds to wait for other nodes to say whether they host a kind or run an entity."""


class InspectionReceiver:
    """Carries out a request that reaches the actor `_node`."""

    def __init__(self, server: GenServer, optional: OptionalParts) -> None:
        self._server = server
        self._runtime = server._clusterkit_process.runtime  # noqa: SLF001
        self._parts = self._runtime, optional.entities, optional.store

    def _members(self) -> list[str]:
        return [*self._server.node.gossip.view.actual_ring.weights()]

    def take(
        self,
        operation: Any,
        action: Any,
        name: Any,
        arguments: Any,
        who: Any,
        seconds: Any,
    ) -> Any:
        """Validate a request, since a crash would end `_node`. Then answer it in a task."""
        caller = self._server.caller
        if not (
            type(operation) is type(action) is type(name) is str
            and type(arguments) is dict
            and type(who) is list
            and len(who) == len(Requester._fields)
            and type(seconds) in (int, float)
            and seconds >= 0
        ):
            raise BadArguments("a part of the request has the wrong type")
        if (found := OPERATIONS.get(operation)) is None:
            raise NoSuchHandler(f"there is no operation {operation!r:.100}")
        requester = self._requester(caller, *who)
        if requester.role == "client" and not found.is_for_clients:
            raise Forbidden(f"only a tool may {action:.100} {name:.300}, not a client")
        event = f"{INSPECT}:{action:.100}"
        request = InspectionRequest(*self._parts, requester, event, name)
        self._runtime.spawn(self._answer, caller, request, found, arguments, seconds)
        return later()

    def _requester(self, caller: Caller, name: Any, role: Any, meta: Any) -> Requester:
        """Return who asks. Only a member may ask on somebody else's behalf."""
        own = Requester.of(self._runtime, caller)
        if own.role != "member" or type(name) is not str:
            return own._replace(metadata=received(meta))
        role = role if role in ("member", "tool") else "client"
        return Requester(name, role, received(meta))

    async def _answer(
        self,
        caller: Caller,
        request: InspectionRequest,
        operation: Operation,
        arguments: dict[Any, Any],
        seconds: float,
    ) -> None:
        try:
            with trio.move_on_after(seconds):
                caller.reply([await self._run(request, operation, arguments), None])
                return
            doubt = "; it may still take effect" if operation.changes else ""
            text = f"{self._runtime.name} has not finished in {seconds:.1f} s{doubt}"
            self._fail(caller, CallTimeout(text))
        except (Rejected, RemoteFault, Moved) as error:
            self._fail(caller, error)
        except ClusterError as error:  # `_fail` would lose its class
            attributes = {k: v for k, v in vars(error).items() if k == "outcome"}
            if not caller.answered:  # by an answer that was too large
                caller.reply([None, [error.code, text_of(error), attributes]])
        except BaseException as error:  # the crash barrier
            if not is_crash(error):
                raise
            fields = {"actor": request.name, "handler": request.event}
            raised = request.as_logged(error)
            log(logger, logging.ERROR, "inspection_failed", raised, **fields)
            self._fail(caller, RemoteFault(type(error).__name__, text_of(raised)))

    def _fail(self, caller: Caller, error: ClusterError) -> None:
        self._runtime.inbound_calls.fail(caller.origin, caller._record, error)  # noqa: SLF001
        caller.origin.wake()

    async def _run(
        self,
        request: InspectionRequest,
        operation: Operation,
        arguments: dict[Any, Any],
    ) -> Any:
        _check_name(request, operation)
        if "/" in request.name:
            await _require_destination(request, operation, self._members)
        if request.host is None and not request.store.is_configured:
            # This node has not imported what operations build on. In two portions
            # that holds the loop for half as long.
            by_need.load("parts")
            await trio.lowlevel.checkpoint()
        with request.around():
            function = operation.function()
            try:
                signature_of(function).bind(request, **arguments)
            except TypeError as error:
                raise BadArguments(str(error)) from None
            return await function(request, **arguments)


def _check_name(request: InspectionRequest, operation: Operation) -> None:
    if operation.scope == "kind":
        check_name(request.kind_name, "kind")
        if request.name != f"{request.kind_name}/":
            raise BadArguments(
                f"expected a kind and a slash, not {request.name!r:.100}"
            )
    elif operation.scope == "entity" or "/" in request.name:
        entity_name(request.kind_name, request.key)


async def _require_destination(
    request: InspectionRequest, operation: Operation, members: Callable[[], list[str]]
) -> None:
    """Raise unless this node is the right one for a request about an entity or a kind.

    A node's view of the hosts lags, and leaves out those that are offline or leaving. So the
    node asks the others before it concludes that a kind has no host, or that an entity does
    not run.

    Raises:
        Moved: Another node is the right one.
        NodeDown: A member does not answer. It may host the kind, and have middleware that
            refuses the request.
    """
    runtime, name, host = request.runtime, request.name, request.host
    owner = runtime.router.owner_for_tools(name)
    if host is None or request.kind is None:
        if owner is not None:
            raise Moved(owner)
        await _require_no_host(runtime, request.kind_name, members())
    elif request.key and operation.needs_owner and not runs_here(host.kinds, name):
        if owner not in (None, runtime.name):
            raise Moved(owner)
        # An earlier owner may still run it, for example until its tasks end. If that
        # node does not answer, the version of the row keeps it from overwriting a repair.
        nodes = [
            *host.directory.unsettled(request.kind_name),
            *host.forwarding.addresses(name),
        ]
        answers = await _ask_all(runtime, nodes, RUNS, name)
        found = [node for node, answer in answers.items() if answer is True]
        if found and not runs_here(host.kinds, name):
            raise Moved(found[0])


async def _require_no_host(runtime: Runtime, kind: str, members: list[str]) -> None:
    answers = await _ask_all(runtime, members, "entities", kind, 0)
    for node, answer in answers.items():
        if isinstance(answer, dict) and answer.get("kinds"):
            raise Moved(node)
    for node, answer in answers.items():
        if isinstance(answer, ClusterError):
            text = f"{node} does not say whether it hosts {kind}: {answer}"
            raise NodeDown(text, "not sent")


async def _ask_all(
    runtime: Runtime, nodes: Iterable[str], event: str, *args: object
) -> dict[str, Any]:
    """Return the answer or the error of each other node that is not dead."""
    answers: dict[str, Any] = {
        node: None
        for node in nodes
        if node != runtime.name and node not in runtime.absent
    }

    timeout = min(PEER_TIMEOUT, wait_budget() / 2)

    async def ask(node: str) -> None:
        try:
            answers[node] = await runtime.call(node, NODE, event, args, {}, timeout)
        except ClusterError as error:
            answers[node] = error

    async with trio.open_nursery() as nursery:
        for node in answers:
            nursery.start_soon(ask, node)
    return answers
