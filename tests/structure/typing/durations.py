"""The type checker takes a `timedelta` for seconds; never run."""

from __future__ import annotations

from datetime import timedelta
from typing import assert_type

from clusterkit import ClusterNode, Config, Entity, GenServer, aio, blocking

HOUR = timedelta(hours=1)

assert_type(Config(call_timeout=HOUR).call_timeout, float)
Config(phi_threshold=HOUR)  # type: ignore[arg-type]


class Cart(Entity):
    idle = HOUR  # type: ignore[mutable-override]  # as for a float


class Worker(GenServer):
    intensity = (3, HOUR)  # type: ignore[mutable-override]  # as for a float


async def fronts(
    node: ClusterNode, other: aio.AioNode, third: blocking.ProcessNode
) -> None:
    await node.call("worker", "work", timeout=HOUR)
    await other.state.set("key", 1, ttl=HOUR)
    third.ping("hub", timeout=HOUR)
    third.ref(Worker, "worker").within(HOUR)
    third.ping("hub", timeout="1 h")  # type: ignore[arg-type]
