import asyncio
from uuid import uuid4

from clusterkit import TaskRun, aio, saga


class Mail(aio.DurableEntity[None], kind="mail"):
    @saga(public=True)
    async def send(self, run: TaskRun, to: str) -> str:
        return await run.step("deliver", self.deliver, to)

    async def deliver(self, to: str) -> str:
        return await mail_service(to, idempotency_key=self.message_id)


async def mail_service(to: str, idempotency_key: str) -> str:  # your slow service
    print("request", idempotency_key)
    return f"sent to {to}"


async def main() -> None:
    async with aio.create_cluster(
        "mail", port=0, cookie="monster", entities=[Mail], store="mail.db"
    ) as node:
        mail = node.entity(Mail, uuid4())
        await mail.post(Mail.send, "ann@example.com")
        print(await mail.result(Mail.send))


asyncio.run(main())
