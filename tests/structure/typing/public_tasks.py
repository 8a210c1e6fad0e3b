"""`post` checks the arguments of a public task, and `result` knows its type."""

from functools import partial
from typing import assert_type

from clusterkit import TaskRun, aio, blocking, saga, task


class Mail(aio.DurableEntity[None], kind="mail"):
    @saga(public=True)
    async def send(self, run: TaskRun, to: str) -> str:
        return to

    @send.ended
    async def sent(self, run: TaskRun) -> None:
        await self.send["again"].start("ann")
        await self.send.start(5)  # type: ignore[arg-type]

    @task(durable=True, public=True, grace=5)
    async def count(self, run: TaskRun) -> list[int]:
        return []

    @saga
    async def private(self, run: TaskRun) -> None:
        other = self.node.entity(Mail, 1)
        wait = partial(other.result, Mail.send, key=await other.post(Mail.send, "ann"))
        assert_type(await run.step("wait", wait), str)


class Express(Mail, kind="express"):
    @saga(public=True)
    async def send(self, run: TaskRun, to: str) -> str:
        return str(await Mail.send(self, run, to))


class Cart(aio.DurableEntity[None], kind="cart"): ...


async def awaited(client: aio.AioClient) -> None:
    mail = client.entity(Mail, 1)
    await mail.post(Mail.send, "ann")
    await mail.idempotent(1).post(Mail.send, to="ann")
    assert_type(await mail.result(Mail.send), str)
    assert_type(await mail.idempotent(1).result(Mail.send, latest=True), str)
    assert_type(await client.entity(Express, 1).result(Mail.count, key=1), list[int])
    await mail.post(Mail.send, 5)  # type: ignore[arg-type]
    await mail.post(Mail.private)  # type: ignore[arg-type]
    await mail.result(Mail.private)  # type: ignore[arg-type]
    await mail.call(Mail.send, "ann")  # type: ignore[arg-type]
    await client.entity(Cart, 1).post(Mail.send, "ann")  # type: ignore[arg-type]
    await client.entity(Cart, 1).result(Mail.send)  # type: ignore[arg-type]


def in_threads(client: blocking.BlockingClient) -> None:
    client.entity(Mail, 1).post(Mail.send, "ann")
    assert_type(client.entity(Mail, 1).result(Mail.send, latest=True), str)
