"""The grace on real processes of `cluster-cli run`, and beside an earlier release."""

import signal
from itertools import count

import trio

from clusterkit import Config, blocking
from tests.durable.hosts import Hosts, until_hosted_by
from tests.promises import Promise

from .writers import GRACE, Named

EARLIER = """
from clusterkit import Entity, call

class Page(Entity):
    lines = ()

    def dump(self):
        return list(self.lines)

    def load(self, value):
        self.lines = value

    @call
    async def add(self, line):
        self.lines = [*self.lines, f"{line} on {self.node.name}"]
        return self.lines
"""

LATER = """
import trio
from clusterkit import call, task
import earlier

class Page(earlier.Page):
    @call
    async def begin(self):
        self.may_end = trio.Event()
        await self.write.start()

    @call
    def end(self):
        self.may_end.set()

    @task(grace=600)
    async def write(self, run):
        await self.may_end.wait()

    @write.ended
    async def written(self, run):
        await self.add(run.outcome)
"""

KEYS = [f"k{n}" for n in range(50)]


def key_of(client, host):
    keys = (f"page/k{n}" for n in count())
    return next(k for k in keys if client.owner(k[5:], kind="page").id == host)


async def test_sigterm_waits_for_a_task_and_a_class_without_tasks_does_not(
    tmp_path, previous_release
):
    (tmp_path / "earlier.py").write_text(EARLIER)
    (tmp_path / "later.py").write_text(LATER)
    with Hosts(tmp_path, str(tmp_path / "app.db")) as hosts:
        await hosts.start("old", "page=earlier:Page", package=previous_release)
        await hosts.start("one", "page=later:Page")
        await hosts.start("two", "page=later:Page")
        async with hosts.client() as client:
            await until_hosted_by(client, "page", KEYS, ["old", "one", "two"])
            page = key_of(client, "old")
            await client.call(page, "add", "first", timeout=60)
            await hosts.end("old")
            await until_hosted_by(client, "page", KEYS, ["one", "two"])
            holder = client.owner(page[5:], kind="page").id
            [owner] = {"one", "two"} - {holder}

            await client.call(page, "begin", timeout=60)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(hosts.end, holder, signal.SIGTERM)
                await until_hosted_by(client, "page", KEYS, [owner])
                await client.call(page, "add", "held", timeout=60)
                await client.call(page, "end", timeout=60)

            await client.call(page, "begin", timeout=60)
            await hosts.start("old", "page=earlier:Page", package=previous_release)
            await until_hosted_by(client, "page", KEYS, ["old", owner])
            assert await client.call(page, "add", "last", timeout=60) == [
                *("first on old", f"held on {holder}", f"done on {holder}"),
                "last on old",
            ]


@Promise("task-gets-grace")
def test_a_thread_waits_for_its_node_as_long_as_tasks_may_take():
    config, actors = Config(drain_timeout=1), {"writer": lambda: Named([])}
    with blocking.create_cluster(
        "a", port=0, cookie="monster", config=config, actors=actors
    ) as node:
        before = node._bridge.thread.end_timeout
        node.call("writer", "begin", 0)
        node.call("writer", "where")
        assert node._bridge.thread.end_timeout == before + GRACE
