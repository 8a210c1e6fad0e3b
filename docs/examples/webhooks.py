import asyncio
import logging
from collections.abc import AsyncIterator
from datetime import datetime, timedelta
from functools import partial

import httpx

from clusterkit import Limit, Log, Rejected, RetryAfter, TaskRun, aio, call, now, saga

HOOKS = Limit("hooks", concurrency=100, per_key=1)
PRIORITIES = {"normal": 0, "urgent": 1}  # an endpoint has a queue for each
BAD_EVENT = {400, 413, 415, 422}  # statuses that a retry would only repeat

logger = logging.getLogger(__name__)


class Endpoint(aio.DurableEntity[str], kind="endpoint"):
    undelivered = Log(str)

    def __init__(self, http: httpx.AsyncClient) -> None:
        self.http = http

    @call
    async def enable(self, url: str) -> None:
        self.state = url
        await self.node.resume_limit(HOOKS[self.key])
        for name in PRIORITIES:
            await self.deliver[name].retry()

    @call
    async def disable(self) -> None:
        await self.node.pause_limit(HOOKS[self.key])

    @call
    async def send(self, event: str, urgent: bool = False) -> None:
        queue = self.deliver["urgent" if urgent else "normal"]
        await queue.start(event, now() + timedelta(days=3))

    @call(read_only=True)
    def backlog(self) -> int:
        queues = [self.deliver[name] for name in PRIORITIES]
        return sum(queue.running + queue.waiting for queue in queues)

    @saga(queue=True, grace=10)
    async def deliver(self, run: TaskRun, event: str, deadline: datetime) -> None:
        async def post() -> None:
            async with run.turn():
                url = self.state  # each try reads the current URL
            await self.request(url, event)

        limit, priority = HOOKS[self.key], PRIORITIES[run.key]
        try:
            async with run.timeout("deadline", deadline):
                await run.step("post", post, limit=limit, priority=priority, timeout=10)
        except Rejected as error:
            reason = str(error)
        except TimeoutError:
            reason = "expired"
        else:
            return
        await run.update("give up", self.give_up, event, reason)

    def give_up(self, event: str, reason: str) -> None:
        self.undelivered.append(event)
        logger.warning("an event for %s was not delivered: %s", self.key, reason)

    async def request(self, url: str, event: str) -> None:
        await asyncio.sleep(0.2)  # at most five requests a second
        headers = {"Idempotency-Key": self.message_id}
        response = await self.http.post(
            url, content=event, headers=headers, timeout=None
        )
        if response.status_code in BAD_EVENT:
            raise Rejected(f"status {response.status_code}")
        try:
            response.raise_for_status()
        except httpx.HTTPStatusError as error:
            if (seconds := response.headers.get("Retry-After", "")).isdecimal():
                raise RetryAfter(max(int(seconds), 10)) from error
            raise


async def endpoints() -> AsyncIterator[partial[Endpoint]]:
    async with httpx.AsyncClient() as http:
        yield partial(Endpoint, http)
