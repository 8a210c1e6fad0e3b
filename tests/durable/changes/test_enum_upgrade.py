"""A host refuses its first start on an earlier release's store while an enum's text changes."""

from dataclasses import dataclass, make_dataclass
from enum import Enum, StrEnum
from typing import Literal

import pydantic
import pytest
import trio

from clusterkit import (
    DurableEntity,
    Entity,
    GenServer,
    Rejected,
    call,
    feed,
    register,
    task,
)
from clusterkit.durable import enum_upgrade
from clusterkit.errors import StoreError
from clusterkit.errors.cluster_error import hierarchy
from clusterkit.testing import simulated

pytestmark = pytest.mark.usefixtures("own_names")
once = simulated(seeds=[0])
STORE = "app.db"


@pytest.fixture
def plan(monkeypatch):
    """A `(str, Enum)`. The check sees only the actors and rejections that the test defines."""
    earlier = {*hierarchy(GenServer), *hierarchy(Rejected)}

    def later(base):
        return [cls for cls in hierarchy(base) if cls not in earlier]

    monkeypatch.setattr(enum_upgrade, "hierarchy", later)
    yield (cls := Enum("Plan", {"PRO": "pro"}, type=str))
    register(cls, plain=True)


class Counter(DurableEntity[int], kind="counter"):
    @call
    def add(self) -> None:
        self.state += 1

    @task(durable=True)
    async def work(self, run) -> None: ...


def handler(hint):
    class Desk(GenServer):
        @call
        def take(self, given: hint) -> None: ...

    return Desk


def in_feed(hint):
    class Desk(GenServer):
        @feed
        def latest(self) -> hint: ...

    return Desk


def in_task(hint, result=None):
    class Job(DurableEntity[None], kind="job"):
        @task(durable=True)
        async def work(self, run, given: hint) -> result: ...

    return Job


def in_load(hint):
    class Cart(Entity, kind="cart"):
        def dump(self): ...

        def load(self, value: hint) -> None: ...

    return Cart


def in_rejection(hint):
    class Refused(Rejected):
        def __init__(self, reason: hint) -> None: ...

    return Refused


async def use_as_earlier_release(sim, *, leaves="rows"):
    node = await sim.start("old", entities=[Counter], store=STORE)
    await node.entity(Counter, "ann").call(Counter.add)
    await sim.stop("old")
    store = sim.store(STORE)
    store.execute("delete from ck_state where kind = '_fields'")
    if leaves != "roster":
        store.execute("delete from ck_state where kind = '_host'")
    if leaves == "tombstones":
        store.execute("update ck_state set value = null where kind = 'counter'")
    elif leaves != "rows":
        store.execute("delete from ck_state where kind = 'counter'")
    if leaves == "history":
        row = "'_fields', 'counter', 1, 0, :value"
        store.execute(f"insert into ck_state values ({row})", value=b"{}")


async def start(sim, *more):
    await sim.start("new", entities=[Counter, *more], store=STORE)
    await sim.stop("new")


@pytest.mark.parametrize(
    "annotate",
    [
        handler,
        in_feed,
        in_task,
        in_load,
        in_rejection,
        lambda plan: handler(list[plan] | None),
        lambda plan: handler(Literal[plan.PRO]),
        lambda plan: handler(pydantic.create_model("Use", by=(dict[plan, int], ...))),
        lambda plan: handler(
            pydantic.create_model("Use", of=(make_dataclass("Row", [("p", plan)]), ...))
        ),
        lambda plan: handler(make_dataclass("Order", [("plan", plan)])),
        lambda plan: register(make_dataclass("Order", [("plan", plan)])),
    ],
)
@once
async def test_any_annotation_refuses_until_the_enum_is_plain(sim, plan, annotate):
    await use_as_earlier_release(sim)
    _kept = annotate(plan)
    for _ in range(2):
        with pytest.raises(StoreError, match=r"\.Plan .*@register\(plain=True\)"):
            await start(sim)
    register(plan, plain=True)
    await start(sim)


@pytest.mark.parametrize("leaves", ["tombstones", "history", "roster"])
@once
async def test_any_trace_of_an_earlier_host_counts(sim, plan, leaves):
    await use_as_earlier_release(sim, leaves=leaves)
    _kept = handler(plan)
    with pytest.raises(StoreError, match="plain=True"):
        await start(sim)


@once
async def test_so_does_the_row_of_a_crashed_host_with_the_same_name(sim, plan):
    await sim.start("new", entities=[Counter], store=STORE)
    await trio.sleep(5)
    await sim.crash("new")
    sim.store(STORE).execute("delete from ck_state where kind = '_fields'")
    _kept = handler(plan)
    with pytest.raises(StoreError, match="plain=True"):
        await start(sim)


@once
async def test_an_enum_whose_text_stays_needs_no_step(sim, plan):
    @dataclass
    class Broken:
        one: "Missing"  # noqa: F821

    await use_as_earlier_release(sim)
    _kept = (
        handler(pydantic.create_model("Order", plan=(plan, ...))),
        handler(StrEnum("Colour", "RED")),
        handler(Broken),
        in_task(int, plan),
    )
    await start(sim)


@once
async def test_only_the_first_start_is_checked(sim, plan):
    await use_as_earlier_release(sim)
    await start(sim)
    await start(sim, in_task(plan))


@once
async def test_a_new_store_is_exempt_also_when_an_entity_becomes_durable(sim, plan):
    _kept = handler(plan)
    node = await sim.start("plain", store=STORE)
    await node.store.save("counter", "ann", 0, 7)
    await sim.stop("plain")
    await start(sim)
    await start(sim, in_task(plan))
