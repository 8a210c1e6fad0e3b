"""A renamed step that has used its idempotency key stops its saga, and no correct saga stops."""

from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from functools import partial

import pytest
import trio
from pydantic import BaseModel

from clusterkit import Rejected
from tests.promises import Promise

from .families import Family
from .sagas import events, on_both_loops, once


@dataclass
class Card:
    number: str


class Shop(Family):
    """Its saga runs `steps(order, run)`, and then waits. `calls` has each key that was used."""

    def __init__(self, steps, loop="trio", **options):
        super().__init__(self.checkout, self.charge_as_child, loop, **options)
        self.steps_of_saga, self.is_new, self.error = steps, False, None
        shop = self

        def charge(self, *_, **__) -> None:
            shop.calls.append(self.message_id)
            if shop.error:
                raise shop.error

        def draw(self) -> None:
            shop.calls.append("drawn")

        self.cls.charge, self.cls.draw = charge, draw

    async def charge_as_child(self, _, run, cents):
        await run.step("charge", self.effect, "child")
        return cents

    async def checkout(self, order, run):
        await self.steps_of_saga(self, order, run)
        await run.sleep("packing", 8)

    @property
    def name(self):
        return "pay" if self.is_new else "charge"

    async def deploy(self, *, is_new=True):
        await trio.sleep(1)
        self.is_new = is_new
        await self.kill()
        await trio.sleep(8)


async def declined(shop, order, run):
    shop.error = Rejected()
    with pytest.raises(Rejected):
        await run.step(shop.name, order.charge, 500)


FORMS = {
    "step": lambda shop, order, run: run.step(shop.name, order.charge, 500),
    "no arguments": lambda shop, order, run: run.step(shop.name, order.charge),
    "record": lambda shop, order, run: run.step(shop.name, order.charge, Card("1")),
    "partial": lambda shop, order, run: run.step(shop.name, partial(order.charge, n=5)),
    "update": lambda shop, order, run: run.update(shop.name, order.charge, 500),
    "child": lambda shop, order, run: shop.child(order, run, 500, name=shop.name),
    "rejected": declined,
}


@Promise("renamed-step-stops-saga")
@on_both_loops
@pytest.mark.parametrize("form", FORMS)
@once
async def test_it_is_stuck_until_a_rollback(sim, caplog, form, loop):
    shop = Shop(FORMS[form], loop)
    await shop.start(sim)
    await shop.deploy()
    assert (len(shop.calls), shop.ends) == (1, [])
    [error] = {record.fields["error"] for record in events(caplog, "task_stuck")}
    assert "'charge'" in error
    assert "has done the work of the new step 'pay'; give that step its old" in error
    await shop.deploy(is_new=False)
    assert (await shop.end()).outcome == "done"
    assert len(shop.calls) == 1


@Promise("renamed-step-stops-saga")
@once
async def test_a_step_whose_try_has_failed_gets_no_second_key(sim):
    shop = Shop(FORMS["step"])
    shop.error = TimeoutError()
    await shop.start(sim)
    await shop.deploy()
    shop.error = None
    await shop.deploy(is_new=False)
    assert (await shop.end(within=600)).outcome == "done"
    assert len({*shop.calls}) == 1


async def sleeping(shop, order, run):
    await run.sleep("a week", 5)


async def expiring(shop, order, run):
    await run.until("paid", lambda: None, timeout=5)


async def timed_out(shop, order, run):
    with suppress(TimeoutError):
        async with run.timeout("a week", 5):
            await run.until("paid", lambda: None)


async def in_a_branch(shop, order, run):
    await shop.together(partial(run.sleep, "a week", 5), partial(run.sleep, "a day", 2))


@Promise("renamed-step-stops-saga")
@on_both_loops
@pytest.mark.parametrize("wait", [sleeping, expiring, timed_out, in_a_branch])
@once
async def test_a_step_before_a_stored_wait_may_be_removed(sim, caplog, wait, loop):
    async def steps(shop, order, run):
        if not shop.is_new:
            await run.step("first reminder", order.charge)
        await wait(shop, order, run)
        await run.step("second reminder", order.charge)
        await run.sleep("another week", 12)
        await run.step("last reminder", order.charge)

    shop = Shop(steps, loop)
    await shop.start(sim)
    await shop.deploy()
    await shop.deploy()
    assert (await shop.end(within=60)).outcome == "done"
    assert len(shop.calls) == len({*shop.calls}) == 3
    assert not events(caplog, "task_stuck")


async def behind_a_step(shop, order, run):
    for name in ["reserve", "pay"] if shop.is_new else ["charge", "reserve"]:
        await run.step(name, order.charge if name != "reserve" else int)


async def behind_a_new_wait(shop, order, run):
    if shop.is_new:
        await run.sleep("cooling off", 12)
    await run.step(shop.name, order.charge)


async def after_a_wait(shop, order, run):
    await run.until("ordered", lambda: True)
    await run.step(shop.name, order.charge)


async def into_a_timeout(shop, order, run):
    if not shop.is_new:
        await run.step("charge", order.charge)
    async with run.timeout("deadline", 3600):
        if shop.is_new:
            await run.step("pay", order.charge)
        await run.sleep("delivery", 5)


@Promise("renamed-step-stops-saga")
@on_both_loops
@pytest.mark.parametrize(
    "steps", [behind_a_step, behind_a_new_wait, after_a_wait, into_a_timeout]
)
@once
async def test_a_renamed_step_that_passes_no_stored_wait_stops_it(
    sim, caplog, steps, loop
):
    shop = Shop(steps, loop)
    await shop.start(sim)
    await shop.deploy()
    await shop.deploy()  # the new wait is now a stored one
    assert (len(shop.calls), shop.ends) == (1, [])
    assert events(caplog, "task_stuck")


@once
async def test_an_operator_lets_an_inserted_equal_step_run(sim):
    async def steps(shop, order, run):
        for name in ["deposit"] * shop.is_new + ["charge"]:
            await run.step(name, order.charge, 500)

    shop = Shop(steps)
    await shop.start(sim)
    await shop.deploy()
    assert len(shop.calls) == 1
    await shop.repair("retry")
    assert (await shop.end()).outcome == "done"
    assert len(shop.calls) == len({*shop.calls}) == 2


async def in_other_order(call, shop, order, run):
    for item in sorted("ab", reverse=shop.is_new):
        await run.step(f"serve {item}", *call(order, item))
        await run.sleep(f"pause {item}", 3)


async def repeated(shop, order, run):
    for number in range(2):
        await run.step(f"charge {number}", order.charge, 500)
        await run.sleep(f"pause {number}", 3)


async def in_branches(shop, order, run):
    async def later():
        await run.sleep("delay", 2)
        await run.step("second", order.charge, 500)

    await shop.together(later, partial(run.step, "first", order.charge, 500))


async def retried(shop, order, run):
    for number in range(2):
        shop.error = None if number else Rejected()
        with suppress(Rejected):
            return await run.step(f"try {number}", order.charge, 500)
        await run.sleep(f"pause {number}", 3)
    return None


async def inserted(shop, order, run):
    if shop.is_new:
        await run.step("deposit", order.charge, 100)
    await run.step("charge", order.charge, 500)


async def removed(shop, order, run):
    if not shop.is_new:
        await run.step("deposit", order.charge, 100)
    await run.sleep("pause", 3)
    await run.step("charge", order.charge, 500)


async def children(shop, order, run):
    for key in sorted("ab", reverse=shop.is_new):
        await shop.child(order, run, 500, key=key, name=key)
        await run.sleep(f"pause {key}", 3)


def closure(order, item):
    return [lambda: order.charge(item)]


CORRECT = {
    "repeated": repeated,
    "retried": retried,
    "inserted": inserted,
    "removed": removed,
    "children": children,
    "branches": in_branches,
    "no key": partial(in_other_order, lambda order, _: [order.draw]),
    "records": partial(in_other_order, lambda order, x: [order.charge, Card(x)]),
    "floats": partial(in_other_order, lambda order, x: [order.charge, ord(x) / 2]),
    "keywords": partial(in_other_order, lambda order, x: [partial(order.charge, x=x)]),
    "closures": partial(in_other_order, closure),
}


@pytest.mark.parametrize("form", CORRECT)
@once
async def test_alike_steps_stop_no_correct_saga(sim, caplog, form):
    shop = Shop(CORRECT[form])
    await shop.start(sim)
    await shop.deploy()
    assert (await shop.end(within=60)).outcome == "done"
    assert len(shop.calls) == 2
    assert not events(caplog, "task_stuck")


class Seat(BaseModel):
    row: int


Region = Enum("Region", "EAST WEST")
REGIONS = frozenset(Region)

ITEMS = {
    "texts": ({"a", "b"}, "fee {}"),
    "bare": ({"ann", "bob"}, "{}"),
    "numbers": ({1, 11}, "seat{} fee"),
    "members": (REGIONS, "fee {.name}"),
    "records": ([Card("1"), Card("2")], "fee {.number}"),
    "models": ([Seat(row=1), Seat(row=2)], "fee {.row}"),
    "rows": ([{"id": "x"}, {"id": "y"}], "fee {[id]}"),
}


async def fees(items, pattern, shop, order, run):
    for item in sorted(items, key=repr, reverse=shop.is_new):  # as a set may
        await run.step(name := pattern.format(item), order.charge, 500)
        await run.sleep(f"pause {name}", 3)


async def fees_of_constant(shop, order, run):
    for region in sorted(REGIONS, key=repr, reverse=shop.is_new):
        await shop.child(order, run, 500, name=f"fee {region}")
        await run.sleep(f"pause {region}", 3)


LOOPS = {name: partial(fees, *form) for name, form in ITEMS.items()}
LOOPS["constant"] = fees_of_constant


@pytest.mark.parametrize(
    ("form", "loop"), [*((form, "trio") for form in LOOPS), ("texts", "asyncio")]
)
@once
async def test_equal_steps_may_come_in_another_order(sim, caplog, form, loop):
    shop = Shop(LOOPS[form], loop)
    await shop.start(sim)
    await shop.deploy()
    assert (await shop.end(within=60)).outcome == "done"
    assert len(shop.calls) == 2
    assert not events(caplog, "task_stuck")


@Promise("renamed-step-stops-saga")
@pytest.mark.parametrize("old", ["charge {id}", "fee {number}", "fee {id} once"])
@once
async def test_a_step_that_is_renamed_in_a_loop_stops_its_saga(sim, caplog, old):
    async def steps(shop, order, run):
        lines = [{"id": "a", "count": 1}, {"id": "b", "count": 2}]
        lines[0]["all"] = lines
        for number, line in enumerate(lines, 1):
            pattern = "fee {id}" if shop.is_new else old
            await run.step(pattern.format(number=number, **line), order.charge, 500)

    shop = Shop(steps)
    await shop.start(sim)
    await shop.deploy()
    assert len(shop.calls) == 2
    assert events(caplog, "task_stuck")


@pytest.mark.parametrize("option", [{"secret": True}, {"is_saga": False}], ids=str)
@once
async def test_a_secret_saga_and_a_plain_task_store_no_digest(sim, option):
    shop = Shop(FORMS["step"], **option)
    await shop.start(sim)
    await trio.sleep(3)
    assert shop.steps()["charge"].notes.work is None
