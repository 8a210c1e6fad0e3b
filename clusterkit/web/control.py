"""`POST /control`: an operator takes the node offline or online, or drains it."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from clusterkit.errors import StateError
from clusterkit.httpcluster.cluster import HttpCluster
from clusterkit.structured_logging import log
from clusterkit.web.bodies import answer, read_object, refused, unable
from clusterkit.web.health import phase

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

    from clusterkit.web.bearer_auth import BearerAuth
    from clusterkit.web.health import Hosted

logger = logging.getLogger("clusterkit.web")

MAX_BODY: Final = 64 * 1024
"""Largest body of a control request, in bytes."""

_ALREADY_DONE: Final = ("drain", "ending")
"""A control request that is accepted in this phase, because it is already done."""


async def control(node: Hosted, gate: BearerAuth, request: Request) -> Response:
    """Take the node offline or online, or begin its shutdown."""
    if not gate.admits_request(request, "/control"):
        return refused(request)
    order = await _order(request)
    if order is None:
        expected = '{"online": true}, {"online": false} or {"drain": true}'
        return answer({"error": f"the body must be {expected}"}, 400)
    name, value = order
    if node.phase != "running" and (name, node.phase) != _ALREADY_DONE:
        return unable(phase(node))
    log(logger, logging.WARNING, "control", **{name: value})
    if name == "drain":
        node.drain()
    elif isinstance(node, HttpCluster):
        node.set_online(value)
    else:
        try:
            await node.set_online_durably(value)
        except StateError as error:
            return answer({"error": f"done, but only until a restart: {error}"}, 500)
    return answer({"ok": True})


async def _order(request: Request) -> tuple[str, bool] | None:
    """Return the name and the value in a control request, None if it is invalid."""
    order = await read_object(request, MAX_BODY)
    if order is None or len(order) != 1:
        return None
    ((name, value),) = order.items()
    possible = name == "online" or (name == "drain" and value is True)
    return (name, value) if possible and isinstance(value, bool) else None
