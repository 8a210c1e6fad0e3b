"""Posts from outside that are stored while a turn is open."""

from __future__ import annotations

import trio

from clusterkit.durable.answers import idempotency_keys
from tests.durable.desks import Seen, desk_with, once
from tests.durable.tills import STORE
from tests.promises import Promise


@once
async def test_the_look_ups_of_keyed_posts_do_not_starve_a_call(sim, monkeypatch):
    monkeypatch.setattr(idempotency_keys, "MAX_KNOWN", 1)  # each key needs a read
    cls = desk_with(Seen())
    desk = await sim.entity(cls, store=STORE)
    await desk.idempotent("first").call(cls.note, "first")
    sim.store(STORE).latency(0.05)

    async def post_on():
        for n in range(200):
            nursery.start_soon(desk.idempotent(str(n)).post, cls.note, str(n))
            await trio.sleep(0.02)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(desk.call, cls.work, 0.33)
        nursery.start_soon(post_on)
        await trio.sleep(0.11)
        await desk.within(2).call(cls.work, 0)
    await trio.sleep(5)
    assert await desk.call(cls.notes) == ["first", *map(str, range(200))]


@Promise("posts-in-order")
@once
async def test_posts_keep_their_order_behind_the_look_up_of_a_call(sim, monkeypatch):
    monkeypatch.setattr(idempotency_keys, "MAX_KNOWN", 1)
    cls = desk_with(Seen())
    desk = await sim.entity(cls, store=STORE)
    await desk.idempotent("first").call(cls.note, "first")
    sim.store(STORE).latency(0.1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(desk.idempotent("second").call, cls.note, "second")
        for text in "abc":
            await trio.sleep(0.02)
            nursery.start_soon(desk.post, cls.note, text)
    await trio.sleep(5)
    assert await desk.call(cls.notes) == ["first", "second", *"abc"]
