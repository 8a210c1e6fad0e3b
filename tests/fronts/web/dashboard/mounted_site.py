"""A site on FastAPI that has a failing saga, and mounts the dashboard twice."""

import os

from fastapi import FastAPI, Request

import clusterkit.web
from clusterkit import aio, saga
from clusterkit.aio import web
from clusterkit.errors import RetryAfter


class Order(aio.DurableEntity[str], kind="orders"):
    @saga(public=True)
    async def buy(self, run, item: str) -> None:
        await run.update("note", self.note, item)
        await run.step("charge", self.charge)

    def note(self, item: str) -> None:
        self.state = item

    async def charge(self) -> None:
        raise RetryAfter(3600)


app = FastAPI(
    lifespan=web.lifespan("site", port=0, entities=[Order], store=os.environ["STORE"])
)
secret = os.environ["SECRET"]
app.mount("/cluster", clusterkit.web.app(operator_secret=secret))
app.mount("/public", clusterkit.web.app(operator_secret=secret, public=True))


@app.post("/orders/{key}/{item}")
async def order(request: Request, key: str, item: str) -> None:
    await request.state.node.entity(Order, key).post(Order.buy, item)
