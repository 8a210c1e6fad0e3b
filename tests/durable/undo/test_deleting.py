"""`self.delete()` leaves no saga half done."""

import pytest
import trio

from clusterkit import DurableEntity, Rejected, Undo, call, saga, task
from clusterkit.errors import RemoteFault
from tests.durable.diaries import once

REFUSAL = "the saga checkout has steps to undo or finish; cancel it"


def cart_with(seen, way="", has="checkout"):
    """Return a cart that holds a seat for a minute. `way` says where it deletes itself."""

    class Base(DurableEntity[str]):
        async def init(self):
            if way == "init" and self.state:
                self.delete()

        @call
        def status(self):
            return self.state

        @call
        async def close(self, cancels=False):
            if cancels:
                await self.checkout.cancel()
            self.delete()

    class WithTask(Base):
        @task(durable=True)
        async def other(self, run): ...

    class WithSaga(Base):
        @call
        async def book(self):
            self.state = "booked"
            await self.checkout.start()

        @call
        async def cancel(self):
            await self.checkout.cancel()

        @saga(undo=True)
        async def checkout(self, run):
            if way != "no steps":
                await run.step("hold", self.act, "hold", undo=self.release)
            if way == "update":
                await run.update("forget", self.delete)
            if way in ("shipping", "capturing", "shipped"):
                await run.step("ship", self.act, "shipping", final=True)
                await run.step("capture", self.act, "capturing")
            await run.sleep("payment", 60)
            raise Rejected("not paid")

        @checkout.ended
        def ended(self, run):
            if way == "hook":
                self.delete()

        async def act(self, what: str) -> None:
            await trio.sleep(30 * (what == way))
            seen.append(what)

        async def release(self, step: Undo[None], what: str) -> None:
            await trio.sleep(5)
            seen.append("release")

    class Cart(
        {"checkout": WithSaga, "task": WithTask, "none": Base}[has], kind="cart"
    ):
        pass

    return Cart


async def booked(sim, cls):
    node = await sim.start("a", entities=[cls], store="db")
    await (cart := node.entity(cls, "k")).call(cls.book)
    await trio.sleep(5)
    return cart


@pytest.mark.parametrize("cancels", [False, True])
@pytest.mark.parametrize("way", ["", "hold", "shipping", "capturing"])
@once
async def test_it_is_refused_and_the_saga_goes_on(sim, way, cancels):
    cart = await booked(sim, cls := cart_with(seen := [], way))
    with pytest.raises(RemoteFault, match=REFUSAL):
        await cart.call(cls.close, cancels)
    await trio.sleep(120)
    assert await cart.call(cls.status) == "booked"
    assert seen[-1] == ("capturing" if way.endswith("ing") else "release")
    await cart.call(cls.close)
    assert await cart.call(cls.status) == ""


@once
async def test_it_is_refused_while_the_saga_undoes(sim):
    cart = await booked(sim, cls := cart_with(seen := []))
    await cart.call(cls.cancel)
    with pytest.raises(RemoteFault, match=REFUSAL):
        await cart.call(cls.close)
    await trio.sleep(20)
    assert seen == ["hold", "release"]


@pytest.mark.parametrize(
    ("way", "handler", "last"),
    [
        ("update", "status", ["hold"]),
        ("hook", "cancel", ["release"]),
        ("shipped", "close", ["capturing"]),
        ("no steps", "close", []),
    ],
)
@once
async def test_it_deletes_if_nothing_is_left_half_done(sim, way, handler, last):
    cart = await booked(sim, cls := cart_with(seen := [], way))
    await cart.call(getattr(cls, handler))
    await trio.sleep(10)
    assert (await cart.call(cls.status), seen[-1:]) == ("", last)


@once
async def test_a_post_that_deletes_is_retried_until_the_saga_has_ended(sim):
    cart = await booked(sim, cls := cart_with(seen := []))
    await cart.post(cls.close)
    await trio.sleep(300)
    assert (await cart.call(cls.status), seen) == ("", ["hold", "release"])


@once
async def test_in_init_it_does_nothing_until_the_saga_has_ended(sim):
    await booked(sim, cls := cart_with(seen := [], "init"))
    for status in ("booked", ""):
        await sim.restart("a")
        assert await sim.nodes["a"].entity(cls, "k").call(cls.status) == status
        await trio.sleep(90)
    assert seen == ["hold", "release"]


@pytest.mark.parametrize("has", ["task", "none"])
@once
async def test_it_is_refused_by_a_release_that_lacks_the_saga(sim, has):
    await booked(sim, cls := cart_with(seen := []))
    await sim.stop("a")
    node = await sim.start("a", entities=[old := cart_with(seen, has=has)], store="db")
    with pytest.raises(RemoteFault, match=REFUSAL):
        await node.entity(old, "k").call(old.close)
    await sim.stop("a")
    await sim.start("a", entities=[cls], store="db")
    await trio.sleep(120)
    assert seen == ["hold", "release"]
