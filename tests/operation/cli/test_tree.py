"""`cluster-cli tree`: who supervises whom, and why the last ones crashed."""

from __future__ import annotations

import re

import trio

from clusterkit import Entity, GenServer, Supervisor, call, cast, task
from tests.waiting import until


class Child(GenServer):
    @call
    async def add(self, n):
        return n + 1

    @cast
    async def crash(self):
        raise OSError("refused")


class Fetcher(Entity):
    @call
    async def fetch_all(self, urls):
        for url in urls:
            await self.fetch[url].start()

    @task
    async def fetch(self, run):
        await trio.sleep_forever()


class Named(GenServer):
    async def init(self):
        await self.poll.start()

    @task
    async def poll(self, run):
        await trio.sleep_forever()


class Shop(Supervisor):
    async def init(self):
        await self.start_child("store", Child)
        await self.start_child("orders", Child)


async def test_the_tree_has_each_supervisor_before_its_children(at_foo, foo):
    await foo.start("alone", Child)
    await foo.start("shop", Shop)
    await foo.cast("store", "crash")

    def store():
        return next(a for a in foo.statistics().actors if a.name == "store")

    await until(lambda: store().restarts == 1)
    rows = {row["name"]: row for row in (await at_foo("tree")).data}
    assert list(rows) == ["command", "alone", "shop", "store", "orders"]
    assert rows["store"]["supervisor"] == "shop"
    assert rows["store"]["error"] == "OSError: refused"


async def test_a_crash_from_a_wrong_argument_is_shown(at_foo, foo):
    await foo.start("shop", Shop)
    await at_foo("call", "store", "add", "x")
    rows = {row["name"]: row for row in (await at_foo("tree")).data}
    assert rows["store"]["error"].startswith("TypeError: ")


async def test_the_oldest_tasks_of_another_node_stand_below_their_actors(
    at_foo, foo, start_node, monkeypatch
):
    monkeypatch.setattr("clusterkit.node.commands.rows.MAX_TASKS", 2)
    options = {"actors": {"poller": Named}, "entities": {"site": Fetcher}}
    async with start_node("bar", **options) as bar:
        await foo.meet(bar.address)
        await bar.call("site/a", "fetch_all", ["/\x1b[2J", "/new"])
        await bar.call("site/b", "fetch_all", ["/newer"])
        rows = {row["name"]: row for row in (await at_foo("tree", "bar")).data}
        shown = (await at_foo("tree", "bar", terminal=True)).out
    [task] = rows["site/a"]["tasks"]
    assert task | {"age": 0} == {
        "name": "fetch",
        "key": "/\x1b[2J",
        "attempt": 1,
        "age": 0,
    }
    assert rows["site/*"]["more_tasks"] == 2
    assert re.search(
        r"\npoller +Named .*\n  poll +task +runs \d.*\nsite/a +Fetcher", shown
    )
    assert re.search(
        r"\n  fetch\[/\\x1b\[2J\] +task .*\nsite/\* .*\n  2 more +task", shown
    )


async def test_an_unknown_node_is_reported_as_for_actors(at_foo):
    tree, actors = await at_foo("tree", "nobody"), await at_foo("actors", "nobody")
    assert (tree.status, tree.err) == (actors.status, actors.err)
