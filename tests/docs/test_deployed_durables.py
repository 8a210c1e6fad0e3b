"""The examples of durable entities finish their work in a rolling restart and after a kill.

Each story begins some work on three hosts. It then disturbs the host that has the work,
and checks the state and the effects. A killed host does not return.
"""

import asyncio  # noqa: TID251
from datetime import timedelta
from functools import partial
from types import SimpleNamespace
from uuid import UUID

import httpx
import pytest
import trio
from sqlalchemy.ext.asyncio import async_sessionmaker

from clusterkit import aio, call
from clusterkit.testing import simulated
from tests.waiting import eventually

from .deployment import KILL, ROLL, Deployment, importing_examples

SETTLED = 30
"""Virtual seconds after which another host has taken the work over, and finished it."""


class Service:
    """An outside service that acts once for each key, and answers after two seconds."""

    def __init__(self):
        self._effects = {}

    @property
    def effects(self):
        return [*self._effects.values()]

    async def act(self, effect, key):
        self._effects.setdefault(key, effect)
        await asyncio.sleep(2)
        return effect

    def __getattr__(self, name):
        return lambda *_, key: self.act(name, key)

    async def until_asked(self):
        await eventually(lambda: self._effects)


async def bank(site, example):
    account, order = example("bank").Account, example("bank").Order
    await site.host(account, order)
    ann = site.entity(account, "ann")
    await ann.call(account.deposit, 100)
    tea = await ann.call(account.buy, "bob", 25, 600)
    await ann.call(account.buy, "bob", 5, 10)  # nobody delivers it
    await ann.call(account.transfer, "bob", 10)
    await site.disturb_host_of("account", "ann")
    await trio.sleep(SETTLED)
    await site.entity(order, tea).call(order.deliver)
    await trio.sleep(5)
    accounts = [site.entity(account, name) for name in ("ann", "bob")]
    assert [await ref.call(account.balance) for ref in accounts] == [65, 35]


async def orders(site, example):
    class Customer(example("orders").Customer):
        @call
        def owed(self) -> int:
            return self.state.owed

    class Order(example("orders").Order):
        @call
        def status(self) -> str:
            return self.state.status

    await site.host(Customer, Order)
    await site.entity(Customer).call(Customer.register, "ann@example.com", "FR")
    await site.entity(Order).call(Order.place, "test", 100)
    await site.disturb_host_of("order")
    await trio.sleep(SETTLED)
    assert await site.entity(Order).call(Order.status) == "charged"
    assert await site.entity(Customer).call(Customer.owed) == 120


async def statement(site, example):
    cls = example("statement").Account
    await site.host(cls)
    await site.entity(cls).call(cls.book, 5, "before")
    await site.disturb_host_of("account")
    assert await site.entity(cls).call(cls.book, 7, "after") == 2
    assert await site.entity(cls).call(cls.last_notes) == ["before", "after"]


async def checkout(site, example):
    cls, payments = example("checkout").Order, Service()
    await site.host(partial(cls, payments))
    await site.entity(cls).call(cls.place, 500)
    await payments.until_asked()
    await site.disturb_host_of("order")
    await trio.sleep(SETTLED)
    assert await site.entity(cls).call(cls.status) == "paid"
    await site.sim.skip(timedelta(days=4))
    assert await site.entity(cls).call(cls.status) == "failed"
    assert payments.effects == ["charge", "void"]


async def trip(site, example):
    cls, agency = example("trip").Trip, Service()
    await site.host(partial(cls, agency))
    await site.entity(cls).call(cls.begin)
    await agency.until_asked()
    await site.disturb_host_of("trip")
    await trio.sleep(SETTLED)
    assert agency.effects == [*3 * ["reserve"], "issue_ticket"]
    assert await site.entity(cls).call(cls.status) == "booked"


async def parcel(site, example):
    cls, shop = example("parcel").Parcel, Service()
    await site.host(partial(cls, shop))
    await site.entity(cls).post(cls.order, 500)
    await eventually(lambda: "ship" in shop.effects)
    await site.disturb_host_of("parcel")
    await trio.sleep(SETTLED)
    assert shop.effects == ["hold", "ship", "capture"]
    assert await site.entity(cls).call(cls.status) == "paid"


async def inbox(site, example):
    cls, mail, texts = example("inbox").Inbox, Service(), ["a", "b", "c"]
    await site.host(partial(cls, mail.act))
    keys = [await site.entity(cls).post(cls.forward, text) for text in texts]
    await mail.until_asked()
    await site.disturb_host_of("inbox")
    assert [await site.entity(cls).result(cls.forward, key=k) for k in keys] == texts
    assert mail.effects == texts


async def webhooks(site, example):
    cls, server, events = example("webhooks").Endpoint, Service(), ["a", "b", "c"]

    async def answer(request):
        await server.act(request.content.decode(), request.headers["Idempotency-Key"])
        return httpx.Response(200)

    http = httpx.AsyncClient(transport=httpx.MockTransport(answer))
    await site.host(partial(cls, http))
    await site.entity(cls).call(cls.enable, "http://customer.invalid")
    for event in events:
        await site.entity(cls).call(cls.send, event)
    await server.until_asked()
    await site.disturb_host_of("endpoint")
    await trio.sleep(SETTLED)
    assert server.effects == events
    assert await site.entity(cls).call(cls.backlog) == 0


async def agent(site, example):
    test = example("support_crashes")
    cls, script, shop = test.Ticket, test.Script(), test.FakeShop()
    await site.host(partial(cls, test.FunctionModel(script.answer), shop))
    await site.entity(cls).call(cls.open, "My order 7 has arrived broken.")
    await trio.sleep(15)  # the model writes its second answer
    await site.disturb_host_of("ticket")
    await trio.sleep(SETTLED)
    [request] = await site.entity(cls).call(cls.requests)
    await site.entity(cls).call(cls.decide, request, approve=True)
    await trio.sleep(15)
    outcome = await site.entity(cls).call(cls.outcome)
    assert outcome == ("done", "Your money is on its way.")
    assert (script.answers, shop.refunds) == (3, [("7", 500)])


async def batch(site, example):
    test, files = example("test_batches"), {f"{n}.txt": f"text {n}" for n in range(12)}
    await site.host(test.Batch, partial(test.Document, test.model_client()))
    await site.entity(test.Batch).call(test.Batch.submit, "acme", files)
    await trio.sleep(1)
    assert len(await test.summaries(site.entity(test.Batch))) < len(files)
    await site.disturb_host_of("batch")
    await trio.sleep(SETTLED)
    assert await test.summaries(site.entity(test.Batch)) == sorted(files.items())


async def shop(site, example):
    test = example("shop.tests.test_simulated")
    wallet, sessions = test.Wallet, async_sessionmaker(site.sim.store("db").engine())
    await site.host(wallet, partial(test.Checkout, aio.ExactlyOnce(sessions)))
    await aio.run(test.create_tables, sessions, 10)
    await site.entity(wallet, test.ANN).call(wallet.book, test.Movement(700, "deposit"))
    await aio.run(test.order_tea, sessions, 1, 2, 3)
    await trio.sleep(site.sim.rng.uniform(0, 0.2))
    await site.disturb_host_of("checkout", UUID(int=1))
    await trio.sleep(SETTLED)
    await site.sim.skip(test.HOUR)
    statuses, stock = await aio.run(test.statuses_and_stock, sessions)
    assert (statuses, stock) == (["confirmed", "confirmed", "declined"], 8)
    assert (await site.entity(wallet, test.ANN).call(wallet.balance)).cents == 100


async def chat(site, example):
    module = example("chat")
    cls, question = module.Chat, module.Line("user", "one")
    await site.host(cls)
    await site.entity(cls).call(cls.ask, question.text)
    await trio.sleep(3)
    await site.disturb_host_of("chat")

    async def whole_answer():
        return "".join([token async for token in module.model([question], "")])

    answer = module.Line("model", await aio.run(whole_answer), "done")
    history = await site.entity(cls).read(cls.history)
    assert [entry.value for entry in history] == [question, answer]


async def carts(site, example):
    async def price(query, item):
        return 3

    cls = example("carts").Cart
    await site.host(partial(cls, SimpleNamespace(fetchval=price)))
    assert await site.entity(cls).call(cls.add, "tea") == 3
    await site.disturb_host_of("cart")
    assert await site.entity(cls).call(cls.add, "tea") == 6


async def poll(site, example):
    cls = example("poll").Poll

    async def vote(voter):
        return await site.entity(cls).idempotent(voter).call(cls.vote, "soup")

    await site.host(cls)
    assert await vote("ann") == 1
    await site.disturb_host_of("poll")
    assert [await vote("bob"), await vote("ann"), await vote("cy")] == [2, 1, 3]


async def order_list(site, example):
    cls = example("order_list").Order
    await site.host(cls)
    for key in ("old", "paid", "new"):
        await site.entity(cls, key).call(cls.place, "ann", 500)
    await site.disturb_host_of("order", "paid")
    await site.entity(cls, "paid").call(cls.pay)
    page = await site.node.find(cls, {"status": "open"}, order="-placed")
    assert [found.key for found in page.items] == ["new", "old"]


STORIES = [orders, statement, checkout, trip, parcel, inbox, webhooks, agent, batch]
STORIES += [shop, carts, poll, order_list]

KILLED_ELSEWHERE = [bank, chat]
"""`bank_crashes.py` and `tests/fronts/web/test_chat.py` kill one of several hosts."""

CASES = [(story, event) for story in STORIES for event in (ROLL, KILL)]
CASES += [(story, ROLL) for story in KILLED_ELSEWHERE]


@pytest.mark.usefixtures("own_names")
@pytest.mark.parametrize(("story", "event"), CASES)
@simulated(seeds=[0])
async def test_state_and_progress_survive(sim, story, event):
    with importing_examples() as example:
        await story(Deployment(sim, event), example)
