"""A flood of casts at one actor of a stopping node costs no other actor its work."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Config, GenServer, call, cast, later

from .scenes import once, sink, two_nodes, until

WINDOW = 16


class Rates(GenServer):
    @cast
    async def ask(self):
        await self.node.cast("desk@a", "answer")


class Desk(GenServer):
    @call
    async def quote(self):
        self.waiting = self.caller
        await self.node.cast("rates@b", "ask")
        return later()

    @cast
    def answer(self):
        self.waiting.reply(7)


def orders(quotes):
    class Orders(GenServer):
        @cast
        async def place(self):
            await trio.sleep(1)
            quotes.append(await self.node.call("desk@a", "quote"))

    return Orders


@pytest.mark.parametrize("disk", [True, False])
@pytest.mark.parametrize("is_busy", [True, False])
@pytest.mark.parametrize("count", [WINDOW - 1, WINDOW + 1])
@once
async def test_an_awaited_cast_enters_beside_a_flood(sim, count, is_busy, disk):
    actors = {"log": sink(lines := [], 3 * is_busy), "rates": Rates}
    actors["orders"] = orders(quotes := [])
    config = Config(window_records=WINDOW)
    a, _ = await two_nodes(sim, {"desk": Desk}, actors, config=config, disk=disk)
    await a.cast("log@b", "put", -1)
    await a.cast("orders@b", "place")
    await trio.sleep(0.1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sim.stop, "b")
        await trio.sleep(0.2)
        for n in range(count):
            a.cast_nowait("log@b", "put", n)
    assert quotes == [7]
    await sim.restart("b")
    await until(lambda: len(lines) > count)
    assert lines == list(range(-1, count))


@once
async def test_returned_casts_do_not_count_against_their_sender(sim):
    actors = {f"log{n}": sink([]) for n in range(3)}
    actors |= {"other": sink([]), "slow": sink([], 3)}
    config = Config(window_records=WINDOW)
    a, _ = await two_nodes(sim, {}, actors, config=config, disk=True)
    await a.cast("slow@b", "put", 0)
    await trio.sleep(0.1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sim.stop, "b")
        await trio.sleep(0.2)
        for n in range(3 * WINDOW):
            await a.cast(f"log{n // WINDOW}@b", "put", n)
        await a.cast("other@b", "put", 0)
        await trio.sleep(0.5)
        [link] = a.kernel.links()
        assert link.outbox == 3 * WINDOW
