"""Handlers and hooks end with their instance; its jobs run until they are replaced."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from clusterkit import GenServer, call, cast
from clusterkit.errors import ConfigError
from clusterkit.testing import simulate

REGISTER = {
    "channel": lambda node, hook: node.channels.join("x", hook),
    "partial": lambda node, hook: node.channels.join("x", partial(hook, 1)),
    "service": lambda node, hook: node.services.setup("db", hook),
    "ring": lambda node, hook: node.gossip.on_process(hook),
    "job": lambda node, hook: node.once("job", hook, every=2),
}


@pytest.mark.parametrize("kind", REGISTER)
@pytest.mark.parametrize("first", ["returns", "hangs", "fails"])
def test_only_the_current_instance_is_called(kind, first):
    instances, calls, running = [], set(), set()

    class Owner(GenServer):
        async def init(self):
            instances.append(self)
            REGISTER[kind](self.node, self.hook)

        @cast(concurrent=True)
        async def hook(self, *_):
            calls.add(number := instances.index(self))
            running.add(number)
            try:
                if number == 0 and first == "hangs":
                    await trio.sleep_forever()
                if number == 0 and first == "fails":
                    raise ValueError("closed")
            finally:
                running.remove(number)

        @cast
        async def crash(self):
            raise ValueError("no")

    async def main(sim):
        a = await sim.start("a", actors={"owner": Owner}, store="app.db")
        for number, name in enumerate("bc"):
            calls.clear()
            await a.channels.send("x", number)
            a.services.advertise("db", number)
            await sim.start(name, seeds=[a.address])
            await trio.sleep(5)
            assert calls == {number}
            await a.cast("owner", "crash")
            await trio.sleep(1)
            assert not running
            assert a.services.is_ready
        await a.stop("owner")
        assert a.channels.members("x") == ()

    simulate(main)


@pytest.mark.parametrize("every", [None, 2])
@pytest.mark.parametrize("end", ["stop", "crash"])
def test_a_job_outlives_the_instance_that_began_it(end, every):
    jobs, runs = [], []

    class Reports(GenServer):
        @call
        async def begin(self):
            jobs.append(self.node.once("report", self.write, every=every))
            with pytest.raises(ConfigError, match="already"):
                self.node.once("report", self.write, every=every)

        async def write(self, run):
            await trio.sleep(1)
            runs.append(run)

        @cast
        async def crash(self):
            raise ValueError("no")

    async def main(sim):
        a = await sim.start("a", actors={"reports": Reports}, store="app.db")
        await a.call("reports", "begin")
        await (a.stop("reports") if end == "stop" else a.cast("reports", "crash"))
        await jobs[0].wait()
        assert len(runs) == 1

    simulate(main)
