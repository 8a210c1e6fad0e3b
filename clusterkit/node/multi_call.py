"""Concurrent calls to several nodes, with one `Answer` for each of them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Generic, TypeVar

import trio

from clusterkit.errors import ClusterError
from clusterkit.frozen import frozen

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

R = TypeVar("R")


@frozen
class Answer(Generic[R]):
    """The result of a `multi_call` for one node.

    Attributes:
        node: Name of the node.
        value: The reply; None if the call failed.
        error: Why the call failed; None if it succeeded.
    """

    node: str
    value: R | None = None
    error: ClusterError | None = None

    @property
    def ok(self) -> bool:
        """Whether the call succeeded."""
        return self.error is None


async def gather(
    nodes: Sequence[str], ask: Callable[[str], Awaitable[Any]]
) -> list[Answer[Any]]:
    """Call all nodes concurrently, and return when the last call is over.

    Args:
        nodes: Names of the nodes. A name that occurs twice is called twice.
        ask: Calls one node. A `ClusterError` that it raises goes into the answer.

    Returns:
        One answer for each node, in the same order.
    """
    answers: list[Answer[Any]] = [Answer(node) for node in nodes]

    async def ask_one(index: int, node: str) -> None:
        try:
            answers[index] = Answer(node, await ask(node))
        except ClusterError as error:
            answers[index] = Answer(node, error=error)

    async with trio.open_nursery() as nursery:
        for index, node in enumerate(nodes):
            nursery.start_soon(ask_one, index, node)
    return answers
