"""An undo is held if the tries of its step have had different values. Times may differ."""

from collections import deque
from dataclasses import dataclass
from datetime import UTC, datetime

import pytest
import trio
from pydantic import BaseModel

from clusterkit import Undo
from tests.durable.tasks.sagas import once
from tests.durable.undo.trips import Trip, refuse
from tests.waiting import eventually


class StampedCharge(BaseModel):
    cents: int
    created: datetime


@dataclass(frozen=True)
class StampedFee:
    cents: int
    created: datetime


@dataclass(eq=False)
class StampedBill:
    fees: list[StampedFee]


FORMS = {
    "model": (StampedCharge, lambda c, t: StampedCharge(cents=c, created=t)),
    "nested": (StampedBill, lambda c, t: StampedBill([StampedFee(c, t)])),
    "value": (dict[str, tuple[int, datetime]], lambda c, t: {"fee": (c, t)}),
    "key": (dict[datetime, int], lambda c, t: {t: c}),
    "set": (set[StampedFee], lambda c, t: {StampedFee(c, t), StampedFee(1, t)}),
    "deque": (deque[StampedFee], lambda c, t: deque([StampedFee(c, t)])),
}


async def interrupted_order(sim, form, later_cents):
    """Kill the host during a step. The replay has another time, and then refuses the order."""
    annotation, make = FORMS[form]

    async def charge(_) -> None:
        await trip.effect("charge")

    async def refund(job, step: Undo[None], value: annotation) -> None:
        await trip.effect("refund")

    async def script(job, run):
        await run.step("charge", charge, value, undo=job.refund)
        refuse()

    trip, value = Trip(sim), make(500, datetime(2030, 1, 1, tzinfo=UTC))
    trip.cls.refund, trip.troubles["charge"] = refund, [20]
    await trip.begin(script)
    await trio.sleep(1)
    assert not trip.troubles["charge"]
    value = make(later_cents, datetime(2030, 1, 2, tzinfo=UTC))
    await trip.kill()
    return trip


@pytest.mark.parametrize("form", FORMS)
@once
async def test_another_time_holds_no_undo(sim, form):
    trip = await interrupted_order(sim, form, later_cents=500)
    await trip.end()
    assert trip.seen == ["charge", "refund"]


@pytest.mark.parametrize("form", FORMS)
@once
async def test_another_price_beside_that_time_holds_it(sim, form, caplog):
    trip = await interrupted_order(sim, form, later_cents=900)
    await eventually(lambda: "ArgumentsChanged" in caplog.text, 90)
    assert trip.seen == ["charge"]
