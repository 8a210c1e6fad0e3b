"""The classes on the pages about durable entities do what those pages say."""

from __future__ import annotations

import pydantic
import pytest
import trio

from clusterkit import DurableEntity, Entity, call
from clusterkit.errors import NewerState, RemoteFault
from tests.marks import few_seeds

from .releases import opened, release

CHANGES = "guide/change-your-code.md"
DEPLOY = "reference/stored-data.md"


@few_seeds
async def test_rollback_reads_unchanged_keys_and_the_next_version_all(sim, load):
    page = load(CHANGES, "class OldWallet")
    first, second = opened(page.OldAccount), opened(page.Account)
    third = opened(load(DEPLOY, "version=3").Account)
    read, changed = ("read", "put", {}), ("changed", "put", {})

    await release(
        sim, first, *[(key, "put", {"euros": 5}) for key in ("read", "changed")]
    )
    answers = await release(sim, second, read, ("changed", "put", {"cents": 700}))
    assert answers == [{"cents": 500}, {"cents": 700}]
    assert await release(sim, first, read) == [{"euros": 5}]
    with pytest.raises(NewerState):
        await release(sim, first, changed)
    assert await release(sim, third, read, changed) == [{"euros": 5}, {"euros": 7}]


@few_seeds
async def test_former_name_of_a_handler_takes_calls_and_posts(sim, load):
    class Account(load(CHANGES, "add = deposit").Account):
        @call
        def balance(self):
            return self.state

    node = await sim.start("a", entities=[Account], store="db")
    ann = node.entity(Account, "ann")
    await node.call("account/ann", "add", 5)
    await ann.post(Account.add, 2)
    await trio.sleep(5)
    assert await ann.call(Account.balance) == 7


class OldCart(Entity, kind="cart"):
    items = None

    def dump(self):
        return self.items

    def load(self, value):
        self.items = value

    @call
    async def put(self, **items):
        self.items = items
        await self.save()


@few_seeds
async def test_entity_becomes_durable(sim, load):
    cart = opened(load(DEPLOY, "class Basket").Cart)
    await release(sim, OldCart, ("ann", "put", {"tea": 2}))
    assert await release(sim, cart, ("ann", "put", {})) == [{"items": {"tea": 2}}]
    await release(sim, OldCart, ("ann", "put", {"tea": 3}))

    await release(sim, cart, ("ann", "put", {"items": {"milk": 1}}))
    with pytest.raises(NewerState, match="typed state"):
        await release(sim, OldCart, ("ann", "put", {}))


@few_seeds
async def test_cart_outlives_its_node(sim, load):
    cart = load("examples/invoices.py", "class Basket").Cart
    add = ("ann", "add", {"item": "tea"})
    assert [await release(sim, cart, add) for _ in range(2)] == [[1], [2]]


@few_seeds
async def test_mail_that_goes_out_twice_has_one_id(sim, load):
    sent, is_sent = [], trio.Event()

    async def mail(to, *, idempotency_key):
        sent.append((to, idempotency_key))
        if len(sent) == 1:
            sim.store("db").down()
            is_sent.set()

    example = load("examples/invoices.py", "class Invoice")
    example.mail, invoice = mail, example.Invoice
    node = await sim.start("a", entities=[invoice], store="db")
    await node.entity(invoice, "ann").call(invoice.approve)
    await is_sent.wait()
    await sim.crash("a")
    sim.store("db").up()
    node = await sim.restart("a")
    await node.entity(invoice, "ann").call(invoice.approve)
    await trio.sleep(60)
    assert sent == [("ann", sent[0][1])] * 2


class Checked(pydantic.BaseModel, validate_assignment=True):
    cents: int = pydantic.Field(0, ge=0)


class Purse(DurableEntity[Checked], kind="purse"):
    @call
    def add(self, cents):
        self.state.cents += cents
        return self.state.cents


@few_seeds
async def test_validate_assignment_guards_a_loaded_state(sim):
    await release(sim, Purse, ("ann", "add", {"cents": 1000}))
    with pytest.raises(RemoteFault, match="ValidationError"):
        await release(sim, Purse, ("ann", "add", {"cents": -5000}))
    assert await release(sim, Purse, ("ann", "add", {"cents": 1})) == [1001]
