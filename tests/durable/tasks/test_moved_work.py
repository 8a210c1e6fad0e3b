"""A saga whose finished work has moved to another step is stuck, in any process."""

import random
from enum import IntEnum, StrEnum
from functools import partial
from itertools import permutations

import pytest
import trio

from clusterkit import Rejected
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.waiting import until

from .families import Family
from .sagas import Saga, events, on_both_loops, once

FORMS = ["step", "update", "child", "branches", "partial", "rejected"]
NUMBERED = {
    "index": lambda n: n,
    "index of branches": lambda n: n,
    "from 1": lambda n: n + 1,
    "text": lambda n: f"payroll-{n}",
    "nested": lambda n: {"line": n},
}


class Payroll(Family):
    """Pays `payees` in numbered steps. The first process hangs after `limit` of them."""

    def __init__(self, form, loop, payees, limit, **options):
        super().__init__(self.pay_all, self.pay_as_child, loop, **options)
        self.form, self.payees, self.limit = form, payees, limit

    def pay(self, payee: int, *_) -> None:
        self.calls.append(payee)
        if self.form == "rejected":
            raise Rejected

    async def pay_as_child(self, _, run, payee):
        await run.step("pay", self.pay, payee)
        return payee

    async def pay_one(self, order, run, n, payee):
        if n >= self.limit:
            await self.sleep(1000)
        if self.form == "child":
            await self.child(order, run, payee, name=f"pay {n}")
        elif self.form == "partial":
            await run.step(f"pay {n}", partial(self.pay, payee))
        elif self.form in NUMBERED:
            await run.step(f"pay {n}", self.pay, payee, NUMBERED[self.form](n))
        elif self.form == "update":
            await run.update(f"pay {n}", self.pay, payee)
        else:
            try:
                await run.step(f"pay {n}", self.pay, payee)
            except Rejected:
                return

    async def pay_all(self, order, run):
        steps = [partial(self.pay_one, order, run, *x) for x in enumerate(self.payees)]
        if self.form.endswith("branches"):
            await self.together(*reversed(steps))  # the new steps begin first
        else:
            for step in steps:
                await step()

    async def go_on_with(self, payees):
        await trio.sleep(3)
        self.payees, self.limit = payees, len(payees)
        await self.kill()
        await trio.sleep(10)


@pytest.mark.usefixtures("loop_timers")
@Promise("bug-makes-saga-stuck")
@on_both_loops
@pytest.mark.parametrize("form", FORMS)
@simulated(seeds=range(3))
async def test_no_order_pays_twice_or_ends_with_a_payee_left(sim, form, loop):
    rng = random.Random(f"{sim.seed} {form} {loop}")
    first = [*range(1, rng.randint(3, 7))]
    second, limit = rng.sample(first, len(first)), rng.randint(1, len(first) - 1)
    payroll = Payroll(form, loop, first, limit)
    await payroll.start(sim)
    await payroll.go_on_with(second)
    assert len(payroll.calls) == len({*payroll.calls})
    if first[:limit] == second[:limit]:
        assert sorted(payroll.calls) == first
    assert bool(payroll.ends) == (first[:limit] == second[:limit])


@pytest.mark.usefixtures("loop_timers")
@Promise("bug-makes-saga-stuck")
@pytest.mark.parametrize("form", NUMBERED)
@simulated(seeds=range(3))
async def test_an_index_among_the_arguments_hides_no_move(sim, form):
    rng = random.Random(f"{sim.seed} {form}")
    first = [*range(101, rng.randint(103, 107))]
    second, limit = rng.sample(first, len(first)), rng.randint(1, len(first) - 1)
    payroll = Payroll(form, "asyncio", first, limit)
    await payroll.start(sim)
    await payroll.go_on_with(second)
    assert len(payroll.calls) == len({*payroll.calls})
    assert bool(payroll.ends) == ({*first[:limit]} == {*second[:limit]})


@Promise("bug-makes-saga-stuck")
@pytest.mark.parametrize("form", ["step", "partial", "index"])
@pytest.mark.parametrize("base", [StrEnum, IntEnum])
@once
async def test_members_of_an_enum_hide_no_move(sim, base, form):
    first, second = base("Payee", "ANN BOB", start=101)
    payroll = Payroll(form, "trio", [first, second], 1)
    await payroll.start(sim)
    await payroll.go_on_with([second, first])
    assert (payroll.calls, payroll.ends) == ([first], [])


@pytest.mark.usefixtures("loop_timers")
@once
async def test_a_deploy_may_change_the_items_of_numbered_steps(sim):
    payroll = Payroll("index", "asyncio", [101, 102, 103], 2)
    await payroll.start(sim)
    await payroll.go_on_with([201, 202, 203])
    assert (payroll.calls, len(payroll.ends)) == ([101, 102, 203], 1)


@pytest.mark.usefixtures("loop_timers")
@Promise("bug-makes-saga-stuck")
@pytest.mark.parametrize("mend", ["order", "retry"])
@once
async def test_it_is_stuck_until_the_order_returns_or_an_operator_accepts(
    sim, caplog, mend
):
    payroll = Payroll("step", "asyncio", [1, 2, 3], 1)
    await payroll.start(sim)
    await payroll.go_on_with([2, 1, 3])
    message = events(caplog, "task_stuck")[0].getMessage()
    assert "has run with the arguments that 'pay 1' now gets" in message
    await payroll.go_on_with([3, 2, 1])
    assert payroll.calls == [1]
    if mend == "order":
        await payroll.go_on_with([1, 2, 3])
    else:
        await payroll.repair("retry")
    assert (await payroll.end(within=600)).outcome == "done"
    assert payroll.calls == {"order": [1, 2, 3], "retry": [1, 2, 1]}[mend]


@once
async def test_a_plain_task_logs_it_and_goes_on(sim, caplog):
    payroll = Payroll("step", "asyncio", [1, 2], 1, is_saga=False)
    await payroll.start(sim)
    await payroll.go_on_with([2, 1])
    assert (await payroll.end()).outcome == "done"
    assert len(events(caplog, "task_diverged")) == 1


@pytest.mark.parametrize("change", ["constant", "secret"])
@once
async def test_other_arguments_alone_are_no_divergence(sim, change):
    is_new = False

    def charge(*_) -> None:
        saga.calls.append("charge")

    def ship(_) -> None:
        saga.calls.append("ship")

    async def script(_, run):
        currency = ["eur"] * (is_new and change == "constant")
        await run.step("charge", charge, "order", *currency)
        await run.sleep("pack", 100)
        await run.step("ship", ship, "order")

    saga = Saga(script, is_saga=True, secret=change == "secret")
    await saga.start(sim)
    await saga.parked()
    is_new = True
    await saga.kill()
    await sim.skip(100)
    assert (await saga.end()).outcome == "done"
    assert saga.calls == ["charge", "ship"]


DAYS = "friday", "saturday", "sunday"


@pytest.mark.parametrize("order", ["".join(one) for one in permutations("abc")])
@once
async def test_steps_with_fixed_names_pay_nobody_twice(sim, order):
    people = [*"abc"]  # stands for a set

    async def script(_, run):
        for day, person in zip(DAYS, people, strict=True):
            if day == "sunday" and run.attempt == 1:
                await saga.sleep(1000)
            await run.step(f"pay {day}", saga.effect, person)

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    await until(lambda: len(saga.calls) == 2)
    await trio.sleep(1)
    people[:] = order
    await saga.kill()
    await sim.skip(100)
    assert len(saga.calls) == len({*saga.calls})
    assert order != "abc" or saga.calls == people


@once
async def test_a_step_that_takes_an_earlier_result_charges_nobody_twice(sim):
    """Up to the second charge, only finished steps get each other's arguments.

    A new price looks the same, so the check cannot let that pass.
    """
    guests = [*"abc"]  # stands for a set

    def book(guest: str) -> str:
        return f"booking of {guest}"

    def charge(guest: str, _booking: str) -> None:
        saga.calls.append(guest)

    async def script(_, run):
        for day, guest in zip(DAYS, guests, strict=True):
            booking = await run.step(f"book {day}", book, guest)
            await run.sleep(f"time to object on {day}", 100)
            await run.step(f"charge {day}", charge, guest, booking)

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    await trio.sleep(150)
    guests[:] = "cab"
    await saga.kill()
    await sim.skip(1000)
    assert saga.calls == ["a"]


@Promise("bug-makes-saga-stuck")
@once
async def test_a_new_price_can_make_it_stuck_and_a_retry_repeats_nothing(sim, caplog):
    price = 10

    def charge(cents: int) -> None:
        saga.calls.append(cents)

    async def script(_, run):
        await run.step("charge january", charge, price)
        await run.step("charge february", charge, 2 * price)
        await run.sleep("a month", 100)
        await run.step("charge march", charge, 3 * price)

    saga = Saga(script, is_saga=True)
    await saga.start(sim)
    await saga.parked()
    price = 20
    await saga.kill()
    await sim.skip(200)
    assert events(caplog, "task_stuck")
    assert saga.calls == [10, 20]
    await saga.repair("retry")
    assert (await saga.end(within=600)).outcome == "done"
    assert saga.calls == [10, 20, 60]
