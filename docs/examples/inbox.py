"""An inbox: a saga handles its messages in order, and none is left behind.

This is only the entity. Host it as `partial(Inbox, your_function)`.
"""

from collections.abc import Awaitable, Callable

from clusterkit import TaskRun, aio, call, saga


class Inbox(aio.DurableEntity[list[str]], kind="inbox"):
    def __init__(self, send: Callable[[str, str], Awaitable[None]]) -> None:
        self.send = send

    @call
    async def add(self, text: str) -> None:
        self.state.append(text)
        await self.start_next()

    @saga
    async def forward(self, run: TaskRun, text: str) -> None:
        await run.step("send", self.deliver, text)

    @forward.ended
    async def forwarded(self, run: TaskRun) -> None:
        await self.start_next()

    async def start_next(self) -> None:
        if self.state and not self.forward.running:
            await self.forward.start(self.state.pop(0))

    async def deliver(self, text: str) -> None:
        await self.send(text, self.message_id)
