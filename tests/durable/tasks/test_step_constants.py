"""A step gets a constant as itself if that is frozen, or compares by identity."""

import sys
from dataclasses import dataclass, field
from functools import partial
from types import MappingProxyType, ModuleType

from pydantic import BaseModel

from clusterkit import DurableEntity, TaskRun, call, register, saga
from clusterkit.entities.constants import MOST_CONSTANTS
from clusterkit.sagas.steps.constant_instances import MOST_ENTRIES, _ConstantInstances
from tests.durable.tasks.sagas import once
from tests.store.nodes import node_with


@dataclass(frozen=True)
class Tariff:
    features: list[str]


class TariffModel(BaseModel, frozen=True):
    features: list[str]


@register(name="a constant depot")
@dataclass(eq=False)
class Depot:
    town: str


@dataclass
class Contract:
    tariffs: list[Tariff] = field(default_factory=list)


class Tariffs:
    STAFF = Tariff(["all"])


FREE, MODEL, DEPOT = Tariff(["mail"]), TariffModel(features=[]), Depot("york")
BY_COUNTRY = MappingProxyType({"fr": (Tariff(["minitel"]),)})
LONG_TABLE = [*range(MOST_CONSTANTS), Tariff(["last"])]
BLANK = Contract()
LATE = "tariffs_imported_late"


def constants():
    late = sys.modules[LATE].TRIAL
    return FREE, MODEL, DEPOT, Tariffs.STAFF, *BY_COUNTRY["fr"], LONG_TABLE[-1], late


class Subscriber(DurableEntity[Contract], kind="subscriber"):
    def __init__(self, given):
        self.given = given

    @saga(public=True)
    async def first(self, run: TaskRun) -> bool:
        return await run.step("equal", self.is_free, Tariff(["mail"]))

    @saga(public=True)
    async def compare(self, run: TaskRun) -> list[bool]:
        found = []
        for number, one in enumerate([*constants(), self.given]):
            nested = [Tariff([]), one], {"a": (one,)}, Contract([one])
            bound = partial(self.are_same, number, one)
            found.append(await run.step(f"step {number}", bound, *nested))
            found.append(await run.update(f"update {number}", bound, *nested))
        return found

    @saga(public=True)
    async def sign(self, run: TaskRun) -> None:
        await run.step("fill in", self.fill_in, BLANK)
        await run.update("keep", self.keep, FREE, LONG_TABLE[-1])

    def is_free(self, tariff) -> bool:
        return tariff is FREE

    def are_same(self, number, bound, listed, by_name, contract) -> bool:
        one = [*constants(), self.given][number]
        return one is bound is listed[1] is by_name["a"][0] is contract.tariffs[0]

    def fill_in(self, contract: Contract) -> Contract:
        contract.tariffs.append(FREE)
        return contract

    def keep(self, *tariffs) -> None:
        self.state.tariffs += tariffs

    @call
    def extend(self) -> list[list[str]]:
        for tariff in self.state.tariffs:
            tariff.features.append("phone")
        return [tariff.features for tariff in self.state.tariffs]


def subscribers():
    return [partial(Subscriber, Tariff(["given"]))]


async def check_constants(node, monkeypatch):
    subscriber = node.entity(Subscriber, "ann").within(60)
    await subscriber.post(Subscriber.first)
    assert not await subscriber.result(Subscriber.first)

    module = ModuleType(LATE)
    module.TRIAL = Tariff(["trial"])
    monkeypatch.setitem(sys.modules, LATE, module)
    await subscriber.post(Subscriber.compare)
    assert await subscriber.result(Subscriber.compare) == [True] * 16

    await subscriber.post(Subscriber.sign)
    await subscriber.result(Subscriber.sign)
    extended = await subscriber.call(Subscriber.extend)
    assert extended == [["mail", "phone"], ["last", "phone"]]
    assert not BLANK.tariffs
    assert (FREE.features, LONG_TABLE[-1].features) == (["mail"], ["last"])


@once
async def test_a_constant_is_itself_in_a_simulation(sim, monkeypatch):
    node = await sim.start("a", entities=subscribers(), store="db")
    await check_constants(node, monkeypatch)


async def test_a_constant_is_itself_on_a_real_node(tmp_path, monkeypatch):
    async with node_with(tmp_path / "store.db", entities=subscribers()) as node:
        await check_constants(node, monkeypatch)


def test_the_search_skips_a_huge_table_and_finds_what_is_beside_it(monkeypatch):
    search = _ConstantInstances(Tariff, __name__)
    for _ in range(2):  # the second module replaces the first
        module = ModuleType(LATE)
        module.TABLE = [Tariff([])] * (MOST_ENTRIES + 1)
        module.BY_NAME = {"trial": Tariff([])}
        monkeypatch.setitem(sys.modules, LATE, module)
        assert id(module.BY_NAME["trial"]) in search.current()
        assert id(module.TABLE[0]) not in search.current()
