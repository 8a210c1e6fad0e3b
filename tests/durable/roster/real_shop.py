"""The application of `test_real_starts.py`. Its hosts note events in files of their folder."""

import os
from functools import partial
from itertools import count
from pathlib import Path

import trio

from clusterkit import Config, DurableEntity, GenServer, blocking, call, saga, task
from clusterkit.events import Promotion

STEP_TIME = 2.0
"""Seconds that a step takes, so that hosts start and stop while steps are running."""


def note(file, word):
    with Path(file).open("a") as notes:
        notes.write(f"{word}\n")


class Order(DurableEntity[str], kind="order"):
    @call
    async def place(self) -> None:
        self.state = "placed"
        await self.checkout.start()

    @call
    def status(self) -> str:
        return self.state

    @saga(grace=120)
    async def checkout(self, run) -> None:
        await run.step("charge", self.charge)

    async def charge(self) -> None:
        note("begun", self.key)
        await trio.sleep(STEP_TIME)
        note("ended", self.key)


class Clerk(GenServer):
    """Stands for master, and calls orders through its own host, as a web view would."""

    async def init(self) -> None:
        await self.stand.start()

    @task
    async def stand(self, run) -> None:
        async with self.node.events(Promotion) as promotions:
            self.node.masters.stand()
            async for _ in promotions:
                note("masters", self.node.name)

    @call(concurrent=True)
    async def ask(self, key: str, handler: str) -> str | None:
        return await self.node.call(f"order/{key}", handler)


class Customer(GenServer):
    """Reads the latest orders and places new ones, from the first moment of its host."""

    async def init(self) -> None:
        await self.shop.start()

    @task
    async def shop(self, run) -> None:
        ask = partial(self.node.call, timeout=60)
        for number in count():
            async with trio.open_nursery() as nursery:
                for key in Path("begun").read_text().split()[-8:]:
                    nursery.start_soon(ask, f"order/{key}", "status")
            if Path("closed").exists():
                return
            await ask(f"order/{self.node.name}-{number}", "place")
            note("sellers", self.node.name)
            await trio.sleep(STEP_TIME / 8)


def web():
    """Return a Flask application that hosts the orders in each worker."""
    from flask import Flask

    # On a busy machine no worker may look dead, and a first call must outlast the start.
    config = Config(dead_after=600, call_timeout=60)
    options = {"entities": [Order], "store": os.environ["STORE"], "config": config}
    node = blocking.process_node("web-{random}", port=0, **options)
    app = Flask(__name__)

    @app.post("/<key>/<handler>")
    def ask(key, handler):
        return {"answer": node.call(f"order/{key}", handler), "worker": node.name}

    return app
