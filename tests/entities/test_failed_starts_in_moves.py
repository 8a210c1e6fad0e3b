"""A start that fails on a host which stops, or has lost the key, costs no message."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from clusterkit import DurableEntity, Entity, call, cast, task
from clusterkit.errors import RemoteFault
from clusterkit.testing import simulated
from tests.promises import Promise

from .carts import hosts, key_at

once = simulated(seeds=[0])


class Loading:
    """Its `init` takes a second, and then does what a stopping host refuses."""

    def __init__(self, handled, broken=()):
        self.handled, self.broken = handled, broken

    async def init(self):
        await trio.sleep(1)
        self.node.once(f"refresh-{self.key}", self.refresh, every="@hourly")
        if self.node.name in self.broken:
            raise ValueError("broken")

    async def refresh(self, run): ...

    @cast
    def put(self, item):
        self.handled.append(item)

    @call
    def get(self):
        return self.node.name, self.handled


class Plain(Loading, Entity):
    pass


class Durable(Loading, DurableEntity[None]):
    pass


both = pytest.mark.parametrize("cls", [Plain, Durable])


async def ask_during(disturb, ref, cls):
    """Send three items and a call, and disturb the host while `init` runs."""

    async def later():
        await trio.sleep(0.5)
        await disturb()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(later)
        for item in range(3):
            await (ref.post if cls is Durable else ref.cast)(cls.put, item)
        answer = await ref.call(cls.get)
    if cls is Durable:  # a call does not wait for stored posts
        await trio.sleep(1)
        return await ref.call(cls.get)
    return answer


@Promise("failed-start-passes-messages-on")
@both
@once
async def test_the_next_host_gets_the_messages_in_order(sim, cls):
    web, *_ = await hosts(sim, "ab", partial(cls, []), store="app.db")
    ref = web.ref(cls, "cart", key=key_at(web, "a"))
    assert await ask_during(partial(sim.stop, "a"), ref, cls) == ("b", [0, 1, 2])


@Promise("failed-start-passes-messages-on")
@both
@once
async def test_a_host_that_goes_offline_passes_them_on_too(sim, cls):
    async def go_offline():
        a.set_online(False)

    web, a, _ = await hosts(sim, "ab", partial(cls, [], "a"), store="app.db")
    ref = web.ref(cls, "cart", key=key_at(web, "a"))
    assert await ask_during(go_offline, ref, cls) == ("b", [0, 1, 2])


@Promise("failed-start-passes-messages-on")
@both
@pytest.mark.parametrize("names", ["a", "ab"])
@once
async def test_without_a_next_host_they_wait_for_the_restart(sim, cls, names):
    async def restart_all():
        with trio.fail_after(3):
            async with trio.open_nursery() as nursery:
                for name in names:
                    nursery.start_soon(sim.stop, name)
        await sim.restart("a")

    web, *_ = await hosts(sim, names, partial(cls, []), store="app.db", disk=True)
    ref = web.ref(cls, "cart", key=key_at(web, "a")).within(20)
    assert await ask_during(restart_all, ref, cls) == ("a", [0, 1, 2])


@Promise("failed-start-passes-messages-on")
@both
@once
async def test_an_init_that_always_fails_tells_the_caller_from_the_next_host(sim, cls):
    web, *_ = await hosts(sim, "ab", partial(cls, [], "ab"), store="app.db")
    ref = web.ref(cls, "cart", key=key_at(web, "a"))
    with pytest.RaisesGroup(pytest.RaisesExc(RemoteFault, match="broken")):
        await ask_during(partial(sim.stop, "a"), ref, cls)


@once
async def test_the_only_host_ends_although_its_own_casts_cannot_go_back(sim):
    _, a = await hosts(sim, "a", partial(Plain, []), store="app.db")
    await a.ref(Plain, "cart", key="k").cast(Plain.put, 1)
    await trio.sleep(0.5)
    with trio.fail_after(3):
        await sim.stop("a")


@Promise("failed-start-passes-messages-on")
@both
@once
async def test_a_task_learns_at_once_of_a_start_that_no_other_host_can_make(sim, cls):
    class Mailer(Entity):
        @call
        async def order(self):
            await self.send.start()

        @task(grace=10)
        async def send(self, run):
            await trio.sleep(1)
            with trio.fail_after(2), pytest.raises(RemoteFault):
                await self.node.ref(cls, "user", key="k").call(cls.get)
            sent.append(self.node.name)

    sent, kinds = [], {"cart": Mailer, "user": partial(cls, [], "a")}
    a = await sim.start("a", entities=kinds, store="app.db")
    b = await sim.start(
        "b", entities={"cart": Mailer}, seeds=[a.address], store="app.db"
    )
    await trio.sleep(3)
    await b.ref(Mailer, "cart", key=key_at(b, "a")).call(Mailer.order)
    await sim.stop("a")
    assert sent == ["a"]
