"""The handlers of `_node` behind the overview. They answer members of the ring only."""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.handlers import later
from clusterkit.cluster.gossip.member_actor import NotHeard
from clusterkit.errors import (
    BadArguments,
    ClusterError,
    EncodeError,
    MessageTooLarge,
    Rejected,
)
from clusterkit.node.overview.actions import act_here, log_action
from clusterkit.node.overview.collector import MAX_GROUP, relay
from clusterkit.node.overview.reporter import MAX_ROWS
from clusterkit.node.overview.serialization import MAX_TEXT, to_plain
from clusterkit.runtime.local_peer import LocalPeer
from clusterkit.structured_logging import log
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.actors.server import Caller, GenServer
    from clusterkit.node.node import ClusterNode
    from clusterkit.node.overview.reporter import Reporter
    from clusterkit.node.overview.tracer import Tracer
    from clusterkit.runtime.runtime import Runtime

logger = logging.getLogger("clusterkit.cluster")

QUERIES: Final = ("report", "reports", "act", "trace")
MAX_INTERVAL: Final = 600.0


class Queries:
    """Checks each query before it is answered, since a crash would end `_node`."""

    _server: GenServer  # from `add_to` on

    def __init__(
        self, node: ClusterNode, runtime: Runtime, reporter: Reporter, tracer: Tracer
    ) -> None:
        self._node = node
        self._runtime = runtime
        self._reporter = reporter
        self._tracer = tracer

    def add_to(self, server: GenServer) -> None:
        """Let the actor `_node` answer the queries."""
        self._server = server
        for name in QUERIES:
            server.on_call(name)(getattr(self, name))

    async def report(self, rows: Any, interval: Any) -> Any:
        """Return this node's report, with fewer rows if it would be too large."""
        self._check(are_valid=_are_bounds(rows, interval))
        rows, interval = min(rows, MAX_ROWS), min(interval, MAX_INTERVAL)
        while True:
            answer = to_plain(self._reporter.report(rows, interval))
            if not rows or self._fits(answer):
                return answer
            rows //= 2

    async def reports(self, names: Any, rows: Any, interval: Any) -> Any:
        """Return the reports of several members."""
        is_group = (
            type(names) is list and len(names) <= MAX_GROUP and _are_texts(*names)
        )
        self._check(are_valid=is_group and _are_bounds(rows, interval))
        members = [name for name in names if self._node.ring.is_defined(name)]
        self._runtime.spawn(self._relay, self._server.caller, members, rows, interval)
        return later()

    async def _relay(
        self, caller: Caller, names: list[str], rows: int, interval: float
    ) -> None:
        found = await relay(self._runtime, names, rows, interval)
        try:
            caller.reply(found)
        except (EncodeError, MessageTooLarge) as error:  # the caller asks each itself
            log(logger, logging.DEBUG, "reports_not_relayed", error=error)

    async def act(self, action: Any, actor: Any, by: Any) -> Any:
        """Take an action that an operator has asked another node for."""
        self._check(are_valid=_are_texts(action, actor, by))
        caller = self._server.caller
        log_action(action, self._runtime.name, actor, by, caller.node)
        self._runtime.spawn(self._act, caller, action, actor)
        return later()  # reports are answered while a restart takes its time

    async def _act(self, caller: Caller, action: str, actor: str) -> None:
        try:
            outcome = await act_here(self._node, self._runtime, action, actor)
        except ClusterError as error:
            refusal = Rejected(str(error))
            vars(refusal)["failure"] = error.code  # it is sent with the refusal
            origin, record = caller.origin, caller._record  # noqa: SLF001
            self._runtime.inbound_calls.fail(origin, record, refusal)
            origin.flush()
        else:
            caller.reply(outcome)

    async def trace(self, actor: Any, run: Any, after: Any) -> Any:
        """Return the next messages of an actor; see `Tracer.read`."""
        self._check(are_valid=_are_texts(actor, run) and type(after) is int)
        try:
            batch = self._tracer.read(actor, run, after)
        except ClusterError as error:
            raise Rejected(str(error)) from error
        while batch.messages and not self._fits(to_plain(batch)):
            batch = replace(batch, messages=batch.messages[: len(batch.messages) // 2])
        return to_plain(batch)

    def _check(self, *, are_valid: bool) -> None:
        origin, runtime = self._server.caller.origin, self._runtime
        is_node = origin.role == "member" and origin is not runtime.tools
        if origin is not runtime.here and not (
            is_node and self._node.ring.is_defined(origin.name)
        ):
            raise NotHeard(f"{runtime.name} answers this only to members of its ring")
        if not are_valid:
            raise BadArguments("an argument is of the wrong type or out of bounds")

    def _fits(self, answer: object) -> bool:
        origin = self._server.caller.origin
        limits = self._runtime.config if isinstance(origin, LocalPeer) else origin
        try:
            self._runtime.encode([m.REPLY, 2**62, answer], limits.max_message)
        except MessageTooLarge:
            return False
        except EncodeError as error:
            raise Rejected(str(error)) from error
        return True


def _are_bounds(rows: Any, interval: Any) -> bool:
    return (
        type(rows) is int
        and type(interval) in (int, float)
        and rows >= 0
        and interval >= 0
    )


def _are_texts(*values: object) -> bool:
    return all(type(value) is str and len(value) <= MAX_TEXT for value in values)
