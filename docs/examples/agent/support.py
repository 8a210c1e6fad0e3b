"""A support agent on Pydantic AI. Its refunds wait up to three days for an approval.

It needs `pydantic-ai-slim`. This is only the entity; `support_crashes.py` tests it.
To use a real model, host `partial(Ticket, "provider:model", your_shop)`.
"""

from dataclasses import dataclass, field
from datetime import timedelta
from typing import Protocol

from adapter import Steps
from pydantic_ai import Agent, ModelRetry, RunContext, ToolCallPart
from pydantic_ai.models import Model

from clusterkit import Rejected, TaskRun, aio, call, saga


class Shop(Protocol):
    async def total(self, order: str) -> int | None: ...
    async def refund(self, order: str, cents: int, *, key: str) -> None: ...


@dataclass
class Case:
    status: str = "new"
    answer: str = ""
    requests: dict[str, str] = field(default_factory=dict)  # they wait for a person
    approved: list[str] = field(default_factory=list)


class Ticket(aio.DurableEntity[Case], kind="ticket"):
    def __init__(self, model: Model | str, shop: Shop) -> None:
        self.model = model
        self.shop = shop

    @call
    async def open(self, question: str) -> None:
        if self.state.status == "new":
            self.state.status = "open"
            await self.work.start(question)

    @call
    def requests(self) -> dict[str, str]:
        return self.state.requests

    @call
    def decide(self, request: str, *, approve: bool) -> None:
        if self.state.requests.pop(request, None) is None:
            raise Rejected(f"{request!r} does not wait for a decision")
        if approve:
            self.state.approved.append(request)

    @call
    def outcome(self) -> tuple[str, str]:
        return self.state.status, self.state.answer

    @saga(grace=60)
    async def work(self, run: TaskRun, question: str) -> str:
        steps = Steps(run, self.approval)
        result = await agent.run(
            question, model=self.model, deps=self, capabilities=[steps]
        )
        return result.output

    @work.ended
    def ended(self, run: TaskRun) -> None:
        self.state = Case(str(run.outcome), run.result or "")

    async def approval(self, run: TaskRun, name: str, tool: ToolCallPart) -> bool:
        def ask() -> None:
            self.state.requests[name] = f"{tool.tool_name} {tool.args_as_json_str()}"

        def close() -> bool:
            self.state.requests.pop(name, None)  # if nobody has decided
            return name in self.state.approved

        await run.update(f"ask for {name}", ask)
        await run.until(
            f"decision on {name}",
            lambda: name not in self.state.requests,
            timeout=timedelta(days=3),
        )
        return await run.update(f"close {name}", close)


agent = Agent(deps_type=Ticket, instructions="Help the customers of a shop.")


@agent.tool
async def look_up(ctx: RunContext[Ticket], order: str) -> int:
    """Return the total of an order, in cents."""
    cents = await ctx.deps.shop.total(order)
    if cents is None:
        raise ModelRetry(f"There is no order {order}.")
    return cents


@agent.tool(requires_approval=True)
async def refund(ctx: RunContext[Ticket], order: str, cents: int) -> str:
    """Pay cents of an order back."""
    await ctx.deps.shop.refund(order, cents, key=ctx.deps.message_id)
    return "refunded"
