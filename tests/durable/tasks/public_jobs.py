"""An entity with public tasks, which posts start."""

from dataclasses import dataclass
from decimal import Decimal

import pydantic
import pytest

from clusterkit import DurableEntity, Rejected, TaskRun, aio, call, saga, task
from tests.durable.tasks.sagas import STORE

SEEDS = ["a@a:7022", "b@b:7022"]


class Bounced(Rejected):
    pass


class Postage(pydantic.BaseModel):
    price: Decimal


@dataclass
class Stamped:
    to: str
    postage: Postage


async def deliver(to: str) -> str:
    return f"sent to {to}"


class Mail(aio.DurableEntity[None], kind="mail"):
    @saga(public=True)
    async def send(self, run: TaskRun, to: str) -> str:
        return await run.step("send", deliver, to)


class Job(DurableEntity[None], kind="job"):
    idle = 4

    @saga(public=True)
    async def work(self, run, text, seconds: float = 0) -> str:
        await run.sleep("nap", seconds)
        if text == "bounce":
            raise Bounced("ann")
        return text

    @task(durable=True, public=True)
    async def repeat(self, run, text, times) -> str:
        return text * times

    @saga(public=True)
    async def stamp(self, run) -> Stamped:
        mail = self.node.entity(Mail, 1)
        to = await run.step("mail", mail.result, Mail.send)
        return Stamped(to, Postage(price=Decimal("0.85")))

    @saga
    async def private(self, run) -> None:
        pass

    @call
    async def act(self, action):
        match action:
            case "cancel":
                await self.work.cancel()
            case "delete":
                self.delete()
            case "replace":
                await self.work.cancel()
                await self.work.start("new", 1)
            case "key":
                await self.work[7].start("seven")
            case "wait":
                with pytest.raises(RuntimeError, match=r"run\.child"):
                    await self.ref.result(Job.work)


async def job_on(sim, cls=Job, **options):
    node = await sim.start("a", entities=[cls], store=STORE, **options)
    return node.entity(cls, "k").within(600)


async def run(ref, method, *args):
    return await ref.result(method, key=await ref.post(method, *args))
