"""Members of enums arrive by each way that a value can take, on each front."""

import asyncio  # noqa: TID251 - for the front on asyncio
import inspect
import time
from collections.abc import AsyncIterator, Generator
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from enum import IntEnum, IntFlag, StrEnum
from typing import Generic, TypeVar

import pytest
import trio

import clusterkit
from clusterkit import (
    Log,
    Rejected,
    Stream,
    Undo,
    aio,
    blocking,
    call,
    cast,
    feed,
    saga,
    stream,
    task,
)
from tests.waiting import TIMEOUT

T = TypeVar("T")
Plan = StrEnum("Plan", "FREE PRO")
Seats = IntEnum("Seats", "ONE TWO")
Extras = IntFlag("Extras", "BACKUP SUPPORT")
ByPlan = dict[Plan, T]


@dataclass
class EnumPage(Generic[T]):
    items: list[T]


@dataclass
class EnumOrder:
    seats: Seats
    note: str = "pro"


Sent = tuple[Plan, EnumOrder, EnumPage[Plan], ByPlan[Extras]]
ORDER = EnumOrder(Seats.TWO)
SENT = Plan.PRO, ORDER, EnumPage([Plan.FREE]), {Plan.PRO: Extras(3)}

ACTOR_WAYS = """argument, keyword, answer, cast, by name, on_call, proxy, proxy answer, multi_call,
multi_call answer, rejection, timer, task, stream argument, yielded, collected, yielded result,
stream result, snapshot, event, entity, entity answer, load"""
DURABLE_WAYS = """durable, durable answer, durable proxy answer, first answer, stored answer, post,
saga, queued run, step, child, child result, undo, result, durable task, state, log, reminder, table"""


class EnumRefused(Rejected):
    def __init__(self, value: Sent) -> None:
        self.value = value


@dataclass
class EnumValues:
    values: list[Sent] = field(default_factory=list)


def classes_for(module, got):
    """Return classes of actors that put what they get into `got`, by its way."""

    class Echo(module.GenServer):
        async def init(self) -> None:
            @self.on_call("added")
            async def added(value: Sent) -> None:
                got["on_call"] = value

        @call
        def echo(self, way: str, value: Sent) -> Sent:
            got[way] = value
            return value

        @cast
        async def put(self, value: Sent) -> None:
            got["cast"] = value
            self.send_after(0, value)
            await self.work.start(value)

        async def handle_info(self, message: Sent) -> None:
            got["timer"] = message

        @task
        async def work(self, _, value: Sent) -> None:
            got["task"] = value

        @call
        def refuse(self) -> None:
            raise EnumRefused(SENT)

        @stream
        async def yielding(self, value: Sent) -> AsyncIterator[Sent]:
            got["stream argument"] = value
            yield value
            yield value

        @stream
        def returning(self) -> Generator[str, None, Sent]:
            yield "pro"
            return SENT

        @stream
        async def sending(self, _: Stream, value: Sent) -> Sent:
            return value

        @feed
        def news(self) -> Sent:
            return SENT

        @call
        def publish(self) -> None:
            self.news.publish(SENT)

    class Saved(module.Entity, kind="saved"):
        def dump(self) -> Sent:
            return SENT

        def load(self, value: Sent) -> None:
            got["load"] = value

        @call
        async def echo(self, value: Sent) -> Sent:
            got["entity"] = value
            await self.save()
            self.exit()
            return value

        @call
        def wake(self) -> None: ...

    class Ledger(module.DurableEntity[EnumValues], kind="ledger"):
        entries = Log(Sent)

        @call
        def echo(self, way: str, value: Sent) -> Sent:
            got[way] = value
            return value

        @call
        async def keep(self, value: Sent) -> None:
            self.state.values.append(value)
            self.entries.append(value)
            await self.work.start(value)
            await self.remind("due", after=0)

        async def handle_reminder(self, _) -> None:
            got["reminder"] = self.state.values[-1]

        @call
        def show(self) -> EnumValues:
            return self.state

        @task(durable=True)
        async def work(self, _, value: Sent) -> None:
            got["durable task"] = value

        @saga(public=True, queue=True, undo=True)
        async def buy(self, run, way: str, value: Sent) -> None:
            got[way] = value
            got["step"] = await run.step("pay", self.pay, value, undo=self.refund)
            other = self.node.entity(Ledger, "other")
            got["child result"] = await run.child("ship", other, Ledger.ship, value)
            raise Rejected

        def pay(self, value: Sent) -> Sent:
            return value

        def refund(self, _: Undo[Sent], value: Sent) -> None:
            got["undo"] = value

        @saga(public=True)
        async def ship(self, _, value: Sent) -> Sent:
            got["child"] = value
            return value

    return Echo, Saved, Ledger


async def done(result):
    return await result if inspect.isawaitable(result) else result


def has_loop():
    with suppress(RuntimeError):
        return asyncio.get_running_loop()
    return trio.lowlevel.in_trio_run()


def enter(stack, manager):
    if has_loop():
        return stack.enter_async_context(manager)
    return done(stack.enter_context(manager))


def next_of(iterator):
    return done(anext(iterator) if has_loop() else next(iterator))


async def use_actor(stack, node, cls, got):
    echo = node.ref(cls, "echo", at="host").within(TIMEOUT)
    got["answer"] = await done(echo.call(cls.echo, "argument", SENT))
    await done(echo.call(cls.echo, way="keyword", value=SENT))
    await done(echo.cast(cls.put, SENT))
    await done(node.call("echo@host", "echo", "by name", SENT))
    await done(node.call("echo@host", "added", SENT))
    got["proxy answer"] = await done(node.proxy(cls, echo).echo("proxy", SENT))
    answers = node.multi_call(["host"], "echo", cls.echo, "multi_call", SENT)
    got["multi_call answer"] = (await done(answers))[0].value
    with pytest.raises(EnumRefused) as refused:
        await done(echo.call(cls.refuse))
    got["rejection"] = refused.value.value

    yielding = await enter(stack, echo.stream(cls.yielding, SENT))
    got["yielded"] = await next_of(yielding)
    [got["collected"]] = await done(yielding.collect(10**6))
    returning = await enter(stack, echo.stream(cls.returning))
    assert type(await next_of(returning)) is str
    got["yielded result"] = await done(returning.result())
    sending = await enter(stack, echo.stream(cls.sending, SENT))
    got["stream result"] = await done(sending.result())

    news = await enter(stack, echo.subscribe(cls.news))
    got["snapshot"] = (await next_of(news)).value
    await done(echo.call(cls.publish))
    got["event"] = (await next_of(news)).value


async def use_entities(node, saved, cls, got):
    entity = node.entity(saved, "k").within(TIMEOUT)
    got["entity answer"] = await done(entity.call(saved.echo, SENT))
    await done(entity.call(saved.wake))

    ledger = node.entity(cls, "k").within(TIMEOUT)
    got["durable answer"] = await done(ledger.call(cls.echo, "durable", SENT))
    got["durable proxy answer"] = await done(node.proxy(cls, ledger).echo("post", SENT))
    for way in "first answer", "stored answer":
        got[way] = await done(ledger.idempotent("i").call(cls.echo, "post", SENT))
    del got["post"]
    await done(ledger.post(cls.echo, "post", SENT))
    for way in "saga", "queued run":
        await done(ledger.post(cls.buy, way, SENT))
    await done(ledger.post(cls.ship, SENT))
    got["result"] = await done(ledger.result(cls.ship))
    await done(ledger.call(cls.keep, SENT))
    [got["state"]] = (await done(ledger.call(cls.show))).values
    got["log"] = (await done(ledger.read(cls.entries)))[0].value


async def travel(front, actors, sleep, store, is_local):
    got = {}
    echo, *entities = classes_for(actors, got)
    ways = {way.strip() for way in f"{ACTOR_WAYS},{DURABLE_WAYS}".split(",")}
    options = {"port": 0, "cookie": "test"}
    hosted = {"actors": {"echo": echo}, "entities": entities, "store": store}
    async with AsyncExitStack() as stack:
        node = host = await enter(
            stack, front.create_cluster("host", **hosted, **options)
        )
        if not is_local:
            cluster = front.create_cluster("web", seeds=[host.address], **options)
            node = await enter(stack, cluster)
            await done(node.meet(host.address))
        await use_actor(stack, node, echo, got)
        await use_entities(node, *entities, got)
        table = host.store.table("orders")  # only its classes have annotations
        await done(table.set("k", ORDER))
        got["table"] = SENT[0], await done(table.get("k")), *SENT[2:]
        deadline = time.monotonic() + TIMEOUT
        while got.keys() < ways and time.monotonic() < deadline:
            await done(sleep(0.01))
    assert {way: repr(value) for way, value in got.items()} == dict.fromkeys(
        ways, repr(SENT)
    )


@pytest.mark.parametrize("place", ["local", "remote"])
@pytest.mark.parametrize("front", ["trio", "asyncio", "threads"])
def test_each_way_gives_members(front, place, sqlite_url, own_names):
    rest = sqlite_url, place == "local"
    if front == "trio":
        trio.run(travel, clusterkit, clusterkit, trio.sleep, *rest)
    elif front == "asyncio":
        asyncio.run(travel(aio, aio, asyncio.sleep, *rest))
    else:
        with pytest.raises(StopIteration):  # nothing in it waits for a loop
            travel(blocking, clusterkit, time.sleep, *rest).send(None)  # noqa: TID251
