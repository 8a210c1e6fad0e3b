"""With `must_exist=True`, a key without a state raises `NoSuchEntity`, which is not final."""

import json
import subprocess
import sys
from dataclasses import dataclass
from typing import Any

import pytest
import trio

from clusterkit import (
    DurableEntity,
    Log,
    NoSuchEntity,
    TaskRun,
    call,
    exists,
    feed,
    saga,
    task,
)
from clusterkit.errors import ConfigError, RemoteFault
from clusterkit.runtime.faults import fault_forms
from tests.promises import Promise

from .diaries import STORE, Diary, host, once


@dataclass
class Purchase:
    product: str
    paid: int = 0


class Order(DurableEntity[Purchase], kind="order", must_exist=True, index=["product"]):
    history = Log(str)

    @feed
    def paid(self) -> int:
        return self.state.paid

    @call
    def place(self, product: str) -> bool:
        if is_new := not exists(self):
            self.state = Purchase(product)
        return is_new

    @call
    def pay(self, cents: int) -> int:
        self.state.paid += cents
        return self.state.paid

    @call(read_only=True)
    def read(self) -> int:
        return self.state.paid

    @call
    def note(self, text: str) -> int:
        return self.history.append(text)

    @call
    def remove(self) -> bool:
        self.delete()
        return exists(self)

    @call
    def clear(self) -> None:
        self.state = None

    @call
    async def begin(self, other: str) -> None:
        await self.settle.start(other)

    async def pay_other(self, other: str) -> int:
        return await self.node.entity(Order, other).call(Order.pay, 5)

    @task(durable=True)
    async def settle(self, run: TaskRun, other: str) -> None:
        await run.step("pay", self.pay_other, other)
        await run.update("note", lambda: self.history.append("settled"))


async def assert_missing(order):
    async def subscribe():
        async with order.subscribe(Order.paid):
            pass

    for use in (
        lambda: order.call(Order.pay, 1),
        lambda: order.call(Order.read),
        lambda: order.call(Order.note, "early"),
        lambda: order.read(Order.history),
        subscribe,
    ):
        with pytest.raises(NoSuchEntity, match="order 'k' does not exist"):
            await use()


@once
async def test_an_entity_exists_from_its_assignment_until_its_deletion(sim):
    await host(sim, Order)
    node = await host(sim, Order, "b")
    order = node.entity(Order, "k")
    await assert_missing(order)
    assert not sim.store(STORE).execute("select 1 from ck_state where kind = 'order'")
    assert [await order.call(Order.place, p) for p in ("tea", "rum")] == [True, False]
    assert await order.read(Order.history) == []
    assert await order.call(Order.note, "placed") == 1
    assert await order.read(Order.history, after=1) == []
    [(row,)] = sim.store(STORE).execute("select value from ck_state where key = 'k'")
    assert json.loads(row) == {"version": 1, "state": {"product": "tea", "paid": 0}}
    with pytest.raises(RemoteFault, match=r"call self\.delete"):
        await order.call(Order.clear)
    async with order.subscribe(Order.paid) as updates:
        assert (await anext(updates)).value == 0
        assert await order.call(Order.remove) is False
        await assert_missing(order)
        assert isinstance(updates.error, NoSuchEntity)


@once
async def test_a_post_and_an_idempotency_key_may_overtake_the_creation(sim):
    order = (await host(sim, Order)).entity(Order, "k")
    await order.post(Order.pay, 1)
    with pytest.raises(NoSuchEntity):
        await order.idempotent("hook").call(Order.pay, 10)
    await trio.sleep(3)
    await order.call(Order.place, "tea")
    await trio.sleep(20)
    for _ in range(2):
        assert await order.idempotent("hook").call(Order.pay, 10) == 11


@Promise("step-is-retried")
@once
async def test_a_step_and_an_update_are_tried_until_the_entity_exists(sim, caplog):
    node = await host(sim, Order)
    order, other = node.entity(Order, "k"), node.entity(Order, "other")
    await order.call(Order.begin, "other")
    await trio.sleep(2)
    assert "the step waits until that entity exists" in caplog.text
    await other.call(Order.place, "rum")
    await trio.sleep(10)
    assert await other.call(Order.read) == 5
    await assert_missing(order)  # although its steps have stored a row
    page = await node.find(Order, order="product")
    assert [found.key for found in page.items] == ["other"]
    await order.call(Order.place, "tea")
    await trio.sleep(40)
    assert [entry.value for entry in await order.read(Order.history)] == ["settled"]


def test_a_caller_without_the_class_gets_a_rejection_with_the_status():
    sent = next(fault_forms(NoSuchEntity("gone"), print))
    assert sent == ["rejected", ["no_such_entity", ["gone"]], {"http_status": 404}]


def test_a_programs_own_class_with_that_code_keeps_it():
    program = """from clusterkit import Rejected
from clusterkit.runtime.faults import from_fault, to_fault
class Unknown(Rejected): code = "no_such_entity"
assert type(from_fault(*to_fault(Unknown()), {})) is Unknown"""
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.parametrize("state", [int, Any, list[int], int | str, Purchase | None])
def test_any_type_of_state_may_be_missing(state):
    class Base(DurableEntity[state], must_exist=True):
        pass

    class Heir(Base, kind="heir"):
        pass

    assert Heir().initial() is None


def test_mistakes_name_their_remedy():
    with pytest.raises(ConfigError, match="cannot have initial"):

        class Both(Order):
            def initial(self):
                return Purchase("tea")

    with pytest.raises(ConfigError, match="True or False"):

        class Vague(Diary, must_exist="no"):
            pass

    with pytest.raises(ConfigError, match="must_exist=True, not an instance of Diary"):
        exists(Diary())


def test_a_mixin_keeps_its_own_keyword_of_that_name():
    class Checked:
        def __init_subclass__(cls, must_exist=None, **others):
            super().__init_subclass__(**others)
            cls.needs = must_exist

    class Mixed(DurableEntity[int], Checked, kind="mixed", must_exist=True):
        pass

    assert (Mixed.needs, Mixed().initial()) == (True, 0)


@pytest.mark.parametrize("verb", ["until", "update"])
@once
async def test_a_saga_that_is_posted_to_a_missing_key_names_the_remedy(
    sim, caplog, verb
):
    class Cart(DurableEntity[int], kind="cart", must_exist=True):
        @call
        def fill(self) -> None:
            self.state = 7

        @saga(public=True)
        async def buy(self, run: TaskRun) -> int:
            return await getattr(run, verb)("read", lambda: self.state)

    cart = (await host(sim, Cart)).entity(Cart, "k")
    await cart.post(Cart.buy)
    await trio.sleep(0.4)
    assert "the step waits until that entity exists" in caplog.text
    await cart.call(Cart.fill)
    assert await cart.result(Cart.buy) == 7
