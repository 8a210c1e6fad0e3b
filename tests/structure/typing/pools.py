"""What the type checker knows of pools, on each front; never run."""

from __future__ import annotations

from typing import TYPE_CHECKING, assert_type

from clusterkit import ActorRef, ClusterNode, Entity, Worker, aio, blocking, call
from clusterkit.aio import web

if TYPE_CHECKING:
    from fastapi import Request

    from clusterkit.testing import ClusterSimulation


class Router(Worker, kind="router", per_host=2):
    @call
    async def route(self, goal: str) -> int:
        return len(goal)


class Prices(aio.Worker, kind="prices"):
    @call
    async def quote(self, item: str) -> int:
        assert_type(self.node, aio.AioNode)
        return len(item)


async def on_trio(node: ClusterNode, sim: ClusterSimulation) -> None:
    assert_type(await node.pool(Router).call(Router.route, "Bern"), int)
    assert_type(await sim.pool(Router), ActorRef[Router])
    await node.pool(Router).call(Router.route, 1)  # type: ignore[arg-type]
    node.pool(Entity)  # type: ignore[type-var]


async def on_asyncio(client: aio.AioClient, request: Request) -> None:
    assert_type(await client.pool(Prices).call(Prices.quote, "tea"), int)
    assert_type(await web.pool(Prices)(request), ActorRef[Prices])


def in_a_thread(client: blocking.BlockingClient) -> None:
    assert_type(client.pool(Router).call(Router.route, "Bern"), int)
