"""A connection to a node that sends commands and awaits their answers.

The transport is `net.client`; here each request is matched with its answer, error or
deadline. If the connection breaks, pending requests fail.

A node drops a tool that is silent, as after Ctrl-Z or during a long computation. So the client
notices its own pauses, and holds back requests until it has tested the connection or made a
new one. It then sends a pending request again only if that changes nothing.
"""

from __future__ import annotations

import getpass
import os
import socket
from contextlib import asynccontextmanager
from dataclasses import field, replace
from functools import cache
from math import inf
from random import Random, SystemRandom
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cli.output.printer import tell
from clusterkit.cluster.reserved_names import COMMAND
from clusterkit.config import Config
from clusterkit.errors import (
    ActorDown,
    BadArguments,
    CallTimeout,
    ClusterError,
    NodeDown,
    NoSuchHandler,
    ProtocolError,
    Rejected,
    TlsRefused,
    WrongNode,
)
from clusterkit.frozen import frozen
from clusterkit.net.client import ServingNode, connect_as_client, look_up
from clusterkit.net.tcp import TcpTransport
from clusterkit.net.transport import StreamBroken
from clusterkit.runtime.crash_barrier import collapsed_groups
from clusterkit.runtime.faults import from_fault
from clusterkit.runtime.send.pending_calls import Calls, Pending
from clusterkit.wire import messages as m
from clusterkit.wire.codec import Codec

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from clusterkit.cluster.cookies.follower import CookieFollower
    from clusterkit.names import Address
    from clusterkit.net.transport import Transport
    from clusterkit.node.commands.specs.command import Command
    from clusterkit.wire.messages import Record

POLL: Final = 20.0
"""Seconds that one request for events may wait at the node."""

_REASONS: Final = {"bye": "it has shut down", "dead": "it stopped responding"}

ANSWER_MARGIN: Final = 1.0
"""Extra seconds for the answer to a command that the node itself limits in time: the
node's own error says more than a timeout here."""


@frozen(kw_only=True)
class Destination:
    """The node to connect to, and how.

    Attributes:
        address: The address that the node listens at.
        cookies: The cookies to try, in this order.
        follower: Has the current cookies, if they come from a file.
        instance: The name that the node must have; None for any.
        former: The node of an earlier connection, which has to answer again.
        timeout: Seconds for connecting, and for each command. The look-up of the host's
            name does not count.
        transport: Opens the connection.
        config: Limits and timeouts of the connection.
        rng: Source of nonces and ids; unpredictable except in simulations.
    """

    address: Address
    cookies: tuple[bytes, ...] = field(repr=False)
    follower: CookieFollower | None = None
    instance: str | None = None
    former: ServingNode | None = None
    timeout: float = 5.0
    transport: Transport = field(default_factory=TcpTransport)
    config: Config = field(default_factory=Config)
    rng: Random = field(default_factory=SystemRandom, repr=False)


class Client:
    """An authenticated connection to a node; `open_client` creates it.

    Attributes:
        node: The node at the other end.
        calls: The pending calls.
        ended: An event that is set when the connection is lost for good.
    """

    node: ServingNode  # set once connected
    _to: Destination

    def __init__(self, codec: Codec, config: Config) -> None:
        self.calls = Calls(0, self._abandon)
        self.ended = trio.Event()
        self._codec = codec
        self._longest_gap = config.ping_after
        self._awake_at = inf  # when this process last ran with a sound connection
        self._checked = trio.Event()

    def __repr__(self) -> str:
        return f"<Client of {self.node.name} {self.node.lost or 'connected'}>"

    @property
    def why_lost(self) -> str:
        """The reason why the connection was lost, as messages show it."""
        reason = str(self.node.lost)
        return _REASONS.get(reason, reason)

    @property
    def _loss(self) -> str:
        return f"the connection to {self.node.name} is lost: {self.why_lost}"

    async def ask(
        self, command: Command, values: dict[str, Any], timeout: float
    ) -> Any:
        """Have the node execute a command; return its result.

        Args:
            command: The command's row of the table.
            values: Its arguments by name.
            timeout: Seconds. A command with a time limit of its own gets all of them as
                that limit, and `ANSWER_MARGIN` more for its answer to arrive.

        Raises:
            Rejected: The node refused the command; it carries the text and an exit
                status.
            CallTimeout: No answer arrived in time; a change may still take effect.
            NodeDown: The connection was lost.
        """
        if command.names_user:
            values = {"user": _user(), **values}
        if command.timed:
            values = {**values, "timeout": timeout}
            timeout += ANSWER_MARGIN
        timeout += command.extra_time
        action = command.actions.get(values.get("action", "list"))
        only_reads = action.only_reads if action else not command.changes
        hedge = "" if only_reads else f"; {command.if_late}"
        try:
            data = await self.call(
                command.handler, values, timeout, only_reads=only_reads
            )
        except CallTimeout as error:
            raise CallTimeout(f"{error}{hedge}") from error
        except (BadArguments, NoSuchHandler) as error:
            raise type(error)(
                f"{self.node.name} runs another release of clusterkit, which does not have "
                f"`{command.name}`; update it, or use the cluster-cli of its release"
            ) from error
        except Rejected as error:
            _add_hedge(error, hedge)
            raise
        if command.name == "join":
            self.node.ring = values["ring"]
        return data

    async def ask_or_reconnect(
        self, command: Command, values: dict[str, Any], timeout: float
    ) -> Any:
        """Like `ask`; once the connection is lost, each request gets a new one."""
        if not self.ended.is_set():
            return await self.ask(command, values, timeout)
        async with open_client(replace(self._to, former=self.node)) as client:
            return await client.ask(command, values, timeout)

    async def watch(self) -> AsyncIterator[dict[str, Any]]:
        """Yield the node's events as they occur, without end.

        Raises:
            NodeDown: The connection was lost.
        """
        await self.call("watch", {"timeout": 0.0}, POLL)
        while True:
            node = self.node
            events = await self.call("watch", {"timeout": POLL}, inf, only_reads=True)
            if self.node is not node:
                tell("connected again after a pause; its events are missing")
            for event in events:
                yield event

    async def call(
        self,
        event: str,
        values: dict[str, Any],
        timeout: float,
        *,
        only_reads: bool = False,
    ) -> Any:
        """Call the command server, with keyword arguments only.

        A call that `only_reads` is repeated if a pause has cost it its connection.
        """
        await self._wait_until_checked()
        while True:
            node = self.node
            try:
                return await self._call_once(event, values, timeout)
            except (NodeDown, CallTimeout):
                await self._wait_until_checked()
                if self.node is node or not only_reads:
                    raise

    async def _call_once(
        self, event: str, values: dict[str, Any], timeout: float
    ) -> Any:
        node = self.node
        if node.lost is not None:
            raise NodeDown(self._loss, "not sent")
        self.calls.last_id = call_id = self.calls.last_id + 1
        budget = m.budget_ms(timeout)
        record = [m.CALL, COMMAND, event, [], values, call_id, budget]
        data = self._codec.encode(record, node.max_message)
        now = trio.current_time()
        pending = self.calls.open(call_id, node, "", event, timeout, now)
        pending.ticket = node.post(data, m.CALL, pending.id)
        node.flush()
        try:
            return await self.calls.wait(pending)
        except ActorDown as error:
            # The command server stops only with its node.
            raise NodeDown(f"{node.name} is stopping: {error}") from error

    def deliver(self, records: list[Record]) -> None:
        """Handle received answers; ignore all other records, which are for members."""
        for record in records:
            if record[m.KIND] == m.REPLY:
                self.calls.resolve(record[m.ANSWERS], self.node, record[m.VALUE])
            elif record[m.KIND] == m.FAULT:
                _, _, code, details, *beside = record
                error = from_fault(code, details, {}, beside)
                self.calls.fail(record[m.ANSWERS], self.node, error)

    async def stay_connected(
        self, to: Destination, *, task_status: trio.TaskStatus[None]
    ) -> None:
        """Connect, and do so again whenever a pause has ended the connection.

        Raises:
            ClusterError: The first attempt has failed.
        """
        self._to = to
        await self._run_connection(to, task_status.started)
        try:
            while self._has_paused:
                await self._run_connection(replace(to, former=self.node))
        except ClusterError as error:
            self.node.lost = str(error)
        self.ended.set()
        self._checked.set()

    async def _run_connection(
        self, to: Destination, connected: Callable[[], None] = lambda: None
    ) -> None:
        """Watch for pauses until the connection is lost, and then fail the pending calls."""
        began = trio.current_time()
        async with (
            _connected(to, self._codec, self) as self.node,
            trio.open_nursery() as nursery,
        ):
            self._awake_at = began
            connected()
            nursery.start_soon(self._watch_for_pauses)
            await self.node.ended.wait()
            nursery.cancel_scope.cancel()
        self.calls.fail_all(self.node, lambda: NodeDown(self._loss))

    async def _watch_for_pauses(self) -> None:
        tick = self._longest_gap / 4
        while (connection := self.node.connection) is not None:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.calls.reap)
                while not self._has_paused:
                    self._awake_at = trio.current_time()
                    self._checked.set()
                    self._checked = trio.Event()
                    await trio.sleep(tick)
                # Answers may have arrived during the pause. Until they are read, no call times
                # out, the node does not count as silent, and no write breaks the connection.
                nursery.cancel_scope.cancel()
                connection.session.last_received = trio.current_time()
            await trio.sleep(tick)
            await connection.probe(inf)
            self._awake_at = trio.current_time()

    @property
    def _has_paused(self) -> bool:
        return trio.current_time() - self._awake_at > self._longest_gap

    async def _wait_until_checked(self) -> None:
        while self._has_paused and not self.ended.is_set():
            await self._checked.wait()

    def _abandon(self, pending: Pending) -> None:
        node = self.node
        if node.connection is not None and not node.outbox.withdraw(pending.ticket):
            node.post(self._codec.encode([m.CANCEL, pending.id]), m.CANCEL, None)
            node.flush()


@cache
def _user() -> str:
    """Return `user@host`, for the log of a change."""
    try:
        user = getpass.getuser()
    except (KeyError, OSError):  # a container may have no name for its user
        user = str(os.getuid())
    return ascii(f"{user}@{socket.gethostname()}")[1:-1]


def _not_reached(error: NodeDown) -> NodeDown:
    """Return the error with what the user may check."""
    if not isinstance(error.__cause__, StreamBroken):  # the node itself has refused
        return NodeDown(f"{error} (try again)", outcome="not sent")
    unresolved = str(error).startswith("cannot resolve")
    cause = "is the host's name right?" if unresolved else "is the node running?"
    return NodeDown(f"{error} ({cause})", outcome="not sent")


def _check_same_ring(node: ServingNode, to: Destination) -> None:
    """Raise if the node is a namesake: another process, which is in another ring."""
    if (former := to.former) is None:
        return
    is_new = node.conversations.incarnation != former.conversations.incarnation
    if is_new and node.ring and former.ring not in ("", node.ring):
        raise WrongNode(
            f'{node.name} of ring "{node.ring}" answers at {to.address}, not {former.name} '
            f'of ring "{former.ring}"'
        )


def _advice(transport: Transport) -> str:
    """Return what to do if only the node uses TLS."""
    if not isinstance(transport, TcpTransport):
        return ""
    return "; give --tls-cert, --tls-key and --tls-ca"


def _add_hedge(error: Rejected, hedge: str) -> None:
    """Add `hedge` to a timeout that the node reports, but not to an actor's refusal."""
    if getattr(error, "outcome", None) == "not run":
        return
    match error.args:
        case (str(text), CallTimeout.exit_status) if error.code == CallTimeout.code:
            error.args = (f"{text}{hedge}", CallTimeout.exit_status)


@asynccontextmanager
async def open_client(to: Destination) -> AsyncIterator[Client]:
    """Connect to a node for the length of the block.

    Args:
        to: The node, and how to connect to it.

    Raises:
        NodeDown: The node was not reached in time, or the address is not a node's.
        WrongCookie, WrongNode, VersionRefused, TlsRefused: One end refused the other.
    """
    client = Client(Codec(to.config.max_message), to.config)
    with collapsed_groups():
        async with trio.open_nursery() as nursery:
            await nursery.start(client.stay_connected, to)
            yield client
            nursery.cancel_scope.cancel()


@asynccontextmanager
async def _connected(
    to: Destination, codec: Codec, client: Client
) -> AsyncIterator[ServingNode]:
    if to.follower:
        await to.follower.refresh()
    try:
        await look_up(to.transport, to.address)
    except NodeDown as error:
        raise _not_reached(error) from error
    try:
        with collapsed_groups(), trio.CancelScope() as connecting:
            connecting.deadline = trio.current_time() + to.timeout
            async with connect_as_client(
                to.address,
                tuple((to.follower or to).cookies),
                to.transport,
                codec,
                to.config,
                to.rng,
                lambda _, records: client.deliver(records),
                expected=to.former.name if to.former else to.instance,
                patient=True,
            ) as node:
                _check_same_ring(node, to)
                if to.follower:
                    to.follower.note_accepted(node.cookie)
                # The scope encloses the connection's tasks until the end, but its
                # deadline is for connecting only.
                connecting.deadline = inf
                yield node
    except ProtocolError as error:
        if connecting.deadline == inf:
            raise
        text = f"{to.address} answers, but is not a clusterkit node"
        raise NodeDown(text, outcome="not sent") from error
    except TlsRefused as error:
        raise TlsRefused(f"{error}{_advice(to.transport)}") from error
    except NodeDown as error:
        if connecting.deadline != inf:
            raise _not_reached(error) from error
        raise
    if connecting.cancelled_caught:
        text = f"{to.address} did not answer within {to.timeout:g} s"
        raise NodeDown(text, outcome="not sent")
