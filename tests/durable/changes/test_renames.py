"""What a waiting saga and its undos get after a deploy has changed a function or a value."""

from datetime import UTC, datetime

import pytest
import trio

from clusterkit import TaskRun, Undo, aio, call, saga
from clusterkit.sagas import repairs
from tests.durable.tasks.sagas import events, once
from tests.durable.undo.trips import Trip, refuse
from tests.promises import Promise
from tests.waiting import eventually

got = []


@pytest.fixture(autouse=True)
def _fresh_process():
    got.clear()


class Order(aio.DurableEntity[None], kind="order"):
    arguments, undo = (500, "fr"), "refund"

    @saga(public=True, undo=True)
    async def checkout(self, run: TaskRun) -> None:
        undo = getattr(self, self.undo)
        await run.step("charge", self.charge, *self.arguments, undo=undo)
        await run.sleep("returns", 30)
        await run.until("never", lambda: False)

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


class Corrected(Order, kind="order"):
    undo = "void"

    async def void(self, step: Undo[None], amount: int, lang: str) -> None:
        got.append("voided")


async def deploy(sim, cls):
    await sim.stop("a")
    node = await sim.start("a", entities=[cls], store="db")
    await sim.skip(120)
    return node.entity(cls, 1)


async def send_back_after_deploy(sim, old, new, *, has_mark=True):
    node = await sim.start("a", entities=[old], store="db")
    await node.entity(old, 1).post(old.checkout)
    await sim.skip(15)
    if not has_mark:
        db = sim.store("db")
        [(data,)] = db.execute("select data from ck_answer where id like '%(undo)%'")
        assert b',"mark":"**"' in data
        db.execute(
            "update ck_answer set data = :data where id like '%(undo)%'",
            data=data.replace(b',"mark":"**"', b""),
        )
    await (await deploy(sim, new)).call(new.send_back)
    await sim.skip(5)


@Promise("undo-arguments-and-retries")
@Promise("replaced-undo-values")
@pytest.mark.parametrize("new", [Renamed, Reordered, OtherProvider])
@once
async def test_a_renamed_undo_refunds_the_price_that_was_charged(sim, new):
    await send_back_after_deploy(sim, Order, new)
    assert got == [(500, "fr")]


@once
async def test_another_undo_with_the_same_values_replaces_the_stored_one(sim):
    await send_back_after_deploy(sim, Order, Corrected)
    assert got == ["voided"]


@Promise("replaced-undo-values")
@pytest.mark.parametrize(
    ("old", "new", "has_mark"),
    [
        (Order, Retyped, True),
        (Order, InEuros, True),
        (Order, InEuros, False),
        (Renamed, Order, True),
    ],
)
@once
async def test_an_undo_waits_for_a_function_that_takes_its_values(
    sim, old, new, has_mark
):
    await send_back_after_deploy(sim, old, new, has_mark=has_mark)
    assert got == []
    await deploy(sim, old)
    assert got == [old.arguments]


async def interrupted_charge(sim, first, then, *, fails=True):
    """Kill the host in the first try of a step, and give the next try other arguments."""

    async def charge(price: str, at: datetime) -> None:
        await trip.effect(price)

    async def refund(job, step: Undo[None], price: str, at: datetime) -> None:
        await trip.effect(f"-{price}")

    async def script(job, run):
        now = datetime.fromtimestamp(sim.wall(), UTC)
        await run.step("charge", charge, price, now, undo=job.refund)
        if fails:
            refuse()

    trip, price = Trip(sim), first
    trip.cls.refund, trip.troubles[first] = refund, [60]
    await trip.begin(script)
    await trio.sleep(1)
    price = then
    await trip.kill()
    return trip


@Promise("replaced-undo-values")
@pytest.mark.parametrize(
    ("action", "seen"), [("retry", ["c", "-c"]), ("cancel", ["c"])]
)
@once
async def test_an_undo_is_held_if_the_tries_of_its_step_had_other_values(
    sim, action, seen, caplog
):
    trip = await interrupted_charge(sim, "b", "c")
    await eventually(lambda: events(caplog, "step_held"))
    await trip.kill()
    await trio.sleep(60)
    assert trip.seen == ["c"]
    assert "`tasks retry` runs the undo" in events(caplog, "step_held")[0].getMessage()
    [(id_,)] = trip.rows("select id from ck_task")
    assert await repairs.request(trip.node._runtime, "job/p", action, id_, 5)
    await trip.end()
    assert trip.seen == seen


@once
async def test_a_corrected_value_needs_no_operator_if_nothing_is_undone(sim):
    trip = await interrupted_charge(sim, "b", "c", fails=False)
    assert ((await trip.end()).outcome, trip.seen) == ("done", ["c"])


@once
async def test_another_time_holds_no_undo(sim):
    trip = await interrupted_charge(sim, "a", "a")
    await trip.end()
    assert trip.seen == ["a", "-a"]
