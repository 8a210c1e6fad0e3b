"""The actor `_node`: answers calls from other nodes about the node itself.

Members can ping it, ask for its actors, its links, its jobs and the fingerprints of its
cookies, ask whether an actor takes a cast or what holds up a call, and make it read its own
cookie file again. They cannot send it cookies. `overview.queries` adds reports, traces and
actions.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from clusterkit.actors.server import GenServer
from clusterkit.cluster.reserved_names import INSPECT
from clusterkit.errors import (
    BadArguments,
    CallError,
    ConfigError,
    EncodeError,
    MessageTooLarge,
    Rejected,
)
from clusterkit.node import by_need
from clusterkit.runtime.faults import describe, to_fault
from clusterkit.runtime.local_peer import LocalPeer
from clusterkit.runtime.send.call_cycles import AWAITED
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from clusterkit.cluster.cookies.keyring import Keyring
    from clusterkit.node.optional_parts import OptionalParts
    from clusterkit.wire.codec import Codec


def node_actor(
    cookies: Keyring,
    codec: Codec,
    tables: Mapping[str, Callable[[], object]],
    optional: OptionalParts,
) -> GenServer:
    """Return the actor for a node.

    Args:
        cookies: The node's cookies.
        codec: Encodes the answers.
        tables: What the node tells about itself, by the name of the query.
        optional: The node's optional parts.
    """
    server = GenServer()

    def answering(rows: Callable[[], object]) -> Callable[[], Any]:
        async def answer() -> object:
            found, asking = rows(), server.caller.origin
            try:
                # An answer that cannot be sent would count as a crash of this actor.
                if not isinstance(asking, LocalPeer):
                    codec.encode([m.REPLY, 0, found], asking.max_message)
            except (EncodeError, MessageTooLarge) as error:
                raise Rejected(str(error)) from error
            return found

        return answer

    for name, rows in tables.items():
        server.on_call(name)(answering(rows))

    @server.on_call("ping")
    async def ping() -> str:
        return "pong"

    @server.on_call("cookies")
    async def accepted() -> dict[str, Any]:
        # Fingerprints, never the cookies: links may be unencrypted.
        file = None if cookies.file is None else str(cookies.file)
        return {"accepts": cookies.fingerprints(), "file": file}

    @server.on_call("reload")
    async def reload(*, force: bool) -> bool:
        try:
            return await cookies.reload(force=force is True)
        except ConfigError as error:
            raise Rejected(str(error)) from error

    server.on_call(INSPECT)(_inspecting(server, optional))
    server.on_call(AWAITED)(partial(_awaited_calls, server))
    server.on_call("expect_cast")(_expecting_casts(server))
    server.on_call("jobs")(partial(_jobs_among, optional))
    server.on_call("lock_waiters")(partial(_lock_waiters, optional))
    return server


def _inspecting(server: GenServer, optional: OptionalParts) -> Callable[..., Any]:
    async def inspect(
        operation: Any, action: Any, name: Any, arguments: Any, who: Any, seconds: Any
    ) -> Any:
        try:
            receiver = by_need.receiver.InspectionReceiver(server, optional)
        except Exception as error:  # after a deploy; a crash would end this actor
            raise Rejected(describe(error)) from error
        return receiver.take(operation, action, name, arguments, who, seconds)

    return inspect


async def _lock_waiters(optional: OptionalParts, keys: object) -> list[int]:
    if type(keys) is not list or not all(type(key) is str for key in keys):
        raise BadArguments("a list of names is needed")
    return [optional.locks.count_waiters(k) if optional.database else 0 for k in keys]


async def _jobs_among(
    optional: OptionalParts, names: object, wake: object
) -> list[str]:
    if type(names) is not list or not all(type(name) is str for name in names):
        raise BadArguments(
            "a list of names, and whether to wake their jobs, are needed"
        )
    if optional.database is None:
        return []
    return optional.jobs.among(set(names), wake=wake is True)


async def _awaited_calls(server: GenServer, actor: object, id: object) -> object:
    return server._clusterkit_process.runtime.cycles.awaited_calls(actor, id)  # noqa: SLF001


def _expecting_casts(server: GenServer) -> Callable[[object, object, object], Any]:
    async def expect_cast(actor: object, event: object, args: object) -> object:
        # Any peer may send anything, and a crash would end this actor.
        if not (type(actor) is type(event) is str and type(args) is list):
            raise BadArguments("an actor, an event and a list of arguments are needed")
        runtime = server._clusterkit_process.runtime  # noqa: SLF001
        try:
            runtime.local(actor).expect_cast(event, args)
        except CallError as error:
            return to_fault(error)  # not raised: this call itself has succeeded
        return None

    return expect_cast
