"""A deploy puts `undo=True` on a saga that has unfinished runs."""

import asyncio  # noqa: TID251
from contextlib import suppress
from functools import partial

import pytest
import trio

import clusterkit
from clusterkit import Rejected, StepFailed, Undo, aio, call, saga
from clusterkit.sagas import repairs
from tests.durable.tasks.sagas import DAY, events, on_both_loops, once
from tests.promises import Promise


class Bank:
    """Runs `script(entity, run)` as the saga `pay`. It drops a repeat of a `message_id`.

    Attributes:
        troubles: By effect, an error that it raises, or seconds that it takes after acting.
    """

    def __init__(self, sim, loop="asyncio"):
        self.sim, self.loop, self.hosts = sim, loop, 0
        self.effects, self.troubles, self.ends = {}, {}, []

    @property
    def seen(self):
        return [*self.effects.values()]

    async def deploy(self, script, *, undo, end="stop"):
        bank, is_trio = self, self.loop == "trio"

        class Order((clusterkit if is_trio else aio).DurableEntity[None], kind="order"):
            idle = 4

            @saga(public=True, undo=undo)
            async def pay(self, run) -> None:
                await script(self, run)

            @pay.ended
            def ended(self, run):
                bank.ends.append(run)

            async def act(self, what: str) -> None:
                if isinstance(trouble := bank.troubles.get(what, 0), Exception):
                    raise trouble
                bank.effects[self.message_id] = what
                await (trio if is_trio else asyncio).sleep(trouble)

            async def refund(self, _: Undo[None], what: str) -> None:
                await self.act(f"refund {what}")

            def do(self, run, what, **options):
                return run.step(what, self.act, what, **options)

            def book(self, run, what):
                return self.do(run, what, undo=self.refund if undo else None)

            @call
            async def cancel(self):
                await self.pay.cancel()

        if self.hosts:
            await getattr(self.sim, end)(self.node.name)
        self.hosts += 1
        self.node = await self.sim.start(f"h{self.hosts}", entities=[Order], store="db")
        self.ref, self.cls = self.node.entity(Order, "ann"), Order
        if self.hosts == 1:
            await self.ref.post(Order.pay)
            await trio.sleep(10)

    async def cancel(self):
        await self.ref.call(self.cls.cancel)

    async def cancel_as_operator(self):
        [(id_,)] = self.sim.store("db").execute("select id from ck_task")
        await repairs.request(self.node._runtime, "order/ann", "cancel", id_, 5)

    def names(self):
        return [n for (n,) in self.sim.store("db").execute("select name from ck_task")]

    async def outcome(self, within=300):
        with trio.fail_after(within):
            while self.names():
                await trio.sleep(1)
        assert not self.sim.store("db").execute(
            "select id from ck_answer where id like 's%'"
        )
        [run] = self.ends
        return run.outcome

    async def require_stuck(self, caplog, reason):
        await trio.sleep(900)
        assert (self.names(), self.ends) == (["pay/steps"], [])
        assert reason in events(caplog, "task_stuck")[0].getMessage()


async def transfer(order, run, wait=DAY):
    await order.book(run, "debit")
    await run.sleep("cool off", wait)
    await order.do(run, "credit")


async def by_hand(order, run, wait=0):
    """Compensate under `except`."""
    await order.do(run, "debit")
    try:
        await run.sleep("cool off", wait)
        await order.do(run, "credit")
    except (Rejected, StepFailed):
        await order.do(run, "refund debit")
        await run.sleep("before the apology", 600)
        raise


@Promise("failed-saga-is-undone")
@on_both_loops
@pytest.mark.parametrize("is_refused", [False, True])
@once
async def test_a_run_goes_on_with_its_new_undos(sim, loop, is_refused):
    bank = Bank(sim, loop)
    await bank.deploy(partial(by_hand, wait=100), undo=False)
    bank.troubles["credit"] = Rejected() if is_refused else 0
    await bank.deploy(partial(transfer, wait=100), undo=True)
    assert await bank.outcome() == ("failed" if is_refused else "done")
    assert bank.seen == ["debit", "refund debit" if is_refused else "credit"]


@Promise("failed-saga-is-undone")
@on_both_loops
@pytest.mark.parametrize("by", ["cancel", "cancel_as_operator"])
@once
async def test_a_cancel_before_the_replay_refunds(sim, loop, by):
    bank = Bank(sim, loop)
    await bank.deploy(transfer, undo=False)
    await bank.deploy(transfer, undo=True)
    await getattr(bank, by)()
    assert (await bank.outcome(), bank.seen) == ("cancelled", ["debit", "refund debit"])


@Promise("failed-saga-is-undone")
@on_both_loops
@pytest.mark.parametrize("end", ["stop", "crash"])
@once
async def test_a_cancel_undoes_the_step_that_the_deploy_has_interrupted(sim, loop, end):
    bank = Bank(sim, loop)
    bank.troubles["debit"] = 30
    await bank.deploy(transfer, undo=False)
    await bank.deploy(transfer, undo=True, end=end)
    await bank.cancel()
    assert (await bank.outcome(), bank.seen) == ("cancelled", ["debit", "refund debit"])


@Promise("failed-saga-is-undone")
@on_both_loops
@once
async def test_a_cancel_waits_for_the_replay_of_all_branches(sim, loop):
    async def script(order, run):
        async def book():
            for what in "abc":
                await order.book(run, what)

        async with run.timeout("deadline", DAY):
            if loop == "asyncio":
                await asyncio.gather(run.sleep("rest", DAY), book())
            else:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(run.sleep, "rest", DAY)
                    nursery.start_soon(book)

    bank = Bank(sim, loop)
    await bank.deploy(script, undo=False)
    await bank.deploy(script, undo=True)
    await bank.cancel()
    assert await bank.outcome() == "cancelled"
    assert bank.seen == ["a", "b", "c", "refund c", "refund b", "refund a"]


@Promise("failed-saga-is-undone")
@on_both_loops
@pytest.mark.parametrize("refund", [0, 30, OSError()], ids=["done", "slow", "failing"])
@once
async def test_a_run_that_compensates_waits_for_its_former_method(
    sim, loop, refund, caplog
):
    bank = Bank(sim, loop)
    bank.troubles = {"credit": Rejected(), "refund debit": refund}
    await bank.deploy(by_hand, undo=False)
    del bank.troubles["refund debit"]
    for _ in range(2):
        await bank.deploy(partial(transfer, wait=0), undo=True)
        await bank.require_stuck(caplog, "may have begun to compensate")
    await bank.deploy(by_hand, undo=False)
    assert (await bank.outcome(1500), bank.seen) == (
        "failed",
        ["debit", "refund debit"],
    )


@Promise("failed-saga-is-undone")
@pytest.mark.parametrize("is_cancelled", [False, True])
@once
async def test_a_skipped_refund_counts_after_further_steps(sim, is_cancelled, caplog):
    async def script(order, run):
        await order.book(run, "debit")
        await run.sleep("cool off", 0)
        with suppress(Rejected):
            await order.do(run, "credit")
        await order.do(run, "tell")
        await run.sleep("rest", 60)
        raise Rejected

    bank = Bank(sim)
    bank.troubles["credit"] = Rejected()
    await bank.deploy(by_hand, undo=False)
    await bank.deploy(script, undo=True)
    if is_cancelled:
        await bank.cancel()
    await bank.require_stuck(caplog, "began without undo=True")
    assert bank.seen.count("refund debit") == 1


@once
async def test_a_run_that_skips_a_step_may_return(sim):
    async def before(order, run):
        await order.do(run, "check")
        await transfer(order, run, 100)

    async def after(order, run):
        await order.book(run, "debit")
        await run.sleep("cool off", 100)
        await order.do(run, "ship", final=True)

    bank = Bank(sim)
    await bank.deploy(before, undo=False)
    await bank.deploy(after, undo=True)
    assert (await bank.outcome(), bank.seen) == ("done", ["check", "debit", "ship"])
    assert bank.ends[0].final_outcome == "done"


@once
async def test_a_run_without_steps_may_fail(sim):
    async def refuse(*_):
        raise Rejected

    bank = Bank(sim)
    await bank.deploy(lambda *_: asyncio.sleep(DAY), undo=False)
    await bank.deploy(refuse, undo=True)
    assert await bank.outcome() == "failed"


@Promise("final-step-keeps-earlier-steps")
@once
async def test_a_cancel_refunds_no_order_that_may_have_shipped(sim, caplog):
    async def script(order, run, **options):
        await order.book(run, "debit")
        await order.do(run, "ship", **options)

    bank = Bank(sim)
    bank.troubles["ship"] = 30
    await bank.deploy(script, undo=False)
    await bank.deploy(partial(script, final=True), undo=True, end="crash")
    await bank.cancel()
    await bank.require_stuck(caplog, "whether its final step has begun")
    assert bank.seen == ["debit", "ship"]


@once
async def test_two_cancels_of_an_operator_end_a_stuck_run(sim, caplog):
    bank = Bank(sim)
    bank.troubles["credit"] = Rejected()
    await bank.deploy(by_hand, undo=False)
    await bank.deploy(partial(transfer, wait=0), undo=True)
    await trio.sleep(900)
    await bank.cancel_as_operator()
    await bank.cancel()
    await bank.require_stuck(caplog, "began without undo=True")
    await bank.cancel_as_operator()
    assert (await bank.outcome(), bank.seen) == ("cancelled", ["debit", "refund debit"])


@Promise("final-step-keeps-earlier-steps")
@on_both_loops
@once
async def test_a_final_step_that_has_finished_keeps_the_earlier_steps(sim, loop):
    async def script(order, run, **options):
        await order.book(run, "debit")
        await order.do(run, "ship", **options)
        await order.book(run, "insurance")
        await run.sleep("rest", DAY)

    bank = Bank(sim, loop)
    await bank.deploy(script, undo=False)
    await bank.deploy(partial(script, final=True), undo=True)
    await bank.cancel()
    assert (await bank.outcome(), bank.ends[0].final_outcome) == ("cancelled", "done")
    assert bank.seen == ["debit", "ship", "insurance", "refund insurance"]


@Promise("cancel-waits-for-plain-steps")
@on_both_loops
@pytest.mark.parametrize("has_stopped", [False, True])
@once
async def test_a_cancel_waits_for_the_step_after_a_final_one(sim, loop, has_stopped):
    async def script(order, run, **options):
        await order.book(run, "debit")
        await order.do(run, "ship", **options)
        if has_stopped:
            await run.sleep("stop", 0)
        await order.do(run, "capture")
        await run.sleep("rest", DAY)

    bank = Bank(sim, loop)
    bank.troubles["capture"] = OSError()
    await bank.deploy(script, undo=False)
    await bank.deploy(partial(script, final=True), undo=True)
    await bank.cancel()
    await trio.sleep(10)
    bank.troubles.clear()
    assert await bank.outcome() == "cancelled"
    assert bank.seen == ["debit", "ship", *["capture"] * (not has_stopped)]
