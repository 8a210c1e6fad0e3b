"""Operators see each saga that a rule has stopped, and no command for many overrides a rule."""

import re
from dataclasses import dataclass
from functools import partial
from html import unescape

import pytest
import trio

from clusterkit import DurableEntity, Rejected, Undo, call, saga, task
from clusterkit.cli.output.tables import Style
from clusterkit.cli.output.tasks import tasks_text
from clusterkit.metrics import Metrics
from tests.durable.diaries import once
from tests.durable.failures.releases import HOUR, Release
from tests.fronts.web.dashboard.pages import Page
from tests.operation.metrics.samples import total

from .batches import tasks
from .repairs import request

STORE = "app.db"


@dataclass
class Parcel:
    receipt: str = ""


def release(world, *, is_new):
    """Return an order that meets the hold which its key names."""

    class Order(DurableEntity[int], kind="order"):
        @saga(public=True, undo=True, queue=True, grace=0.1)
        async def work(self, run, is_child: bool = False) -> None:
            if not is_child:
                await SCRIPTS[self.key.rstrip("2")](self, run)

        @saga(public=True, undo=True)
        async def ship(self, run) -> None:
            await run.step("ship", self.act, final=True)

        @task(durable=True, public=True)
        async def export(self, run) -> None:
            await world.kill()

        if is_new:
            price = 600

            @saga(public=True)
            async def bill(self, run, cents: int) -> None:
                await run.sleep("month", 720 * HOUR)

            async def refund(self, charge: Undo[None], cents: int) -> None: ...

        else:
            price = 500

            @saga(public=True)
            async def bill(self, run, euros: int) -> None:
                await run.sleep("month", 720 * HOUR)

            async def give_back(self, charge: Undo[None], cents: int) -> None: ...

        @call
        async def abort(self) -> None:
            await self.work.cancel()

        async def act(self) -> None: ...

        async def pay(self, cents: int) -> None: ...

        async def note(self, parcel: Parcel) -> None:
            parcel.receipt = "paid"

        async def charge(self, cents: int) -> None:
            raise OSError

        async def void(self, charge: Undo[None], cents: int) -> None:
            world.voided.append(cents)

        async def revoke(self, child: Undo[None], is_child: bool) -> None:
            assert child.message_id

        def at(self, key):
            return self.node.entity(Order, key)

    return Order


async def changed_argument(order, run):
    await run.step("note", order.note, Parcel())


async def changed_price(order, run):
    await run.step("charge", order.charge, order.price, undo=order.void)


async def missing_undo(order, run):
    undo = getattr(order, "give_back", None) or order.refund
    await run.step("charge", order.pay, order.price, undo=undo)
    await run.sleep("month", 720 * HOUR)


async def two_finals(order, run):
    await run.step("ship", order.act, final=True)
    await run.step("capture", order.act, final=True)


async def final_in_child(order, run):
    await run.child("ship", order.at("depot"), type(order).ship)
    await run.step("mail", order.act)


async def deadlock(order, run):
    await run.step("read", order.act)
    await run.sleep("bank", 1)
    other = order.at("deadlock" if order.key == "deadlock2" else "deadlock2")
    await run.child("credit", other, type(order).work, True)


async def timer(order, run):
    with trio.move_on_after(HOUR):
        await run.sleep("month", 720 * HOUR)


async def id_in_turn(order, run):
    async with run.turn():
        assert order.message_id


async def id_of_child(order, run):
    child = order.at("depot"), type(order).work, True
    await run.child("book", *child, undo=order.revoke)
    await run.sleep("month", 720 * HOUR)


async def repeated_name(order, run):
    while True:
        try:
            await run.step("same", order.act)
        except Exception:
            continue


# The state of each saga, and words of its remedy.
HOLDS = {
    changed_argument: ("held", "change a copy"),
    changed_price: ("held", "`tasks retry`"),
    missing_undo: ("retrying", "keep it until"),
    two_finals: ("stuck", "run.sleep("),
    final_in_child: ("stuck", "final=False"),
    deadlock: ("held", "reentrant=True"),
    timer: ("stuck", "run.timeout"),
    id_in_turn: ("stuck", "run.step"),
    id_of_child: ("retrying", "self.message_id"),
    repeated_name: ("stuck", "do not catch"),
}
SCRIPTS = {script.__name__: script for script in HOLDS}
EXPECTED = {script.__name__: hold for script, hold in HOLDS.items()} | {
    "renamed": ("stuck", "`/`"),
    "deadly": ("stuck", "`tasks retry`"),
}


async def shop(sim, *keys):
    """Start the sagas of some keys, deploy the new release, and cancel those that must undo."""
    world = Release(sim)
    world.voided, world.metrics = [], Metrics()
    old, new = release(world, is_new=False), release(world, is_new=True)
    node = await sim.start("a", entities=[old], store=STORE)
    for key in keys:
        if key != "deadly":
            start = (old.bill, 5) if key == "renamed" else (old.work,)
            await node.entity(old, key).post(*start)
    if "deadlock" in keys:
        await node.entity(old, "deadlock2").post(old.work)
    await trio.sleep(3)
    await sim.stop("a")
    node = await sim.start("a", entities=[new], store=STORE, middleware=[world.metrics])
    await trio.sleep(10)
    for key in {"changed_price", "missing_undo", "id_of_child"}.intersection(keys):
        await node.entity(new, key).call(new.abort)
    if "deadly" in keys:
        await node.entity(new, "deadly").post(new.export)
    await world.live(HOUR if "deadly" in keys else 10, awake=5, skip=300)
    return world


@pytest.mark.parametrize("key", EXPECTED)
@once
async def test_each_view_shows_a_hold_with_its_remedy(sim, key):
    world, (state, remedy) = await shop(sim, key), EXPECTED[key]
    if state == "retrying":
        await world.live(HOUR, awake=1, skip=240)
    await trio.sleep(25)
    listed = await tasks(world.node, "list", failed=True)
    [found] = listed["tasks"]
    assert (found["key"], found["state"]) == (key, state)

    grouped = await tasks(world.node, "groups")
    texts = [tasks_text(one, Style()) for one in (listed, grouped)]
    page = partial(Page(world.node).html, entities="order")
    for html in await page(), await page(key=key, task=str(found["id"])):
        texts.append(unescape(re.sub("<[^>]*>", "", html.partition("<dialog")[0])))
    for text in texts:
        assert state in text
        assert remedy in text, found["step"]["error"]

    # The series of the alerts `ClusterkitStepFailing` and `ClusterkitTaskStuck`.
    if state == "retrying":
        assert total(world.metrics, "step_stuck_retries_total", kind="order")
    else:
        assert total(world.metrics, "tasks_stuck", kind="order", state=state) == 1


@pytest.mark.parametrize("way", ["kind", "one request", "group", "dashboard"])
@pytest.mark.parametrize("key", ["deadlock", "changed_price"])
@once
async def test_a_retry_of_many_skips_a_decision_and_says_so(sim, key, way):
    world = await shop(sim, key, "changed_argument")
    node, hint = world.node, f"is skipped, .*`tasks retry --of order/{key}`"
    [found] = (await tasks(node, "list", of=f"order/{key}", failed=True))["tasks"]
    if way == "dashboard":
        named = {"group": found["group"], "tasks": [[key, found["id"]]]}
        done = await request(node, "repair_group", "order/", action="retry", **named)
        assert re.search(hint, done["failures"][0]["error"])
        html = await Page(node).html(entities="order", key=key, task=str(found["id"]))
        assert 'data-explanation="retry decision"' in html
    else:
        values = {"group": found["group"]} if way == "group" else {"of": "order"}
        send = world.tasks if way == "one request" else partial(tasks, node)
        with pytest.raises(Rejected, match=f": {int(way != 'group')}; 1 not, .*{hint}"):
            await send("retry", **values)
    await trio.sleep(10)
    assert [found] == (await tasks(node, "list", of=f"order/{key}", failed=True))[
        "tasks"
    ]
    assert not world.voided

    await tasks(node, "retry", of=f"order/{key}")
    await trio.sleep(10)
    assert [t["key"] for t in (await world.tasks())["tasks"]] == ["changed_argument"]
    assert world.voided == [600] * (key == "changed_price")


class Bare(DurableEntity[int], kind="order"):
    pass


class WithAnother(DurableEntity[int], kind="order"):
    @saga(public=True)
    async def another(self, run) -> None: ...


@pytest.mark.parametrize("without", [Bare, WithAnother])
@pytest.mark.parametrize("way", ["entity", "kind", "timeline", "dashboard"])
@once
async def test_no_cancel_drops_the_undos_of_a_saga_that_its_host_lacks(
    sim, without, way
):
    world = Release(sim)
    world.voided = []
    cls = release(world, is_new=False)
    node = await sim.start("a", entities=[cls], store=STORE)
    await node.entity(cls, "changed_price").post(cls.work)
    await node.entity(cls, "deadlock").post(cls.work)  # it has no undo to run
    await trio.sleep(0.5)
    await sim.stop("a")
    node = await sim.start("a", entities=[without], store=STORE)
    found, harmless = (await world.tasks())["tasks"]
    name, refusal = "order/changed_price", "has steps to undo.*deploy a release"
    if way == "dashboard":
        named = {"group": found["group"], "tasks": [[found["key"], found["id"]]]}
        done = await request(node, "repair_group", "order/", action="cancel", **named)
        assert re.search(refusal, done["failures"][0]["error"])
    else:
        cancel = {
            "entity": partial(tasks, node, "cancel", of=name),
            "kind": partial(tasks, node, "cancel", of="order", all=True),
            "timeline": partial(
                request, node, "repair_task", name, action="cancel", id=found["id"]
            ),
        }
        with pytest.raises(Rejected, match=refusal):
            await cancel[way]()
    if way != "kind":
        await tasks(node, "cancel", of="order/deadlock", id=harmless["id"])
    assert [t["id"] for t in (await world.tasks())["tasks"]] == [found["id"]]

    await sim.stop("a")
    await tasks(await sim.start("a", entities=[cls], store=STORE), "cancel", of=name)
    await trio.sleep(10)
    assert world.voided == [500]
