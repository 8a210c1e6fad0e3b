"""The monitors of a new host without seeds wait for the hosts in its store."""

import pytest
import trio

from clusterkit import Config, GenServer, call, create_cluster
from clusterkit.testing import simulate
from tests.durable.roster.apps import Exports
from tests.promises import Promise
from tests.sim.rings import members
from tests.waiting import until


class Primary(GenServer):
    @call
    def end(self):
        self.exit()


class Standby(GenServer):
    def init(self):
        self.downs, self.is_down = [], trio.Event()
        self.monitor("primary@a")

    def handle_info(self, down):
        self.downs.append(down.reason)
        self.is_down.set()

    @call(concurrent=True)
    async def reasons(self):
        await self.is_down.wait()
        return self.downs


@Promise("monitor-fires-once")
async def test_a_new_host_reports_only_the_real_end(store_url):
    config = Config(store_timeout=30, down_after=20, dead_after=30)
    options = {"entities": [Exports().cls], "store": store_url, "config": config}
    options |= {"port": 0, "cookie": "test"}
    async with (
        create_cluster("a", actors={"primary": Primary}, **options) as a,
        create_cluster("b", actors={"standby": Standby}, **options) as b,
    ):
        await until(lambda: members(a) == members(b) == "ab", 30)
        await b.call("primary@a", "end")
        assert await b.call("standby", "reasons") == ["normal"]


@Promise("monitor-fires-once")
@pytest.mark.parametrize("slow", ["a", "b"])
def test_hosts_that_start_together_report_only_the_real_end(sim_seed, slow):
    class Slow(GenServer):
        async def init(self):
            await trio.sleep(2 if self.node.name == slow else 1)

    async def main(sim):
        async def start(name, **actors):
            actors["slow"] = Slow
            await sim.start(name, actors=actors, entities=[app.cls], store="db")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: start("a", primary=Primary))
            nursery.start_soon(lambda: start("b", standby=Standby))
        b = sim.nodes["b"]
        await until(lambda: members(b) == "ab")
        await b.call("primary@a", "end")
        assert await b.call("standby", "reasons") == ["normal"]

    app = Exports()
    simulate(main, seed=sim_seed)


def test_the_only_host_gets_each_down_without_delay():
    class Web(GenServer):
        async def init(self):
            await self.node.call("awaited", "reasons")

    async def main(sim):
        actors = {"awaited": Standby, "web": Web, "last": Standby}
        with trio.fail_after(1):
            b = await sim.start("b", actors=actors, entities=[app.cls], store="db")
            await b.start("later", Standby)
            for name in "awaited", "last", "later":
                assert await b.call(name, "reasons") == ["noconnection"]

    app = Exports()
    simulate(main)
