"""The log names each step that an operator has to finish by hand."""

import json
import logging
from contextlib import suppress

import pytest
import trio

import clusterkit
from clusterkit import Rejected, StepFailed, Undo, aio, call, saga
from clusterkit.errors import ClusterError
from clusterkit.json_logs import JsonFormatter
from clusterkit.sagas import repairs
from tests.durable.tasks.sagas import events, on_both_loops, once
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import until


class Shop:
    """Orders that run `script(order, run)` in any number of sagas.

    Attributes:
        acts: The entity and `message_id` of each step that has had a try.
        hook_error: What the hook raises.
    """

    def __init__(self, script, loop="trio"):
        self.acts, self.hook_error, shop = set(), None, self
        base = (clusterkit if loop == "trio" else aio).DurableEntity

        class Order(base[int], kind="leftover"):
            @call
            async def place(self, sagas: int) -> None:
                for n in range(sagas):
                    await self.checkout[f"k{n}"].start()

            @call
            def remove(self) -> None:
                self.state = 1

            @saga(undo=True)
            async def checkout(self, run) -> None:
                await script(self, run)

            @checkout.ended
            def ended(self, run) -> None:
                if shop.hook_error:
                    raise shop.hook_error

            async def act(self) -> None:
                shop.acts.add((f"leftover/{self.key}", self.message_id))

            async def act_unheard(self) -> None:
                await self.act()
                raise OSError("no answer")

            async def refuse(self) -> None:
                raise Rejected("no")

            async def revert(self, step: Undo[None]) -> None:
                raise OSError("no answer")

        self.cls = Order

    async def place(self, sim, orders=1, sagas=1):
        self.node = await sim.start("a", entities=[self.cls], store="db")
        self.store, self.keys = sim.store("db"), [f"o{n}" for n in range(orders)]
        async with trio.open_nursery() as nursery:
            for key in self.keys:
                nursery.start_soon(self.call, key, "place", sagas)
        await trio.sleep(3)

    async def call(self, key, event, *args):
        await self.node.entity(self.cls, key).call(getattr(self.cls, event), *args)

    async def cancel_all(self):
        for key, id_ in self.store.execute("select key, id from ck_task"):
            name = f"leftover/{key}"
            await repairs.request(self.node._runtime, name, "cancel", id_, 5)


def lines(caplog, event):
    """Return the fields of an event, as a reader of JSON logs gets them."""
    records = events(caplog, event)
    assert {record.levelno for record in records} <= {logging.ERROR}
    return [json.loads(JsonFormatter().format(one))["fields"] for one in records]


def named(caplog, event):
    """Return the steps of an event, and their acts, which no two lines share."""
    found = lines(caplog, event)
    acts = {(line["entity"], line["message_id"]) for line in found}
    assert len(acts) == len(found)
    return {line["step"] for line in found}, acts


async def ship_twice(order, run):
    for name in "parcel", "letter":
        with suppress(StepFailed):
            await run.step(name, order.act_unheard, final=True, tries=1)


async def book_and_wait(order, run):
    with suppress(Rejected):
        await run.step("car", order.refuse, undo=order.revert)
    for name in "flight", "hotel":
        await run.step(name, order.act, undo=order.revert)
    await run.sleep("wait", 3600)


BOOKED = {"(undo) flight", "(undo) hotel"}


@Promise("leftover-steps-logged")
@on_both_loops
@once
async def test_each_final_step_that_may_have_acted_is_named(sim, loop, caplog):
    await (shop := Shop(ship_twice, loop)).place(sim, orders=3, sagas=2)
    assert len(shop.acts) == 12
    assert named(caplog, "final_step_unknown") == ({"parcel", "letter"}, shop.acts)


@Promise("leftover-log-unthrottled")
@once
async def test_a_thousand_orders_at_once_are_named(sim, caplog):
    await (shop := Shop(ship_twice)).place(sim, orders=1000)
    assert len(shop.acts) == 2000
    assert named(caplog, "final_step_unknown")[1] == shop.acts


@Promise("leftover-steps-logged")
@once
async def test_a_bug_of_the_hook_hides_no_final_step(sim, caplog):
    shop = Shop(ship_twice)
    shop.hook_error = NameError("a bug")
    await shop.place(sim)
    assert shop.store.execute("select 1 from ck_task")
    found = lines(caplog, "final_step_unknown")
    assert {line["step"] for line in found} == {"parcel", "letter"}


@Promise("leftover-steps-logged")
@on_both_loops
@once
async def test_each_skipped_undo_is_named(sim, loop, caplog):
    await (shop := Shop(book_and_wait, loop)).place(sim, orders=3, sagas=2)
    for _ in range(3):  # the first begins the undos
        await shop.cancel_all()
        await trio.sleep(1)
    assert len(shop.acts) == 12
    assert named(caplog, "undo_skipped") == (BOOKED, shop.acts)


@Promise("leftover-steps-logged")
@pytest.mark.parametrize("way", ["erase"])
@once
async def test_each_dropped_undo_is_named(sim, way, caplog):
    await (shop := Shop(book_and_wait)).place(sim, orders=6, sagas=2)
    for key in shop.keys:
        if way == "erase":
            await shop.node.erase(shop.cls, key)
    assert len(shop.acts) == 24
    assert named(caplog, "undos_dropped") == (BOOKED, shop.acts)


@Promise("leftover-steps-logged")
async def test_an_erasure_names_them_on_each_engine(store_url, caplog):
    shop = Shop(book_and_wait)
    async with node_with(store_url, entities=[shop.cls]) as shop.node:
        await shop.call("o", "place", 2)
        await until(lambda: len(shop.acts) == 4)
        await shop.node.erase(shop.cls, "o")
    assert named(caplog, "undos_dropped") == (BOOKED, shop.acts)


@Promise("leftover-steps-logged")
@once
async def test_an_erasure_amid_a_final_step_names_it_and_no_undo(sim, caplog):
    async def script(order, run):
        await run.step("charge", order.act, undo=order.revert)
        await run.step("ship", order.act_unheard, final=True)

    await (shop := Shop(script)).place(sim)
    await shop.node.erase(shop.cls, "o0")
    assert named(caplog, "final_step_unknown")[0] == {"ship"}
    assert [line.get("step") for line in lines(caplog, "undos_dropped")] == [None]


def book_and_delete(afterwards=lambda: None):
    """Return a script that deletes its order once `remove` was called."""

    async def script(order, run):
        def forget() -> None:
            order.delete()
            afterwards()

        for name in "flight", "hotel":
            await run.step(name, order.act, undo=order.revert)
        await run.until("removed", lambda: order.state)
        await run.update("forget", forget)

    return script


@pytest.mark.parametrize("cause", ["error", "full store"])
@once
async def test_a_deletion_that_is_not_committed_drops_nothing(sim, caplog, cause):
    def fail():
        tries.append(cause)
        if cause == "error":
            raise Rejected("no")
        shop.store.fill()

    tries = []
    await (shop := Shop(book_and_delete(fail))).place(sim)
    await shop.call("o0", "remove")
    await trio.sleep(3)
    assert tries
    assert not lines(caplog, "undos_dropped")


@Promise("leftover-steps-logged")
@pytest.mark.parametrize("way", ["delete", "erase"])
@once
async def test_a_commit_whose_answer_is_lost_names_them_too(
    sim, way, caplog, monkeypatch
):
    def commit_unheard(*args):
        result = commit(*args)
        if not shop.store.execute("select 1 from ck_task"):
            shop.store.lose_answers(1)
        return result

    await (shop := Shop(book_and_delete())).place(sim)
    commit = shop.store._commit
    monkeypatch.setattr(shop.store, "_commit", commit_unheard)
    if way == "erase":
        with pytest.raises(ClusterError):
            await shop.node.erase(shop.cls, "o0")
    else:
        await shop.call("o0", "remove")
        await until(lambda: lines(caplog, "undos_dropped"))
    assert not shop.store.execute("select 1 from ck_task")
    assert named(caplog, "undos_dropped") == (BOOKED, shop.acts)
    assert {line["outcome"] for line in lines(caplog, "undos_dropped")} == {"unknown"}
