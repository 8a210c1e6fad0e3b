"""The pages of a node that is starting, shutting down, or has shut down."""

from __future__ import annotations

import pytest

from clusterkit import GenServer
from tests.fronts.web.operators import SECRET, bearer, served
from tests.integration.nodes import running

pytestmark = pytest.mark.usefixtures("few_cas")

ROUTES = ("/livez", "/startupz", "/readyz", "/health", "/list")


async def answers(client):
    """Return the status code of each route, and the set of error texts."""
    responses = {path: await client.get(path) for path in ROUTES}
    errors = {response.json().get("error") for response in responses.values()}
    return [response.status_code for response in responses.values()], errors - {None}


async def control(client, **order):
    """Send a control request; return the status code and the error, if any."""
    answer = await client.post("/control", headers=bearer(), json=order)
    return answer.status_code, answer.json().get("error")


async def observed(node, online):
    """Return a node's phase, its answers, and those to two control requests."""
    async with served(node, operator_secret=SECRET) as client:
        orders = [
            await control(client, online=online),
            await control(client, drain=True),
        ]
        return node.phase, *await answers(client), orders


async def test_a_starting_node_refuses_control_requests():
    seen = []

    class Asks(GenServer):
        async def init(self):
            seen.append(await observed(self.node, online=False))

    async with running("a", actors={"asks": Asks}) as a:
        assert (a.phase, a.is_ready) == ("running", True)
    error = "the node is starting"
    statuses = [200, 503, 503, 200, 200]
    assert seen == [("starting", statuses, {error}, [(503, error)] * 2)]


async def test_a_node_that_shuts_down_cannot_be_taken_online():
    seen = []

    class Asks(GenServer):
        async def terminate(self, reason):
            seen.append(await observed(self.node, online=True))

    async with running("a", actors={"asks": Asks}) as a:
        pass
    error = "the node is ending"
    statuses = [200, 200, 503, 200, 200]
    assert seen == [("ending", statuses, {error}, [(503, error), (200, None)])]
    assert a.phase == "ended"


@pytest.mark.parametrize("how", ["shutdown", "left", "cut"])
async def test_a_node_that_has_shut_down_answers_503(how):
    async with running("a") as a:
        if how == "shutdown":
            await a.shutdown()
        elif how == "cut":
            a._ending.cut()
        if how != "left":
            await check_ended(a)
    await check_ended(a)


async def check_ended(node):
    """Check that all routes but `/livez` answer 503, after the check of the secret."""
    ended = "the node has ended"
    async with served(node, operator_secret=SECRET) as client:
        assert await answers(client) == ([200, 503, 503, 503, 503], {ended})
        for order in ({"online": True}, {"online": False}, {"drain": True}):
            assert await control(client, **order) == (503, ended)
        answer = await client.get("/list", headers=bearer())
        assert (answer.status_code, answer.json()["error"]) == (503, ended)
        assert (await client.get("/list", headers=bearer("x"))).status_code == 401
        assert (await client.post("/control", json={})).status_code == 401
