"""`show` from the command line, on real nodes."""

import re
from functools import partial

import pytest
import trio

from clusterkit import GenServer, Middleware, Rejected, call, cast, task
from clusterkit.cli.prompt.completion import NameSnapshot, offers
from clusterkit.inspection import operations
from tests.hostile_text import HOSTILE, assert_is_only_text
from tests.waiting import TIMEOUT, until


class Shop(GenServer):
    def __init__(self):
        self.stock = {f"item {number}": number for number in range(3)}
        self.numbers = list(range(1000))
        self.odd = {HOSTILE: HOSTILE}

    async def init(self):
        self.send_after(3600, HOSTILE)
        await self.restock["tea"].start()

    def handle_info(self, message): ...

    @task
    async def restock(self, run):
        await trio.sleep_forever()

    @cast(concurrent=True)
    async def wait(self):
        await trio.sleep_forever()

    @call
    def ping(self):
        pass


class Guard(Middleware):
    def incoming(self, message):
        if message.actor == "payments" and message.role != "member":
            raise Rejected(f"{message.peer} may not use payments")


@pytest.fixture
async def show(start_node, foo, at_foo):
    actors = {"shop": Shop, "payments": Shop}
    options = {"actors": actors, "seeds": [foo.address], "middleware": [Guard()]}
    async with start_node("bar", **options) as bar:
        await until(lambda: foo.ring.is_defined("bar"))
        await bar.cast("shop", "wait")
        await bar.cast("shop", "wait")
        await bar.call("shop", "ping")
        yield partial(at_foo, "--timeout", TIMEOUT, "show")


async def test_an_actor_of_another_node_as_text_and_as_json(show, monkeypatch):
    text = (await show("shop@bar", terminal=True)).out
    text = re.sub(r"\x1b\[[01]m", "", text)
    assert_is_only_text(text)
    assert text.startswith("shop on bar: Shop, running\n\nstate\n")
    assert '  stock: {"item 0": 0, "item 1": 1, "item 2": 2}\n' in text
    assert '"… 900 more"\n  ]' in text
    assert "handling\n  wait (concurrent), 2 times\n" in text
    assert "in restock\n      await trio.sleep_forever()" in text
    assert (await show("shop@bar")).data["state"]["odd"] == {HOSTILE: HOSTILE}

    assert "may not use payments" in (await show("payments@bar")).err
    assert "no actor 'shop' runs on foo" in (await show("shop")).err
    monkeypatch.delitem(operations.OPERATIONS, "show")
    assert "bar runs an earlier release" in (await show("shop@bar")).err


def test_the_prompt_completes_actors_and_kinds():
    known = NameSnapshot(nodes={}, actors={"shop": {}}, kinds={"shelf": {}})
    assert [offer.word for offer in offers("show sh", known)] == ["shop", "shelf/"]
