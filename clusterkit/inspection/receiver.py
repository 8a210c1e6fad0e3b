"""The handlers of `_node` that take requests: each passes middleware, and then runs.

No request goes through a mailbox. So it starts no entity, and also reaches one that hangs
or cannot load.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.actors.handlers import later
from clusterkit.actors.metadata import received
from clusterkit.errors import (
    BadArguments,
    CallTimeout,
    ClusterError,
    Moved,
    NoSuchHandler,
    Rejected,
    RemoteFault,
)
from clusterkit.inspection.operations import EVENT, OPERATIONS, RUNS
from clusterkit.inspection.place import require_place, runs
from clusterkit.inspection.request import Forbidden, Request, logger
from clusterkit.inspection.requester import Requester
from clusterkit.introspection import signature_of
from clusterkit.logs import log
from clusterkit.names import check_name, entity_name
from clusterkit.runtime.crash_barrier import is_crash
from clusterkit.runtime.faults import text_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.actors.server import Caller, GenServer
    from clusterkit.entities.host import EntityHost
    from clusterkit.inspection.operations import Operation
    from clusterkit.runtime.runtime import Runtime
    from clusterkit.store.store import Store


class Receiver:
    """Carries out the requests that reach one node.

    Args:
        runtime: The node's.
        host: Its entities; None if it hosts none.
        store: Its store.
        members: Returns the names of the members of its ring.
    """

    _server: GenServer  # from `add_to` on

    def __init__(
        self,
        runtime: Runtime,
        host: EntityHost | None,
        store: Store,
        members: Callable[[], list[str]],
    ) -> None:
        self._runtime = runtime
        self._members = members
        self._host = host
        self._store = store

    def add_to(self, server: GenServer) -> None:
        """Let the actor `_node` take requests."""
        self._server = server
        server.on_call(EVENT)(self._take)
        server.on_call(RUNS)(self._answer_runs)

    async def _answer_runs(self, name: object) -> bool:
        return type(name) is str and runs(self._host, name)

    async def _take(
        self,
        operation: Any,
        action: Any,
        name: Any,
        arguments: Any,
        who: Any,
        seconds: Any,
    ) -> Any:
        """Check a request, since a crash would end `_node`; answer it in a task."""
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
        parts = self._runtime, self._host, self._store
        request = Request(*parts, requester, f"{EVENT}:{action:.100}", name)
        self._runtime.spawn(self._answer, caller, request, found, arguments, seconds)
        return later()

    def _requester(self, caller: Caller, name: Any, role: Any, meta: Any) -> Requester:
        """Return who asks. Only a member can ask for another."""
        own = Requester.of(self._runtime, caller)
        if own.role != "member" or type(name) is not str:
            return own._replace(metadata=received(meta))
        role = role if role in ("member", "tool") else "client"
        return Requester(name, role, received(meta))

    async def _answer(
        self,
        caller: Caller,
        request: Request,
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
        except ClusterError as error:  # as a fault it would lose its class
            attributes = {k: v for k, v in vars(error).items() if k == "outcome"}
            if not caller.answered:  # by an answer that was too large
                caller.reply([None, [error.code, text_of(error), attributes]])
        except BaseException as error:  # the crash barrier
            if not is_crash(error):
                raise
            fields = {"actor": request.name, "handler": request.event}
            log(logger, logging.ERROR, "inspection_failed", error, **fields)
            self._fail(caller, RemoteFault(type(error).__name__, text_of(error)))

    def _fail(self, caller: Caller, error: ClusterError) -> None:
        self._runtime.inbound_calls.fail(caller.origin, caller._record, error)  # noqa: SLF001
        caller.origin.wake()

    async def _run(
        self, request: Request, operation: Operation, arguments: dict[Any, Any]
    ) -> Any:
        _check_name(request, operation)
        if "/" in request.name:
            await require_place(request, self._members)
        with request.around():
            function = operation.function()
            try:
                signature_of(function).bind(request, **arguments)
            except TypeError as error:
                raise BadArguments(str(error)) from None
            return await function(request, **arguments)


def _check_name(request: Request, operation: Operation) -> None:
    if operation.scope == "kind":
        check_name(request.kind_name, "kind")
        if request.name != f"{request.kind_name}/":
            raise BadArguments(
                f"expected a kind and a slash, not {request.name!r:.100}"
            )
    elif operation.scope == "entity" or "/" in request.name:
        entity_name(request.kind_name, request.key)
