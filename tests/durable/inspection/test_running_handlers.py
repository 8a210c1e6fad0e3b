"""Reports count the handlers that still run, and name the busiest entities."""

import asyncio  # noqa: TID251 - actors of both kinds
from types import SimpleNamespace

import pytest
import trio

from clusterkit import DurableEntity, Entity, GenServer, aio, cast
from clusterkit.cli.live.page import actors_page
from clusterkit.cli.output.render import _actors
from clusterkit.cli.output.tables import Style
from clusterkit.node.commands.rows import actor_rows
from clusterkit.node.overview.overview import overview_of
from clusterkit.testing.sim import simulate
from tests.fronts.web.dashboard.pages import top
from tests.sim.rings import form


def sleeper(base, loop=trio):
    class Sleeper(base):
        @cast
        async def work(self, seconds):
            await loop.sleep(seconds)

        @cast(concurrent=2)
        async def side(self, seconds):
            await loop.sleep(seconds)

        @cast
        def note(self):
            pass

    return Sleeper


async def report(node):
    overview = overview_of(node)
    return (await overview.snapshot(overview.latest)).members[-1].report


async def row(node, name="w"):
    return next(each for each in (await report(node)).actors if each.name == name)


@pytest.mark.parametrize("event", ["work", "side"])
@pytest.mark.parametrize("seconds", [0.07, 0.7, 8, 600])
@pytest.mark.parametrize(
    "worker",
    [sleeper(GenServer), sleeper(aio.GenServer, asyncio)],
    ids=["trio", "asyncio"],
)
def test_a_busy_actor_is_busy_in_every_report(worker, seconds, event):
    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", worker)
        began = sim.now
        await b.cast("w", "note")
        at_once = 2 if event == "side" else 1
        for _ in range(at_once * int(30 / seconds + 1)):
            await b.cast("w", event, seconds)
        await trio.sleep(10.31)
        if seconds < 1:  # the timing begins with the first report
            await report(a), await report(a)
        for _ in range(12):
            seen = await row(a)
            assert seen.busy == pytest.approx(at_once, abs=0.02)
            age = (sim.now - began) % seconds
            assert seconds < 1 or seen.handler_age == pytest.approx(age, abs=0.1)
        await sim.crash("b")

    simulate(main)


def test_the_share_is_that_of_the_period():
    async def main(sim):
        [a] = await form(sim, "a", actors={"w": sleeper(GenServer)})
        await report(a)
        await trio.sleep(0.5)
        await a.cast("w", "work", 1.75)
        seen = [await row(a) for _ in range(4)]
        assert [each.busy for each in seen] == pytest.approx([0.5, 1, 0.25, 0])
        assert [each.handler_age for each in seen] == pytest.approx(
            [0.5, 1.5, None, None]
        )

    simulate(main)


def test_a_hung_actor_among_many_is_in_top_and_actors():
    async def main(sim):
        [a] = await form(sim, "a")
        for number in range(200):
            await a.start(f"w{number}", sleeper(GenServer))
        await a.cast("w150", "work", 600)
        await trio.sleep(30)
        rows = actor_rows(a._runtime.registry, "")
        ages = {r["name"]: r["handler_age"] for r in rows if r["handler_age"]}
        assert ages == {"w150": pytest.approx(30)}
        text = _actors(SimpleNamespace(data=rows, style=Style()))
        assert "w150 Sleeper running 0 0 0 0 30 s" in " ".join(text.split())
        assert "30 s" in [r.cells["RUNNING"] for r in actors_page("a", rows, {}).actors]
        assert "w150 a Sleeper running 0 0 - 100% 31 s" in await top(a)
        await sim.crash("a")

    simulate(main)


@pytest.mark.usefixtures("own_names")
@pytest.mark.parametrize("base", [Entity, DurableEntity[int]], ids=["plain", "durable"])
def test_the_busiest_entities_are_named(base):
    class Cart(base):
        @cast
        async def work(self):
            await trio.sleep(600)

    async def main(sim):
        a = await sim.start("a", entities={"cart": Cart, "rare": Cart}, store="db")
        await a.cast("rare/one", "work")
        for key in range(30):
            for _ in range(key + 1):
                await a.cast(f"cart/{key}", "work")
        await trio.sleep(20)
        busiest = (await report(a)).busiest_entities
        assert sorted((each.name, each.mailbox) for each in busiest) == [
            *((f"cart/{key}", key) for key in range(20, 30)),
            ("rare/one", 0),
        ]
        assert busiest[0].handler_age == pytest.approx(20, abs=2)
        assert (await row(a, "cart/*")).busy == pytest.approx(30)
        await sim.crash("a")

    simulate(main)
