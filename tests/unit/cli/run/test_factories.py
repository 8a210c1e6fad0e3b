"""Factories in place of the classes of actors and entities."""

from __future__ import annotations

import asyncio  # noqa: TID251
import sys
from contextlib import asynccontextmanager, contextmanager, nullcontext
from functools import partial, wraps
from typing import TYPE_CHECKING, Annotated, Optional
from unittest.mock import Mock

import pytest
import trio

import clusterkit
from clusterkit import Entity, GenServer, aio, call, load_settings
from clusterkit.cli.run.actors import (
    ActorFailed,
    ActorRefused,
    load_actors,
    load_entities,
)
from clusterkit.cli.run.factories import CLOSE_TIME, Factories
from clusterkit.cli.run.foreground import _running
from clusterkit.errors import ConfigError
from clusterkit.introspection import returned_classes

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator
    from contextlib import AbstractContextManager

steps = []


@pytest.fixture(autouse=True)
def no_steps(monkeypatch):
    monkeypatch.setattr("sys.path", ["", *sys.path])
    steps.clear()


class Uses:
    def __init__(self, pool):
        self.pool = pool

    async def terminate(self, reason):
        steps.append("terminate")


class Cart(Uses, Entity, kind="cart"):
    @call
    async def get(self):
        return self.pool


class Order(Cart, kind="order"):
    pass


class Prices(Uses, GenServer):
    @call
    async def get(self):
        return self.pool


class AioCart(Uses, aio.Entity, kind="cart"):
    @call
    async def get(self):
        return "pool" if self.pool is asyncio.get_running_loop() else "another loop"


def instance() -> Cart:
    return Cart("pool")


def plain() -> partial[Cart]:
    return partial(Cart, "pool")


async def coroutine() -> Callable[[], Cart]:
    return lambda: Cart("pool")


def returns_manager() -> AbstractContextManager[partial[Cart]]:
    return nullcontext(partial(Cart, "pool"))


def generator() -> Iterator[partial[Cart]]:
    yield partial(Cart, "pool")
    steps.append("closed")


MakesCarts = partial[Cart]


def alias() -> MakesCarts:
    return partial(Cart, "pool")


def delegates() -> Iterator[partial[Cart]]:
    return generator()


async def with_nursery() -> AsyncIterator[partial[Cart]]:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.sleep_forever)
        yield partial(Cart, "pool")
        await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()
    steps.append("closed")


async def on_asyncio() -> AsyncIterator[partial[AioCart]]:
    async with asyncio.TaskGroup() as group:
        group.create_task(asyncio.sleep(0))
        yield partial(AioCart, asyncio.get_running_loop())
    await asyncio.sleep(0.001)
    steps.append("closed")


manager = contextmanager(generator)
async_manager = asynccontextmanager(on_asyncio)


async def several() -> AsyncIterator[tuple[partial[Cart], partial[Order]]]:
    steps.append("opened")
    yield partial(Cart, "pool"), partial(Order, "pool")


async def prices() -> AsyncIterator[Prices]:
    yield Prices("pool")
    steps.append("closed")


def place(name):
    return f"{__name__}:{name}"


def options(*entities, **actors):
    places = {name: place(function) for name, function in actors.items()}
    found = {
        "actors": load_actors(places),
        "entities": load_entities({place(name): place(name) for name in entities}),
    }
    return {"name": "foo", "port": 0, "cookie": "monster", **found}, places


@pytest.mark.parametrize(
    "name",
    [
        *("instance", "plain", "coroutine", "returns_manager", "generator"),
        *("with_nursery", "on_asyncio", "manager", "async_manager"),
        *("alias", "delegates"),
    ],
)
async def test_an_entity_gets_its_pool_which_closes_after_the_node(name):
    async with _running(*options(name), freezer=Mock()) as node:
        assert await node.call("cart/1", "get") == "pool"
    closes = name not in {"instance", "plain", "coroutine", "returns_manager", "alias"}
    assert steps == ["terminate", *["closed"] * closes]


async def test_kinds_share_a_factory_and_an_actor_has_its_own():
    async with _running(*options("several", prices="prices"), freezer=Mock()) as node:
        for target in ("cart/1", "order/1", "prices"):
            assert await node.call(target, "get") == "pool"
    assert steps == ["opened", *["terminate"] * 3, "closed"]


def unannotated():
    yield


@wraps(unannotated)
def decorated():
    return Prices("pool")


def loosely_annotated() -> Callable[..., object]:
    return Prices("pool")


@pytest.mark.parametrize("name", ["decorated", "loosely_annotated"])
async def test_a_plain_function_that_names_no_class_builds_an_actor(name):
    async with _running(*options(prices=name), freezer=Mock()) as node:
        assert await node.call("prices", "get") == "pool"


def test_a_kind_picks_one_class_and_loading_opens_nothing():
    assert list(load_entities({"order": place("several")})) == ["order"]
    assert list(load_entities({"basket": place("generator")})) == ["basket"]
    with pytest.raises(ActorRefused, match="gives the kinds cart, order; name one"):
        load_entities({"basket": place("several")})
    assert steps == []


def needy(url) -> Cart:
    pass


def either() -> Cart | Order:
    pass


def shared() -> Iterator[Cart]:
    yield Cart("pool")


def too_few() -> tuple[partial[Cart], partial[Order]]:
    return partial(Cart, "pool")


def no_pool() -> type[Cart]:
    return Cart


async def no_actor() -> Prices:
    pass


async def opened(*entities, **actors):
    async with Factories() as factories:
        await factories.options(*options(*entities, **actors))


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("unannotated", "needs a return annotation that names its class"),
        ("needy", "a factory gets no arguments"),
        ("either", "must name one class"),
        ("prices", "Prices is not an Entity; name its factory with --actor"),
        ("shared", r"each key needs a Cart of its own; give partial\(Cart, …\)"),
        ("too_few", "names Cart, Order, but it has given"),
        ("no_pool", "Cart cannot be created"),
    ],
)
async def test_a_mistake_in_the_factory_of_an_entity_is_refused(name, message):
    with pytest.raises(ActorRefused, match=rf"^entity \({place(name)}\): .*{message}"):
        await opened(name)


@pytest.mark.parametrize(
    ("name", "message"),
    [("generator", "name it with --entity"), ("no_actor", "has given None, but")],
)
async def test_a_mistake_in_the_factory_of_an_actor_is_refused(name, message):
    with pytest.raises(ActorRefused, match=rf"^actor a \({place(name)}\): .*{message}"):
        await opened(a=name)


async def down() -> AsyncIterator[partial[AioCart]]:
    await asyncio.sleep(0)
    raise OSError("the database is down")
    yield


async def test_a_factory_that_raises_closes_those_before_it():
    with pytest.raises(ActorFailed, match="OSError: the database is down") as raised:
        await opened("down", a="prices")
    assert raised.value.hint.splitlines()[0].endswith("in down")
    assert steps == ["closed"]


async def breaks() -> AsyncIterator[partial[Cart]]:
    async def listen():
        await trio.sleep(1)
        raise OSError("the connection is lost")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(listen)
        yield partial(Cart, "pool")


async def hangs() -> AsyncIterator[partial[Cart]]:
    yield partial(Cart, "pool")
    await trio.sleep_forever()


async def never_opens() -> AsyncIterator[partial[Cart]]:
    await trio.sleep_forever()
    yield


def fails_to_close() -> Iterator[partial[Cart]]:
    yield partial(Cart, "pool")
    raise OSError("cannot flush")


async def hold(name, then=trio.sleep_forever):
    async with Factories() as factories:
        await factories.options(*options(name, a="prices"))
        await then()


async def test_a_task_of_a_factory_that_raises_ends_the_node(autojump_clock):
    with pytest.raises(ActorFailed, match="OSError: the connection is lost"):
        await hold("breaks")
    assert steps == ["closed"]


@pytest.mark.parametrize("name", ["never_opens", "plain"])
async def test_a_cancellation_closes_what_is_open(name, autojump_clock, caplog):
    with trio.move_on_after(1):
        await hold(name)
    assert (steps, caplog.messages) == (["closed"], [])


@pytest.mark.parametrize(
    ("name", "seconds", "logged"),
    [
        ("hangs", CLOSE_TIME, "has not ended in 5 s"),
        ("fails_to_close", 0, "cannot flush"),
    ],
)
async def test_a_failure_to_close_is_logged(
    name, seconds, logged, autojump_clock, caplog
):
    await opened(name)
    assert trio.current_time() == seconds
    assert "factory_not_closed" in caplog.text
    assert logged in caplog.text


async def test_a_factory_that_does_not_open_is_named(autojump_clock, caplog):
    with trio.move_on_after(1000):
        await hold("never_opens")
    (message,) = caplog.messages
    assert message.startswith("factory_slow")
    assert place("never_opens") in message


async def test_ctrl_c_during_the_start_closes_what_is_open():
    async def ctrl_c():
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        await hold("with_nursery", ctrl_c)
    assert steps == ["closed"] * 2


async def test_a_second_signal_waits_for_no_factory(autojump_clock):
    async def second_signal():
        raise SystemExit(1)

    with pytest.raises(SystemExit):
        await hold("hangs", second_signal)
    assert trio.current_time() == 0


def test_a_program_gets_only_the_factories_that_need_no_opening():
    def loaded(name):
        return load_settings(environ={}, name="foo", entities=[place(name)]).options

    assert loaded("instance")["entities"]["cart"]().pool == "pool"
    with pytest.raises(ConfigError, match="only `cluster-cli run` opens a factory"):
        loaded("generator")


@pytest.mark.parametrize(
    ("annotation", "classes"),
    [
        (Cart, [Cart]),
        (tuple[partial[Order], type["Cart"]], [Order, Cart]),
        (Annotated[Optional["Cart"], "in the shop!"], [Cart]),
        ("Missing['Cart | None']", [Cart]),
        ("Callable[[], clusterkit.aio.Entity]", [clusterkit.aio.Entity]),
        ("Cart[Order]", [Cart]),
        ("missing.Cart", []),
    ],
)
def test_an_annotation_names_classes(annotation, classes):
    def function():
        pass

    function.__annotations__["return"] = annotation
    assert returned_classes(function, GenServer) == classes
