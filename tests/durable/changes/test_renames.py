"""What a waiting saga and its undos get after a deploy has renamed a function or a parameter."""

import pytest

from clusterkit import TaskRun, Undo, aio, call, saga
from clusterkit.actors import parameter_names
from tests.durable.tasks.sagas import events, once
from tests.promises import Promise

got = []


@pytest.fixture(autouse=True)
def _fresh_process():
    got.clear()
    parameter_names._log_rename.cache_clear()


class Order(aio.DurableEntity[None], kind="order"):
    arguments, undo = (500, "fr"), "refund"

    @saga(public=True, undo=True)
    async def checkout(self, run: TaskRun) -> None:
        undo = getattr(self, self.undo)
        await run.step("charge", self.charge, *self.arguments, undo=undo)
        await run.sleep("returns", 30)
        await run.until("never", lambda: False)

    @saga(public=True)
    async def greet(self, run: TaskRun, lang: str = "en") -> None:
        await run.sleep("a while", 30)

    @call
    async def send_back(self) -> None:
        await self.checkout.cancel()

    async def charge(self, *arguments: object) -> None: ...

    async def refund(self, step: Undo[None], amount: int, lang: str) -> None:
        got.append((amount, lang))


class Renamed(Order, kind="order"):
    arguments, undo = (600, "fr"), "give_back"

    async def give_back(self, step: Undo[None], amount: int, lang: str) -> None:
        got.append((amount, lang))

    refund = give_back


class Reordered(Renamed, kind="order"):
    arguments = "fr", 600

    async def give_back(self, step: Undo[None], lang: str, amount: int) -> None:
        got.append((amount, lang))

    refund = give_back


class Retyped(Renamed, kind="order"):
    arguments = "500", "fr"

    async def give_back(self, step: Undo[None], amount: str, lang: str) -> None:
        got.append((int(amount), lang))

    refund = give_back


class InEuros(Renamed, kind="order"):
    arguments = 5, "fr"

    async def give_back(self, step: Undo[None], euros: int, lang: str) -> None:
        got.append((100 * euros, lang))

    refund = give_back


class OtherProvider(Order, kind="order"):
    arguments, undo = (5, "fr"), "pay_back"

    async def pay_back(self, step: Undo[None], amount: int, lang: str) -> None:
        got.append((100 * amount, lang))


class WithLocale(Order, kind="order"):
    @saga(public=True)
    async def greet(self, run: TaskRun, locale: str = "en") -> None:
        await run.sleep("a while", 30)
        await run.update("greet", lambda: got.append(locale))

    async def refund(self, step: Undo[None], amount: int, locale: str = "en") -> None:
        got.append((amount, locale))


async def send_back_after_deploy(sim, new, keys):
    node = await sim.start("a", entities=[Order], store="db")
    for key in keys:
        await node.entity(Order, key).post(Order.checkout)
        await node.entity(Order, key).post(Order.greet, "fr")
    await sim.skip(5)
    await sim.stop("a")
    node = await sim.start("a", entities=[new], store="db")
    await sim.skip(60)
    for key in keys:
        await node.entity(new, key).call(new.send_back)
    await sim.skip(5)


@Promise("undo-arguments-and-retries")
@pytest.mark.parametrize("new", [Renamed, Reordered])
@once
async def test_a_renamed_undo_refunds_the_price_that_was_charged(sim, new, caplog):
    await send_back_after_deploy(sim, new, [1])
    assert got == [(500, "fr")]
    assert not events(caplog, "argument_renamed")


@Promise("replaced-undo-values")
@pytest.mark.parametrize("new", [Retyped, InEuros, OtherProvider])
@once
async def test_an_undo_that_takes_other_values_gets_those_of_the_replay(sim, new):
    await send_back_after_deploy(sim, new, [1])
    assert got == [(500, "fr")]


@Promise("new-parameter-name-is-rename")
@once
async def test_a_renamed_parameter_gets_its_value_and_is_logged_once(sim, caplog):
    await send_back_after_deploy(sim, WithLocale, [1, 2])
    assert got == ["fr", "fr", (500, "fr"), (500, "fr")]
    of_saga, of_undo = (one.getMessage() for one in events(caplog, "argument_renamed"))
    assert "keep lang until" in of_saga
    assert "amount, locale" in of_undo


class WithAlias(Order, kind="order"):
    give_back = Order.refund


@Promise("replaced-undo-values")
@pytest.mark.parametrize(("old", "amount"), [(Order, 500), (WithAlias, 600)])
@once
async def test_a_rollback_of_a_rename_needs_an_alias_to_keep_the_values(
    sim, old, amount
):
    node = await sim.start("a", entities=[Renamed], store="db")
    await node.entity(Renamed, 1).post(Renamed.checkout)  # charges 600
    await sim.skip(5)
    await sim.stop("a")
    node = await sim.start("a", entities=[old], store="db")
    await sim.skip(60)
    await node.entity(old, 1).call(old.send_back)
    await sim.skip(5)
    assert got == [(amount, "fr")]
