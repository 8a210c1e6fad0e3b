"""Runs a Pydantic AI agent in a durable task, with a step for each request and tool call.

A task that starts again runs the agent from its prompt, and the finished steps return their
stored results. Use `agent.run`, since streamed requests are not stored. Mark a tool with
`requires_approval=True`, since `ApprovalRequired` in its body would be a failed try.
"""

from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from itertools import count
from typing import Any

from pydantic_ai import ModelHTTPError, ModelResponse, ModelRetry, ToolCallPart
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.exceptions import ToolFailed
from pydantic_ai.models import Model
from pydantic_ai.models.wrapper import WrapperModel
from pydantic_ai.tools import DeferredToolRequests, DeferredToolResults, RunContext
from pydantic_ai.toolsets import AbstractToolset, WrapperToolset
from pydantic_core import to_jsonable_python

from clusterkit import Rejected, TaskRun


class StepModel(WrapperModel):
    def __init__(self, model: Model, run: TaskRun, numbers: Iterator[int]) -> None:
        super().__init__(model)
        self.run = run
        self.numbers = numbers

    async def request(self, *args: Any, **kwargs: Any) -> ModelResponse:
        async def request() -> ModelResponse:
            try:
                return await self.wrapped.request(*args, **kwargs)
            except ModelHTTPError as error:
                if error.status_code in (400, 413, 422):  # no retry mends the request
                    raise Rejected(str(error)) from error
                raise

        return await self.run.step(f"model {next(self.numbers)}", request)


@dataclass
class StepTools(WrapperToolset[Any]):
    run: TaskRun

    async def call_tool(
        self, name: str, tool_args: dict[str, Any], ctx: RunContext[Any], tool: Any
    ) -> Any:
        async def execute() -> tuple[str, Any]:
            try:
                value = await self.wrapped.call_tool(name, tool_args, ctx, tool)
            except (ModelRetry, ToolFailed) as error:  # these are answers for the model
                kind = "retry" if isinstance(error, ModelRetry) else "failed"
                return kind, error.message
            return "done", to_jsonable_python(value)

        step = f"{name} {ctx.run_step} {ctx.tool_call_id}"
        kind, value = await self.run.step(step, execute)
        if kind != "done":
            raise ModelRetry(value) if kind == "retry" else ToolFailed(value)
        return value


@dataclass
class Steps(AbstractCapability[Any]):
    """The capability for a task's only `agent.run`.

    `approve` waits for a person's decision on a tool call. It gets a name for its steps.
    """

    run: TaskRun
    approve: Callable[[TaskRun, str, ToolCallPart], Awaitable[bool]]
    numbers: Iterator[int] = field(default_factory=lambda: count(1))

    def get_wrapper_model(self, model: Model) -> Model:
        return StepModel(model, self.run, self.numbers)

    def get_wrapper_toolset(self, toolset: AbstractToolset[Any]) -> StepTools:
        return StepTools(toolset, self.run)

    async def handle_deferred_tool_calls(
        self, ctx: RunContext[Any], *, requests: DeferredToolRequests
    ) -> DeferredToolResults:
        results = DeferredToolResults()
        for call in requests.approvals:
            name = f"{call.tool_name} {ctx.run_step} {call.tool_call_id}"
            is_approved = await self.approve(self.run, name, call)
            results.approvals[call.tool_call_id] = is_approved
        return results
