"""A post in a turn, through a reference that a client or another node has made."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

from clusterkit import (
    DurableEntity,
    GenServer,
    Middleware,
    Rejected,
    call,
)
from clusterkit.errors import ConfigError
from clusterkit.testing import simulated
from tests.durable.posts.logs import client_of
from tests.durable.tills import STORE, Till
from tests.promises import Promise
from tests.waiting import eventually

once = simulated(seeds=[0])


class Payer(DurableEntity[int], kind="payer"):
    """Runs what the test has put into `deed`."""

    deed = None

    @call
    async def pay(self, *, undoes: bool) -> None:
        await Payer.deed()
        if undoes:
            raise Rejected("undone")

    @call
    def meet(self, other) -> None:
        """Take a reference."""


async def host(sim, name="a", **options):
    return await sim.start(
        name, **{"entities": [Payer, Till], "store": STORE} | options
    )


def hosts_of(node):
    return [one.node.id for one in node._runtime.router.placement.hosts]


async def paid(node, deed, receiver=None):
    """Return the receiver's cents after an undone turn, and after a committed one."""
    Payer.deed, cents = deed, []
    for undoes in (True, False):
        with suppress(Rejected):
            await node.entity(Payer, "ann").call(Payer.pay, undoes=undoes)
        await trio.sleep(1.5)
        cents.append(await (receiver or node).entity(Till, "bob").call(Till.add, 0))
    return cents


@Promise("answer-means-committed")
@pytest.mark.parametrize("maker", ["client", "member", "host", "travelled"])
@once
async def test_a_post_joins_the_turn_whoever_has_made_the_reference(sim, maker):
    a = await host(sim)
    b = await sim.start("b", seeds=[a.address])
    c = await host(sim, "c", seeds=[a.address], entities=[Till])
    await sim.converged()
    async with client_of(sim, b) as client:
        sender = {"member": b, "host": c}.get(maker, client)
        bob = sender.entity(Till, "bob")
        if maker == "travelled":
            bob = await bob.call(Till.me)
        assert await paid(a, lambda: bob.post(Till.add, 5)) == [0, 5]


@Promise("answer-means-committed")
@once
async def test_a_client_without_a_view_finds_its_cluster_first(sim):
    a = await host(sim)

    async def deed():
        sim.partition(["a"], ["app"])
        async with client_of(sim, a) as client:
            posting = client.entity(Till, "bob").post(Till.add, 5)
            sim.heal()
            await posting

    assert await paid(a, deed) == [0, 5]


@pytest.mark.parametrize("store", [STORE, "other.db"])
@once
async def test_a_post_to_another_cluster_is_a_call(sim, store):
    a = await host(sim, entities=[Payer])
    far = await host(sim, "far", entities=[Till], store=store)
    async with client_of(sim, far) as client:
        bob = client.entity(Till, "bob")
        assert await paid(a, lambda: bob.post(Till.add, 5), far) == [5, 10]


@once
async def test_a_post_to_a_kind_with_another_store_is_a_call(sim):
    a = await host(sim, entities=[Payer])
    await host(sim, "b", seeds=[a.address], entities=[Till], store="other.db")
    await sim.converged()
    async with client_of(sim, a) as client:
        bob = client.entity(Till, "bob")
        assert await paid(a, lambda: bob.post(Till.add, 5)) == [5, 10]


@Promise("post-once")
@once
async def test_a_post_with_a_key_raises_and_is_not_sent(sim):
    async def deed():
        with pytest.raises(ConfigError, match="leave out idempotent"):
            await bob.post(Till.add, 5)

    a = await host(sim)
    async with client_of(sim, a) as client:
        bob = client.entity(Till, "bob").idempotent("one")
        assert await paid(a, deed) == [0, 0]


@once
async def test_a_task_that_outlives_its_turn_posts_by_a_call(sim):
    a, ended = await host(sim), trio.Event()
    async with client_of(sim, a) as client, trio.open_nursery() as nursery:

        async def later():
            await ended.wait()
            await client.entity(Till, "bob").post(Till.add, 5)

        async def deed():
            nursery.start_soon(later)

        assert await paid(a, deed) == [0, 0]
        ended.set()
    await trio.sleep(3)
    assert await a.entity(Till, "bob").call(Till.add, 0) == 10


@once
async def test_a_post_has_the_metadata_and_the_references_of_its_client(sim):
    seen = []

    class Tenant(Middleware):
        def outgoing(self, message):
            message.metadata["tenant"] = "north"

    class Guard(Middleware):
        def incoming(self, message):
            if message.event == "meet":
                seen.append((message.metadata["tenant"], message.args[0].node))

    a = await host(sim, middleware=[Guard()])
    async with client_of(sim, a, middleware=[Tenant()]) as client:
        cid, named = client.entity(Payer, "cid"), client.ref(GenServer, "named")
        Payer.deed = lambda: cid.post(Payer.meet, named)
        await a.entity(Payer, "ann").call(Payer.pay, undoes=False)
        await trio.sleep(3)
    assert seen == [("north", "a")]


@Promise("answer-means-committed")
@once
async def test_a_post_joins_the_turn_while_the_client_sees_only_other_hosts(sim):
    a = await host(sim, entities=[Payer])
    b = await host(sim, "b", seeds=[a.address], entities=[Till])
    await sim.converged()
    async with client_of(sim, b) as client:
        bob = client.entity(Till, "bob")
        await bob.call(Till.add, 0)
        sim.partition(["a"], ["b", "app"])
        await eventually(lambda: (hosts_of(a), hosts_of(client)) == (["a"], ["b"]), 40)
        await paid(a, lambda: bob.post(Till.add, 5), b)
        posts = "select 1 from ck_post"  # the notice is lost, so a look must find it
        await eventually(lambda: not sim.store(STORE).execute(posts))
        assert await bob.call(Till.add, 0) == 5
