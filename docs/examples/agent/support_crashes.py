"""A test of `support.py`: the host is killed twice, and the customer gets one refund.

The model follows a script, so the test needs no network and no account.
"""

import asyncio
import logging
import os
from datetime import timedelta
from functools import partial

import trio
from pydantic_ai import ModelMessage, ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import AgentInfo, FunctionModel
from support import Ticket

from clusterkit.testing import ClusterSimulation, simulated

os.environ["PYDANTIC_AI_NO_VERSION_CHECK"] = "1"  # or a run asks its makers' server


class Script:
    def __init__(self) -> None:
        self.answers = 0

    async def answer(self, messages: list[ModelMessage], _: AgentInfo) -> ModelResponse:
        await asyncio.sleep(10)
        self.answers += 1
        parts: list[ToolCallPart | TextPart] = [
            ToolCallPart("look_up", {"order": "7"}),
            ToolCallPart("refund", {"order": "7", "cents": 500}),
            TextPart("Your money is on its way."),
        ]
        return ModelResponse([parts[len(messages) // 2]])


class FakeShop:
    def __init__(self) -> None:
        self.refunds: list[tuple[str, int]] = []

    async def total(self, order: str) -> int | None:
        return {"7": 500}.get(order)

    async def refund(self, order: str, cents: int, *, key: str) -> None:
        self.refunds.append((order, cents))  # it ignores the key, so a repeat shows


@simulated(seeds=range(3))
async def test_two_kills_and_one_refund(sim: ClusterSimulation) -> None:
    script, shop = Script(), FakeShop()
    factory = partial(Ticket, FunctionModel(script.answer), shop)
    ticket = await sim.entity(factory)
    await ticket.call(Ticket.open, "My order 7 has arrived broken.")
    await trio.sleep(30)

    await sim.crash("ticket")  # while the agent waits for the approval
    ticket = await sim.entity(factory)
    await sim.skip(timedelta(days=1))
    [(request, text)] = (await ticket.call(Ticket.requests)).items()
    assert text == 'refund {"order":"7","cents":500}'
    assert not shop.refunds
    await ticket.call(Ticket.decide, request, approve=True)
    await trio.sleep(5)
    assert (script.answers, len(shop.refunds)) == (2, 1)

    await sim.crash("ticket")  # after the refund, while the model writes its answer
    ticket = await sim.entity(factory)
    await trio.sleep(60)
    assert await ticket.call(Ticket.outcome) == ("done", "Your money is on its way.")
    assert shop.refunds == [("7", 500)]
    assert script.answers == 3


if __name__ == "__main__":
    logging.disable()  # the node would report each restart
    test_two_kills_and_one_refund()
    print("all seeds pass")
