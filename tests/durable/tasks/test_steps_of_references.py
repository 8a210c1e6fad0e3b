"""The methods of a reference as the functions of steps."""

from dataclasses import dataclass

from clusterkit import DurableEntity, call
from tests.promises import Promise

from .sagas import IDLE, STORE, Saga, on_both_loops, once


@dataclass
class Balance:
    cents: int = 0


class Purse(DurableEntity[Balance], kind="purse"):
    @call
    def add(self, cents: int) -> Balance:
        self.state.cents += cents
        return self.state


@Promise("durable-call-once")
@Promise("post-once")
@on_both_loops
@once
async def test_a_post_and_a_call_take_effect_once_and_keep_their_types(sim, loop):
    async def script(order, run):
        purse = order.node.entity(Purse, "p")
        posted = await run.update("post", purse.post, Purse.add, 1)
        await run.sleep("delivery", 2 * IDLE)
        paid = await run.step("pay", purse.idempotent(order.key).call, Purse.add, 10)
        await run.sleep("rest", 2 * IDLE)
        return posted, paid, await run.step("read", purse.call, Purse.add, 0)

    saga = Saga(script, loop)
    await saga.start(sim)
    await sim.start("purses", entities=[Purse], store=STORE, seeds=[saga.node.address])
    assert (await saga.end(60)).result == (None, Balance(11), Balance(11))
    assert len(saga.attempts) == 3
