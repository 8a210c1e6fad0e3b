"""An old release on the newer rows of real stores, called through FastAPI."""

import httpx
from fastapi import FastAPI

from clusterkit import Config, aio
from clusterkit.aio import web
from tests.durable.two_versions import SAID, New, Old
from tests.fronts.aio.running import HERE, on_asyncio

PATIENT = Config(durable_timeout=600)  # a call that waited would end the test


async def roll_back(url, caplog):
    async with aio.create_cluster("new", **HERE, entities=[New], store=url) as node:
        await node.call("till/ключ", "add", 1)
    app = FastAPI(exception_handlers=web.ERRORS)

    @app.post("/{key}")
    async def add(key: str) -> int:
        return await node.entity(Old, key).call(Old.add, 1)

    @app.get("/{key}")
    async def watch(key: str) -> web.EventStream:
        return web.EventStream(node.entity(Old, key), Old.money)

    options = {"entities": [Old], "store": url, "config": PATIENT}
    transport = httpx.ASGITransport(app)
    async with (
        aio.create_cluster("old", **HERE, **options) as node,
        httpx.AsyncClient(transport=transport, base_url="http://localhost") as http,
    ):
        assert SAID in caplog.text
        for answer in (await http.post("/ключ"), await http.get("/ключ")):
            assert (answer.status_code, answer.json()["code"]) == (503, "newer_state")
        assert (await http.post("/other")).json() == 1


@on_asyncio
async def test_requests_are_refused_at_once(store_url, caplog):
    await roll_back(store_url, caplog)


@on_asyncio
async def test_a_user_who_may_create_nothing_keeps_the_pointers(postgres, caplog):
    name = postgres.fresh_name()
    owner = f"{postgres.url()}&schema={name}"
    async with aio.create_cluster("admin", **HERE, entities=[Old], store=owner):
        postgres.execute(
            f"create role {name} login; grant usage on schema {name} to {name}; "
            f"grant select, insert, update, delete on all tables in schema {name} to {name}"
        )
    await roll_back(f"{postgres.url(user=name)}&schema={name}", caplog)
    pointers = f"select key, value from {name}.ck_state where kind = '_version:till'"
    assert postgres.execute(pointers) == [("2", "ключ".encode())]
    caplog.clear()
    async with aio.create_cluster("again", **HERE, entities=[Old], store=owner):
        assert SAID in caplog.text
