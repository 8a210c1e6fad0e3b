"""A `timedelta` means its seconds, wherever seconds are taken."""

from contextlib import contextmanager
from dataclasses import fields, replace
from datetime import timedelta

import pytest
import trio

from clusterkit import Config, Entity, GenServer, aio, blocking, call, cast, stream
from clusterkit.config import NOT_TIMES
from clusterkit.discovery import Beacons, Dns, MasterList, SeedFile
from clusterkit.errors import (
    CallTimeout,
    ConfigError,
    NodeDown,
    NoSuchActor,
    StreamTimeout,
)
from clusterkit.testing import simulate
from tests.fronts.aio.running import HERE, on_asyncio
from tests.sim.rings import form, until

TWO = timedelta(seconds=2)
SHORT = timedelta(milliseconds=10)


class Silent(GenServer):
    restart = "transient"
    intensity = (1, timedelta(minutes=1))

    @call(concurrent=True, cancellable=True)
    async def wait(self):
        await trio.sleep_forever()

    @stream
    async def flow(self, _):
        await trio.sleep_forever()

    @cast
    def crash(self):
        raise ValueError


@contextmanager
def takes(seconds):
    began = trio.current_time()
    yield
    assert trio.current_time() - began == pytest.approx(seconds, abs=0.1)


async def drained(stream):
    async with stream:
        await stream.result()


async def first_error(answers):
    raise (await answers)[0].error


TIMEOUTS = {
    "call": lambda node, t: node.call("s", "wait", timeout=t),
    "within": lambda node, t: node.ref(Silent, "s").within(t).call(Silent.wait),
    "stream": lambda node, t: drained(node.stream("s", "flow", timeout=t)),
    "multi_call": lambda n, t: first_error(n.multi_call(None, "s", "wait", timeout=t)),
}


@pytest.mark.parametrize("verb", TIMEOUTS)
def test_a_timeout(verb):
    async def main(sim):
        node = await sim.start("a", actors={"s": Silent})
        with takes(2), pytest.raises((CallTimeout, StreamTimeout), match="2 s"):
            await TIMEOUTS[verb](node, TWO)
        with pytest.raises(ConfigError):
            await TIMEOUTS[verb](node, -TWO)

    simulate(main, seed=1, limit=timedelta(minutes=1))


@on_asyncio
async def test_a_timeout_in_other_threads():
    async with aio.create_cluster("a", **HERE, actors={"s": Silent}) as node:
        for verb in TIMEOUTS.values():
            with pytest.raises((CallTimeout, StreamTimeout), match=r"0\.01 s"):
                await verb(node, SHORT)
    with blocking.create_cluster("a", **HERE, actors={"s": Silent}) as node:
        for name in ("call", "within"):
            with pytest.raises(CallTimeout, match=r"0\.01 s"):
                TIMEOUTS[name](node, SHORT)


def test_the_window_of_restarts():
    async def main(sim):
        node = await sim.start("a")
        actor = await node.start("s", Silent)
        for pause in (61, 59):
            await actor.cast(Silent.crash)
            await trio.sleep(pause)
        assert "s" in [actor.name for actor in node.statistics().actors]
        await actor.cast(Silent.crash)
        await trio.sleep(1)
        with pytest.raises(NoSuchActor):
            await actor.call(Silent.wait)

    simulate(main, seed=1)


def test_keys_candidates_and_the_network():
    async def main(sim):
        a, _ = await form(sim, "ab")
        a.state.set("key", 1, ttl=TWO)
        await trio.sleep(1.9)
        assert a.state.get("key") == 1
        await until(lambda: a.state.get("key") is None, 2)
        a.masters.stand(patience=TWO)
        await until(lambda: a.masters.is_master, 10)
        sim.delay("a", "b", TWO / 10, spread=timedelta(0))
        with takes(0.4):
            await a.ping("b", timeout=TWO)

    simulate(main, seed=1)


def test_the_intervals_of_sources():
    assert (Beacons(interval=TWO).interval, Beacons(window=TWO).window) == (2, 2)
    for source, where in ((Dns, "x"), (SeedFile, "x"), (MasterList, "https://x")):
        assert source(where, interval=TWO)._interval == 2
        with pytest.raises(ConfigError, match="interval"):
            source(where, interval=timedelta(0))


def test_the_times_of_a_config():
    config = Config(give_up_after=60, remove_after=60, stuck_after=60)
    times = {
        field.name: timedelta(seconds=getattr(config, field.name))
        for field in fields(Config)
        if field.type == "float" and field.name not in NOT_TIMES
    }
    assert replace(config, **times) == config
    for name, value in (("call_timeout", timedelta(0)), ("phi_threshold", TWO)):
        with pytest.raises(ConfigError, match=name):
            Config(**{name: value})


def test_the_idle_time_of_an_entity():
    class Visits(Entity):
        idle = TWO
        n = 0

        @call
        def visit(self):
            self.n += 1
            return self.n

    async def main(sim):
        node = await sim.start("a", entities={"visits": Visits})
        for pause, n in ((1, 1), (4, 2), (0, 1)):
            assert await node.call("visits/k", "visit") == n
            await trio.sleep(pause)

    simulate(main, seed=1)
    with pytest.raises(ConfigError, match="idle"):
        type("Never", (Entity,), {"idle": timedelta(0)})


def test_meetings_shutdowns_and_the_simulated_clocks():
    async def main(sim):
        node = await sim.start("a", actors={"s": Silent}, store="db")
        await sim.converged(TWO)
        with takes(2), pytest.raises(NodeDown):
            await node.meet("b@b:1", timeout=TWO)
        sim.set_clock("a", -TWO)
        assert sim.platform("a").wall_clock() == pytest.approx(sim.wall() - 2, abs=0.01)
        sim.store("db").set_clock(TWO)
        sim.store("db").latency(TWO / 2, spread=timedelta(0))
        with takes(1):
            await node.store.table("t").get("k")
        await node.shutdown(timeout=TWO)
        assert node.phase == "ended"

    simulate(main, seed=1)
