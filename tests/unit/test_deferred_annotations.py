"""From Python 3.14 on, annotations may name classes that come later, or never.

This module must not import `annotations` from `__future__`.
"""
# ruff: noqa: F821, TC004

import sys
from dataclasses import dataclass
from typing import TYPE_CHECKING, TypedDict

import pytest

from clusterkit import Entity, GenServer, Middleware, call, cast, stream
from clusterkit.actors.typecheck.arguments import ArgumentTypes
from clusterkit.annotations.evaluation import hints_of
from clusterkit.annotations.forms import fits
from clusterkit.locks.jobs.registry import check_task
from clusterkit.settings.middleware import made_middleware
from clusterkit.testing import on_trio, simulated

if TYPE_CHECKING:
    from decimal import Decimal

if sys.version_info < (3, 14):
    pytest.skip("annotations are evaluated at once", allow_module_level=True)


class Shop(GenServer):
    def __init__(self, limit: Decimal | None = None) -> None: ...

    @call
    async def order(self, orders: list[Order], price: Decimal, count: int) -> Decimal:
        return price * count

    @cast
    def forget(self, order: Order | None) -> None: ...

    @stream
    async def prices(self, out: Decimal, order: Order) -> None: ...


class Cart(Entity):
    def __init__(self, limit: Decimal | None = None) -> None: ...

    @call
    def total(self, more: Decimal) -> Decimal:
        return more


@dataclass
class Order:
    lines: list[Line]
    price: Decimal | None
    limits: dict[str, Decimal]


class Line(TypedDict):
    count: int
    price: Decimal
    product: Product


@simulated(seeds=[0])
async def test_actors_and_entities_work(sim: Decimal):
    node = await sim.start("foo", actors={"shop": Shop}, entities={"cart": Cart})
    assert await node.call("shop", "order", [], 2, 3) == 6
    assert await node.ref(Cart, "cart", key="ann").call(Cart.total, 5) == 5


@on_trio
async def test_arguments_are_checked_against_what_is_defined_by_now(tmp_path: Decimal):
    types = ArgumentTypes(Shop.order.handler)
    assert types.misfit([[Order([], None, {})], 2.5, 1], {}) is None
    assert "Decimal" in types.misfit([[], "any price", 1], {})
    assert "Order" in types.misfit([["tea"], 1, 1], {})
    assert "ForwardRef" not in types.misfit(["tea", 1, 1], {})
    assert "int" in types.misfit([[], 1, "many"], {})


def test_a_field_of_an_unknown_type_stays_text_as_on_earlier_pythons():
    assert hints_of(Order) == {
        "lines": list[Line],
        "price": "Decimal | None",
        "limits": "dict[str, Decimal]",
    }
    assert fits({"count": 1, "price": 1, "product": "any"}, Line)
    assert not fits({"count": "many", "price": 1}, Line)
    assert not fits({"count": 1, "price": "any"}, Line)  # the standard name is known


def test_jobs_and_factories_are_accepted():
    async def task(run: Decimal) -> None: ...

    def factory(limit: Decimal | None = None) -> Decimal:
        return Middleware()

    check_task(task)
    assert isinstance(made_middleware(factory), Middleware)
