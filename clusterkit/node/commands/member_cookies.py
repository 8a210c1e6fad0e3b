"""Calls to all members about their cookies: which ones they accept, and reloading.

The replies have fingerprints of cookies, never the cookies themselves.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.cluster.reserved_names import NODE
from clusterkit.errors import NotAllReached
from clusterkit.node.multi_call import gather
from clusterkit.runtime.faults import text_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.errors import ClusterError
    from clusterkit.node.multi_call import Answer
    from clusterkit.runtime.runtime import Runtime


async def cookie_rows(
    runtime: Runtime, members: Sequence[str], timeout: float
) -> list[dict[str, Any]]:
    """Return a row for each member, with an `error` if the call failed.

    Args:
        runtime: Calls the members.
        members: Their names.
        timeout: Seconds for each reply.
    """

    async def call(member: str) -> Any:
        return await runtime.call(member, NODE, "cookies", (), {}, timeout)

    return [_row(answer) for answer in await gather(members, call)]


async def reload_all(
    runtime: Runtime, members: Sequence[str], timeout: float, *, force: bool
) -> None:
    """Make every member read its own cookie file again.

    Args:
        runtime: Calls the members.
        members: Their names.
        timeout: Seconds for each reply.
        force: As for `Keyring.reload`.

    Raises:
        NotAllReached: Some members failed, or did not answer; the text names them. The
            others have reloaded.
    """

    async def call(member: str) -> Any:
        return await runtime.call(member, NODE, "reload", (), {"force": force}, timeout)

    answers = await gather(members, call)
    failures = {a.node: a.error for a in answers if a.error is not None}
    if failures:
        what = [f"{name} ({_reason(error)})" for name, error in failures.items()]
        raise NotAllReached(f"not reloaded: {', '.join(what)}", failures)


def _row(answer: Answer[Any]) -> dict[str, Any]:
    reply = answer.value or {}
    return {
        "node": answer.node,
        "accepts": reply.get("accepts"),
        "file": reply.get("file"),
        "error": None if answer.error is None else _reason(answer.error),
    }


def _reason(error: ClusterError) -> str:
    """Return an error's text, without the name of the actor that was called."""
    return text_of(error.args[0] if error.args else error)
