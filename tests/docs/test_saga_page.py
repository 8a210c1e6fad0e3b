"""The checkout, the trip, the parcel and the agent of "Sagas" do what that page says."""

from __future__ import annotations

import asyncio  # noqa: TID251
import importlib
import logging
import sys
from datetime import timedelta
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from clusterkit import Rejected, TaskRun, saga
from clusterkit.testing import simulated

from .checkouts import ROOT, run_python

EXAMPLES = ROOT / "docs" / "examples"
HOUR, DAY = timedelta(hours=1), timedelta(days=1)

one_seed = simulated(seeds=[0])


@pytest.fixture
def load(monkeypatch):
    """Return a function that imports an example for the length of a test."""
    monkeypatch.setenv("PYDANTIC_AI_NO_VERSION_CHECK", "1")
    monkeypatch.syspath_prepend(EXAMPLES)
    monkeypatch.syspath_prepend(EXAMPLES / "agent")
    yield importlib.import_module
    for name in (
        "checkout",
        "checkout_outage",
        "parcel",
        "trip",
        "trip_cancels",
        "adapter",
        "support",
        "support_crashes",
    ):
        sys.modules.pop(name, None)


def warnings_in(caplog):
    return {r.event for r in caplog.records if r.levelno >= logging.WARNING}


@pytest.fixture
def shop(load):
    example = load("checkout_outage")
    return SimpleNamespace(Order=example.Order, Payments=example.FlakyPayments)


@pytest.mark.parametrize("delay", [timedelta(0), DAY], ids=["early", "parked"])
@pytest.mark.parametrize(
    ("verdict", "status", "booked"),
    [("confirmed", "done", [500]), ("aborted", "failed", [500, -500])],
)
@one_seed
async def test_first_verdict_decides_an_order(
    sim, shop, delay, verdict, status, booked
):
    cls, payments = shop.Order, shop.Payments()
    order = await sim.entity(partial(cls, payments))
    await order.call(cls.place, 500)
    await sim.skip(delay)
    assert await order.call(cls.decide, verdict) == verdict
    assert await order.call(cls.decide, "expired") == verdict
    await sim.skip(HOUR)
    await order.call(cls.place, 500)
    await sim.skip(HOUR)
    assert await order.call(cls.status) == status
    assert list(payments.booked.values()) == booked


@one_seed
async def test_bad_card_is_tried_once(sim, shop):
    keys = []

    async def charge(cents, *, key):
        keys.append(key)
        raise Rejected("the card has expired")

    order = await sim.entity(partial(shop.Order, SimpleNamespace(charge=charge)))
    await order.call(shop.Order.place, 500)
    await sim.skip(DAY)
    assert await order.call(shop.Order.status) == "failed"
    assert len(keys) == 1


@one_seed
async def test_outage_logs_retries_and_no_crash(sim, shop, caplog):
    payments = shop.Payments()
    payments.is_down = True
    order = await sim.entity(partial(shop.Order, payments))
    await order.call(shop.Order.place, 500)
    await sim.skip(HOUR)
    assert warnings_in(caplog) == {"step_retried"}


WHOLE = ["car", "hotel", "seat", "ticket"]


@pytest.mark.parametrize(
    ("seconds", "status", "booked"),
    [(1, "undone", []), (3, "booked", WHOLE), (5, "booked", WHOLE)],
)
@one_seed
async def test_cancel_undoes_a_trip_until_its_ticket(
    sim, load, seconds, status, booked, caplog
):
    example = load("trip_cancels")
    cls, agency = example.Trip, example.SlowAgency()
    trip = await sim.entity(partial(cls, agency))
    await trip.call(cls.begin)
    await trio.sleep(seconds)
    assert len(agency.booked) >= 3
    await trip.call(cls.cancel)
    await sim.skip(HOUR)
    assert await trip.call(cls.status) == status
    assert sorted(agency.booked.values()) == booked
    assert not warnings_in(caplog)


@pytest.mark.parametrize(
    ("failing", "error"),
    [("car", Rejected), ("car", ConnectionError), ("ticket", Rejected)],
    ids=["sold out", "deadline", "no ticket"],
)
@one_seed
async def test_a_trip_that_fails_is_undone(sim, load, failing, error):
    example = load("trip_cancels")

    class Agency(example.SlowAgency):
        async def reserve(self, part, *, key):
            if part != failing or error is not Rejected:
                await super().reserve(part, key=key)
            if part == failing:
                raise error("sorry")

    cls, agency = example.Trip, Agency()
    trip = await sim.entity(partial(cls, agency))
    await trip.call(cls.begin)
    await sim.skip(HOUR)
    assert await trip.call(cls.status) == "undone"
    assert agency.booked == {}
    assert len(agency.voided) >= 2


@pytest.mark.parametrize("seconds", [3, 1, 5, 60])
@one_seed
async def test_a_cancelled_parcel_is_paid_or_never_shipped(sim, load, seconds, caplog):
    effects = []

    def service(name):
        async def act(*_, key=None):
            effects.append(name)
            await asyncio.sleep(2)

        return act

    services = {name: service(name) for name in ("hold", "ship", "capture", "void")}
    cls = load("parcel").Parcel
    parcel = await sim.entity(partial(cls, SimpleNamespace(**services)))
    await parcel.post(cls.order, 500)
    await trio.sleep(seconds)
    await parcel.call(cls.cancel)
    await sim.skip(HOUR)
    assert (await parcel.call(cls.status), effects) == (
        ("undone", ["hold", "void"])
        if seconds < 2
        else ("paid", ["hold", "ship", "capture"])
    )
    assert not warnings_in(caplog)


@pytest.mark.parametrize(("remedy", "shipments"), [("new saga", 1), ("in place", 2)])
@one_seed
async def test_only_a_new_saga_safely_gets_a_final_child(sim, load, remedy, shipments):
    shipped, captured = [], []
    is_bank_down = True

    class Shop:
        async def hold(self, order, cents, *, key):
            pass

        async def ship(self, order, *, key):
            shipped.append(order)

        async def capture(self, order, *, key):
            if is_bank_down:
                raise OSError("the bank is down")
            captured.append(order)

    in_place = load("parcel").Parcel

    class Old(in_place):
        @saga(public=True, undo=True)
        async def order(self, run: TaskRun, cents: int) -> None:
            await run.step("hold", self.hold, cents, undo=self.void)
            await run.step("ship", self.ship, final=True)
            await run.step("capture", self.capture)

    class WithNewSaga(Old):
        @saga(public=True, undo=True)
        async def order_v2(self, run: TaskRun, cents: int) -> None:
            await run.step("hold", self.hold, cents, undo=self.void)
            me = self.node.entity(WithNewSaga, self.key)
            await run.child("fulfil", me, WithNewSaga.fulfil, final=True)

    node = await sim.start("old", entities=[partial(Old, Shop())], store="db")
    await node.entity(Old, "open").post(Old.order, 500)
    await trio.sleep(2)
    await sim.stop("old")
    assert (shipped, captured) == (["open"], [])

    is_bank_down = False
    cls, order = {
        "new saga": (WithNewSaga, WithNewSaga.order_v2),
        "in place": (in_place, in_place.order),
    }[remedy]
    node = await sim.start("new", entities=[partial(cls, Shop())], store="db")
    await node.entity(cls, "new").post(order, 500)
    await trio.sleep(30)
    assert sorted(shipped) == ["new"] + ["open"] * shipments
    assert sorted(captured) == ["new", "open"]


def test_adapter_has_under_a_hundred_lines() -> None:
    assert len((EXAMPLES / "agent" / "adapter.py").read_text().splitlines()) < 100


def test_agent_outlives_two_kills() -> None:
    example = EXAMPLES / "agent" / "support_crashes.py"
    run = run_python(example, PYDANTIC_AI_NO_VERSION_CHECK="1")
    assert (run.stdout, run.stderr, run.returncode) == ("all seeds pass\n", "", 0)


@pytest.fixture
def agent(load):
    """Return a function that opens a ticket, whose model gives the answers in order.

    An answer is an error to raise, a list of tool calls, or None to quote the results
    of the tools.
    """
    example, ai = load("support_crashes"), load("pydantic_ai")

    async def open_ticket(sim, *answers):
        left, shop = list(answers), example.FakeShop()

        async def answer(messages, info):
            calls = left.pop(0)
            if isinstance(calls, Exception):
                raise calls
            if calls is None:
                parts = [part for request in messages[2::2] for part in request.parts]
                text = " | ".join(str(part.content) for part in parts)
                return ai.ModelResponse([ai.TextPart(text)])
            return ai.ModelResponse([ai.ToolCallPart(*call) for call in calls])

        cls = example.Ticket
        ticket = await sim.entity(partial(cls, example.FunctionModel(answer), shop))
        await ticket.call(cls.open, "Help!")
        await trio.sleep(10)
        return cls, ticket, shop

    return open_ticket


REFUND = ("refund", {"order": "7", "cents": 500})


@pytest.mark.parametrize("is_denied", [True, False], ids=["denied", "expired"])
@one_seed
async def test_agent_refunds_nothing_without_an_approval(sim, agent, is_denied):
    cls, ticket, shop = await agent(sim, [REFUND], None)
    (request,) = await ticket.call(cls.requests)
    if is_denied:
        await ticket.call(cls.decide, request, approve=False)
    await sim.skip(HOUR if is_denied else 4 * DAY)
    with pytest.raises(Rejected):
        await ticket.call(cls.decide, request, approve=True)
    assert await ticket.call(cls.outcome) == ("done", "The tool call was denied.")
    assert shop.refunds == []


@one_seed
async def test_agent_keeps_parallel_results_and_errors_while_parked(sim, agent, load):
    busy = load("pydantic_ai").ModelHTTPError(503, "script")
    both = [("look_up", {"order": order}) for order in "87"]
    cls, ticket, shop = await agent(sim, busy, both, [REFUND], None)
    await sim.skip(DAY)
    shop.total = None  # a repeated step would fail
    (request,) = await ticket.call(cls.requests)
    await ticket.call(cls.decide, request, approve=True)
    await sim.skip(HOUR)
    answer = "There is no order 8. | 500 | refunded"
    assert await ticket.call(cls.outcome) == ("done", answer)
    assert shop.refunds == [("7", 500)]


@one_seed
async def test_agent_fails_on_a_request_that_no_retry_mends(sim, agent, load):
    too_long = load("pydantic_ai").ModelHTTPError(400, "script")
    cls, ticket, _ = await agent(sim, too_long, None)
    assert await ticket.call(cls.outcome) == ("failed", "")
