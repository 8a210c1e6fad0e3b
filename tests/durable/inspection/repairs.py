"""Entities for the tests of requests, and an operator who sends these."""

from __future__ import annotations

import asyncio  # noqa: TID251
import json
from dataclasses import dataclass, field
from itertools import count

import trio

from clusterkit import DurableEntity, Entity, aio, call, feed, task
from clusterkit.composition.commands.posts import PostsCommand
from clusterkit.inspection.requester import USER, Requester
from clusterkit.inspection.sender import ask
from tests.sim.rings import until

TOOL = Requester("client-0123abcd", "tool", {USER: "root@laptop"})


@dataclass
class Line:
    sku: str = ""


@dataclass
class Wallet:
    cents: int = 0
    lines: list[Line] = field(default_factory=list)


class Account(DurableEntity[Wallet], kind="payments", version=2):
    @staticmethod
    def migrate(old, version):
        return {"cents": old["euros"] * 100} if version == 1 else old

    @feed
    def balance(self) -> int:
        return self.state.cents

    @call
    def add(self, n: int) -> int:
        self.state.cents += n
        self.balance.publish(self.state.cents)
        return self.state.cents

    @call
    def get(self) -> int:
        return self.state.cents

    @call
    async def hang(self, how: str = "sleep") -> None:
        self.state.cents = -1
        if how == "nursery":
            async with trio.open_nursery() as nursery:
                nursery.start_soon(trio.sleep_forever)
        elif how == "twice":
            try:
                await trio.sleep_forever()
            finally:
                await trio.sleep_forever()
        elif how == "turn":
            self.state.cents = 5
            await self.stuck.start()
        else:
            await trio.sleep_forever()

    @call
    async def plan(self) -> None:
        await self.remind("daily", every="0 0 * * *")
        await self.work.start()

    @call
    def fail(self) -> None:
        raise ValueError("never")

    @call
    def is_working(self) -> bool:
        return bool(self.work.running)

    @task(durable=True, grace=60)
    async def work(self, run) -> None:
        await trio.sleep_forever()

    @task
    async def stuck(self, run) -> None:
        async with run.turn():
            self.state.cents = -1
            await trio.sleep_forever()

    async def handle_reminder(self, name) -> None: ...


class AioAccount(aio.DurableEntity[Wallet], kind="payments"):
    @call
    def add(self, n: int) -> int:
        self.state.cents += n
        return self.state.cents

    @call
    async def hang(self, how: str = "sleep") -> None:
        self.state.cents = -1
        try:
            await asyncio.Event().wait()
        finally:
            if how == "twice":
                await asyncio.Event().wait()


class Cart(Entity, kind="cart"):
    cents = 0

    def dump(self):
        return self.cents

    def load(self, value) -> None:
        self.cents = value

    @call
    def add(self, n: int) -> int:
        self.cents += n
        return self.cents


def row(cents, version=2, **more):
    state = {"cents": cents, "lines": [], **more}
    return json.dumps(
        {"version": version, "state": state}, separators=(",", ":")
    ).encode()


async def request(node, operation, name="payments/ann", *, by=TOOL, **arguments):
    return await ask(node._runtime, operation, name, arguments, requester=by)


async def hosts(sim, names="a", entities=(Account, Cart), **options):
    """Start the hosts, and `web` without a kind or middleware; return that first."""
    web = await sim.start("web", store="app.db")
    shared = {"store": "app.db", "seeds": [web.address], "entities": entities}
    nodes = [await sim.start(name, **shared, **options) for name in names]
    await sim.converged()
    await until(lambda: len(web._runtime.router.placement.hosts) == len(nodes))
    return web, *nodes


def key_at(node, host):
    keys = (f"k{n}" for n in count())
    return next(key for key in keys if node.owner(key, kind="payments").id == host)


async def posts(node, **values):
    return await PostsCommand(node, node._runtime, TOOL, values).run()
