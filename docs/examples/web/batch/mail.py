import asyncio
from uuid import uuid4

from clusterkit import TaskRun, aio, saga


class Mail(aio.DurableEntity[None], kind="mail"):
    @saga(public=True)
    async def send(self, run: TaskRun, to: str) -> str:
        return await run.step("deliver", deliver, to)


async def deliver(to: str) -> str:  # your slow service
    return f"sent to {to}"


async def main() -> None:
    async with aio.create_cluster(
        "mail", port=0, cookie="monster", entities=[Mail], store="mail.db"
    ) as node:
        mail = node.entity(Mail, uuid4())
        await mail.post(Mail.send, "ann@example.com")
        print(await mail.result(Mail.send))


asyncio.run(main())
