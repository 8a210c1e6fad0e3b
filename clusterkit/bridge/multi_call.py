"""`multi_call` for other threads: the answers of this node's actors are copied."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.errors import ClusterError
from clusterkit.node.multi_call import Answer

if TYPE_CHECKING:
    from clusterkit.bridge.copies import Copier
    from clusterkit.node.messaging import Messaging


async def multi_call(
    copier: Copier, node: Messaging, /, *args: Any, **kwargs: Any
) -> list[Answer[Any]]:
    """Run `ClusterNode.multi_call`, and copy the values in its answers."""
    answers = await node.multi_call(*args, **kwargs)
    return [_copied(copier, answer) for answer in answers]


def _copied(copier: Copier, answer: Answer[Any]) -> Answer[Any]:
    try:
        return Answer(answer.node, copier.value(answer.value), answer.error)
    except ClusterError as error:
        return Answer(answer.node, error=error)
