"""The error for a deadlock names only remedies that its actors allow."""

from __future__ import annotations

import pytest

from clusterkit import DurableEntity, Entity, call
from clusterkit.errors import CallError
from clusterkit.testing import simulated

from .tills import STORE


class Asks:
    @call
    async def ask(self, path: list[str]) -> None:
        kind, key = path[0].split("/")
        cls = {"durable": Durable, "plain": Plain}[kind]
        await self.node.entity(cls, key).call(cls.ask, path[1:])


class Durable(Asks, DurableEntity[int], kind="durable"):
    pass


class Plain(Asks, Entity, kind="plain"):
    pass


@pytest.mark.parametrize(
    ("path", "remedy"),
    [
        (["durable/b", "durable/a"], "; make one of these calls a post"),
        (
            ["plain/b", "durable/a"],
            "a cast or a post, or make it from a concurrent handler",
        ),
        (["durable/a"], "await self.ask(…), or post to self.ref for a turn of its own"),
    ],
)
@simulated(seeds=[0])
async def test_a_durable_entity_is_told_to_post(sim, path, remedy):
    a = await sim.start("a", entities=[Durable, Plain], store=STORE)
    with pytest.raises(CallError) as caught:
        await a.entity(Durable, "a").within(60).call(Durable.ask, path)
    assert str(caught.value).endswith(remedy)
