"""`erase` does for a program what `entity delete` does for an operator."""

import pytest
from trio.to_thread import run_sync

from clusterkit import DurableEntity, Middleware, Rejected, blocking, call
from clusterkit.errors import ConfigError, NodeDown
from clusterkit.inspection import deletion
from clusterkit.store.dialect import Dialect
from clusterkit.store.setup import schema
from clusterkit.testing import simulated
from tests.core.clients.counters import client_of
from tests.store.nodes import node_with

once = simulated(seeds=[0])


class Till(DurableEntity[int], kind="till"):
    @call
    def add(self, amount):
        self.state += amount
        return self.state

    @call
    async def forget(self, key):
        try:
            return await self.node.erase("till", key)
        except ConfigError as error:
            return str(error)


async def start(sim, **options):
    web = await sim.start("web")
    options |= {"entities": [Till], "store": "app.db"}
    await sim.start("a", seeds=[web.address], **options)
    await sim.converged()
    assert await web.entity(Till, "ann").call(Till.add, 5) == 5
    return web


@once
async def test_a_node_and_a_client_without_a_store_end_and_erase_an_entity(sim, caplog):
    web = await start(sim)
    async with client_of(sim, ["web"], "shop") as client:
        for caller in (web, client):
            assert [await caller.erase(Till, "ann") for _ in "12"] == [True, False]
            assert (await caller.keys(Till)).items == []
            assert await caller.entity(Till, "ann").call(Till.add, 1) == 1
    assert caplog.text.count("entity_deleted") == 2


@once
async def test_a_row_that_cannot_be_loaded_is_erased(sim):
    web = await start(sim)
    sim.store("app.db").execute("update ck_state set value = x'c1' where key = 'ann'")
    assert await web.erase("till", "ann")
    assert await web.entity(Till, "ann").call(Till.add, 1) == 1


@once
async def test_middleware_may_refuse_and_is_not_passed_while_no_host_runs(sim):
    class Guard(Middleware):
        def incoming(self, message):
            if (message.event, message.role) == ("inspect:delete", "client"):
                raise Rejected("clients may not erase")

    await start(sim, middleware=[Guard()])
    await sim.start("b", seeds=[sim.nodes["web"].address], store="app.db")
    async with client_of(sim, ["b"], "shop") as client:
        with pytest.raises(Rejected, match="clients may not erase"):
            await client.erase(Till, "ann")
        await sim.stop("a")
        with pytest.raises(NodeDown, match="till cannot be reached"):
            await client.erase(Till, "ann", timeout=2)
    assert sim.store("app.db").execute("select key from ck_entity") == [("ann",)]


@once
async def test_a_turn_erases_others_but_not_its_own_entity(sim):
    bob = (await start(sim)).entity(Till, "bob")
    assert await bob.call(Till.forget, "ann") is True
    assert "use self.delete()" in await bob.call(Till.forget, "bob")


@once
async def test_a_lost_answer_is_not_repeated(sim, monkeypatch):
    web, erased = await start(sim), []

    def lose_answer(request):
        erased.append(request.name)
        sim.network.partition(["web"], ["a"])

    monkeypatch.setattr(deletion, "renew_feeds", lose_answer)
    with pytest.raises((NodeDown, TimeoutError)):
        await web.erase(Till, "ann")
    assert erased == ["till/ann"]


@once
async def test_bad_arguments_are_refused_at_the_caller(sim):
    node = await sim.start("a")
    for kind, key in ((int, "ann"), (Till, 1.5), (Till, ""), ("a/b", "c")):
        with pytest.raises(ConfigError):
            await node.erase(kind, key)


def test_on_threads(tmp_path):
    options = {"entities": [Till], "store": str(tmp_path / "app.db")}
    with blocking.create_cluster("a", port=0, cookie="t", **options) as node:
        node.entity(Till, "ann").call(Till.add, 5)
        assert [node.erase(Till, "ann") for _ in "12"] == [True, False]


async def test_an_erasure_names_the_tables_that_it_may_not_write(postgres, caplog):
    name = postgres.fresh_name()
    postgres.execute(f"create user {name}")
    await run_sync(postgres.execute, f"create database {name} owner {name}")
    async with node_with(postgres.url(name, name)) as node:

        async def warnings():
            caplog.clear()
            await node.store.save("till", "ann", 0, 1)
            assert await node.store.delete("till", "ann")
            return [line for line in caplog.messages if "store_rows_kept" in line]

        assert await warnings() == []
        for addition in (schema.INTENTS, schema.OUTCOMES, schema.LIMITS):
            for statement in addition.statements():
                postgres.execute(Dialect("postgresql", "ck_").render(statement), name)
        postgres.execute(f"grant all on all tables in schema public to {name}", name)
        for table in ("ck_wait", "ck_intent", "ck_task_outcome"):
            postgres.execute(f"revoke delete on {table} from {name}", name)
            [warning] = await warnings()
            assert table in warning
            assert "till/ann" in warning
            postgres.execute(f"grant delete on {table} to {name}", name)
        assert await warnings() == []
