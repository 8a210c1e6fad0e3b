"""The members of a generic actor read `T` as each subclass gives it."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from enum import Enum, StrEnum
from typing import Generic, TypeVar

import pytest

from clusterkit import DurableEntity, GenServer, call, cast, feed, stream
from clusterkit.testing import simulated

pytestmark = pytest.mark.usefixtures("own_names")
once = simulated(seeds=[0])
T = TypeVar("T")
Plan, Tier = StrEnum("Plan", "PRO"), StrEnum("Tier", "PRO")


class Keeper(GenServer, Generic[T]):
    @cast
    def put(self, value: T) -> None:
        self.value = value

    @call
    def kept(self) -> tuple[str, T]:
        return type(self.value).__name__, self.value

    @stream
    async def each(self) -> AsyncIterator[T]:
        yield self.value

    @feed
    def latest(self) -> list[T]:
        return [self.value]


@dataclass
class Change(Generic[T]):
    new: T


@dataclass
class Upgrade:
    change: Change[Plan]
    note: str


@dataclass
class Count:
    total: int = 0


async def remote(sim, **actors):
    await sim.start("a", actors=actors)
    node = await sim.start("b")
    return [node.ref(cls, name, at="a@a:7022") for name, cls in actors.items()]


@once
async def test_each_subclass_has_its_own_type(sim):
    values = Plan.PRO, "pro", Tier.PRO, Enum("Shade", "RED").RED, Change(1)
    heirs = {}
    for value in values:

        class Heir(Keeper[type(value)]): ...

        heirs[type(value).__name__] = Heir

    refs = await remote(sim, **heirs)
    for value, (name, heir), ref in zip(values, heirs.items(), refs, strict=True):
        await ref.cast(heir.put, value)
        assert repr(await ref.call(heir.kept)) == repr((name, value))
        async with ref.stream(heir.each) as sent:
            assert repr([each async for each in sent]) == repr([value])
        async with ref.subscribe(heir.latest) as updates:
            assert repr((await anext(updates)).value) == repr([value])


def test_the_handler_of_a_subclass_stays_the_same_object():
    class Mixin(Generic[T]):
        @call
        def put(self, value: T) -> None: ...

    class Shop(Mixin[Plan], GenServer): ...

    put = Shop.put
    for _ in range(1100):
        assert type("Other", (Mixin,), {}).put is not put

    class Account(Mixin[Plan], DurableEntity[Count], kind="account"): ...

    assert Shop.put is put
    assert (put.may_be_durable, put.is_durable) == (True, False)
    assert Account.put.is_durable


@once
async def test_a_member_does_not_depend_on_the_size_of_its_message(sim):
    class Shop(GenServer):
        @call
        def apply(self, upgrade: Upgrade) -> tuple[bool, Upgrade]:
            return upgrade.change.new is Plan.PRO, upgrade

    [shop] = await remote(sim, shop=Shop)
    for size in 0, 0, 70_000:
        is_member, back = await shop.call(
            Shop.apply, Upgrade(Change("pro"), "x" * size)
        )
        assert is_member
        assert back.change.new is Plan.PRO
