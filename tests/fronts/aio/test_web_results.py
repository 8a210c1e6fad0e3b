"""A browser asks for the result of a public task."""

import asyncio

from fastapi import FastAPI

from clusterkit import Middleware, Rejected, aio, task
from clusterkit.aio import web

from .asgi import serving
from .running import HERE, on_asyncio


class Division(aio.DurableEntity[None], kind="division"):
    @task(durable=True, public=True, attempts=1)
    async def divide(self, run, by: int) -> int:
        if by > 12:
            await asyncio.Event().wait()
        return 12 // by


class Guard(Middleware):
    def incoming(self, message):
        if message.kind == "cast" and message.args[0] < 0:
            raise Rejected("no")


@on_asyncio
async def test_each_end_has_its_status_and_a_refusal_changes_no_result(tmp_path):
    """github.com/Bogdanp/dramatiq/issues/440"""
    app = FastAPI(exception_handlers=web.ERRORS)

    @app.get("/")
    async def result(by: int | None = None, wait: int = 30) -> int:
        key = "" if by is None else await division.post(Division.divide, by)
        return await division.within(wait).result(Division.divide, key=key)

    options = {**HERE, "store": str(tmp_path / "db"), "middleware": [Guard()]}
    async with (
        aio.create_cluster("a", entities=[Division], **options) as node,
        serving(app) as site,
    ):
        division, get = node.entity(Division, 1), site.http.get
        assert await result(by=4) == 3
        assert (await get("/?by=-1")).status_code == 409
        assert (await get("/")).json() == 3
        failed = await get("/?by=0")
        assert (failed.status_code, failed.json()["code"]) == (424, "step_failed")
        assert "zero" not in failed.text.lower()
        pending = await get("/?by=13&wait=0")
        assert (pending.status_code, pending.headers["retry-after"]) == (202, "1")
