"""Queries to another node, which its actor `_node` answers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.cluster.reserved_names import NODE
from clusterkit.errors import CallError, LinkError, NodeDown, NoSuchHandler
from clusterkit.node.multi_call import Answer, gather
from clusterkit.runtime.faults import from_fault

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.runtime.runtime import Runtime

TIMEOUT: Final = 3.0
"""Seconds for the answer. A tool waits five by default, so this timeout expires first. The
tool's own timeout error could not say which of the two nodes is silent."""

_MEMBER_TIMEOUT: Final = 1.0
"""Seconds to wait for a member whose answer is optional for the result."""


async def ask_members(
    runtime: Runtime, members: Sequence[str], event: str, *args: object
) -> tuple[dict[str, Any], list[str]]:
    """Return the answers to a query by member, and the members that gave none."""
    answers = await gather_answers(runtime, members, event, args, _MEMBER_TIMEOUT)
    silent = [answer.node for answer in answers if not answer.ok]
    return {answer.node: answer.value for answer in answers if answer.ok}, silent


async def gather_answers(
    runtime: Runtime, members: Sequence[str], event: str, args: Any, timeout: float
) -> list[Answer[Any]]:
    """Send a query to members at once. Those that are away fail without a wait."""

    async def ask(node: str) -> Any:
        if node in runtime.absent and node != runtime.name:
            raise NodeDown("it is dead or stopped", "not sent")
        return await runtime.call(node, NODE, event, args, {}, timeout)

    return await gather(members, ask)


async def awaited_pools(runtime: Runtime, node: str) -> list[str]:
    """Return the pools that keep another node from being ready."""
    try:
        pools: list[str] = await runtime.call(
            node, NODE, "awaited_pools", (), {}, TIMEOUT
        )
    except NoSuchHandler:  # it runs 0.13.0, which waits for no pool
        return []
    return pools


async def expect_cast(
    runtime: Runtime, node: str, actor: str, event: str, args: list[Any]
) -> None:
    """Check that an actor takes a cast, before it is sent.

    Nothing is checked if the actor's node cannot be reached now: such a cast is sent
    as programs send it.

    Raises:
        NoSuchActor, NoSuchHandler, BadArguments: Nothing takes the cast.
    """
    if node == runtime.name:
        process = runtime.registry.get(actor)
        if process is not None:  # otherwise sending the cast raises the error
            process.expect_cast(event, args)
        return
    try:
        values = (actor, event, args)
        fault = await runtime.call(node, NODE, "expect_cast", values, {}, TIMEOUT)
    except (CallError, LinkError):
        return
    if fault is not None:
        code, details = fault
        raise from_fault(code, details, {"to": f"{actor}@{node}", "event": event})
