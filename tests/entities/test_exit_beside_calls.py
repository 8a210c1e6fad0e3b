"""After `exit`, an entity waits for its concurrent handlers, unless new calls cannot wait."""

from __future__ import annotations

from contextlib import nullcontext, suppress

import pytest
import trio

from clusterkit import call, cast
from clusterkit.errors import ActorDown
from clusterkit.testing import simulated

from .carts import Cart, cart, hosts, key_at

once = simulated(seeds=[0])


class Closing(Cart):
    @call(concurrent=True)
    async def export(self, seconds):
        await self.ref.call(Closing.finish)
        await trio.sleep(seconds)
        return "exported"

    @cast(concurrent=True)
    async def archive(self, seconds, fails=False):
        await self.ref.call(Closing.finish)
        await trio.sleep(seconds)
        if fails:
            raise ValueError("broken")
        self.ends.append("archived")

    @call
    def finish(self):
        self.items = []
        self.exit()


async def long_poll(ref):
    with suppress(ActorDown):
        await ref.within(7.5).call(Closing.export, 60)


@pytest.mark.parametrize("is_local", [True, False])
@pytest.mark.parametrize(
    ("seconds", "timeout", "is_cut"),
    [(4.9, 5, False), (7.4, 7.5, False), (2.4, 60, False), (2.6, 60, True)],
)
@once
async def test_an_exit_waits_for_the_same_calls_as_a_move(
    sim, seconds, timeout, is_cut, is_local
):
    web, a = await hosts(sim, "a", Closing)
    ref = cart(a if is_local else web).within(timeout)
    with pytest.raises(ActorDown) if is_cut else nullcontext():
        assert await ref.call(Closing.export, seconds) == "exported"


@pytest.mark.parametrize(
    ("seconds", "fails", "expected"),
    [
        (7.4, False, ["archived", ("k", "normal")]),
        (60, False, [("k", "normal")]),
        (4, True, [("k", "ValueError")]),
    ],
)
@once
async def test_an_exit_waits_for_a_concurrent_cast(sim, seconds, fails, expected):
    ends = []

    class Noting(Closing):
        def __init__(self):
            super().__init__(ends)

    web, _ = await hosts(sim, "a", Noting)
    await cart(web).cast(Closing.archive, seconds, fails)
    await trio.sleep(7.6)
    assert ends == expected


@pytest.mark.parametrize("is_local", [True, False])
@pytest.mark.parametrize(("after", "timeout"), [(0.1, 5), (2, 5), (3, 1), (3, 5)])
@once
async def test_a_new_call_does_not_time_out_behind_a_long_poll(
    sim, after, timeout, is_local
):
    web, a = await hosts(sim, "a", Closing)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(long_poll, cart(web))
        await trio.sleep(after)
        ref = cart(a if is_local else web).within(timeout)
        assert await ref.call(Cart.add, 1, 0.35 * timeout) == [1]


@once
async def test_a_patient_call_lets_the_running_one_finish(sim):
    web, _ = await hosts(sim, "a", Closing)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cart(web).call, Closing.export, 4)
        await trio.sleep(0.1)
        assert await cart(web).within(10).call(Cart.add, 1) == [1]


@once
async def test_a_late_cast_is_kept_for_the_next_instance(sim):
    web, _ = await hosts(sim, "a", Closing)  # no store keeps the old instance's value
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cart(web).call, Closing.export, 4.5)
        await trio.sleep(3)
        await cart(web).cast(Cart.put, 1)
        assert await cart(web).call(Cart.add, 2) == [1, 2]


@once
async def test_the_next_host_does_not_wait_long_for_an_entity_that_exits(sim):
    web, *_ = await hosts(sim, "ab", Closing)
    ref = cart(web, key_at(web, "a"))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(long_poll, ref)
        await trio.sleep(0.1)
        nursery.start_soon(sim.stop, "a")
        await trio.sleep(0.1)
        assert await ref.call(Cart.where) == "b"
