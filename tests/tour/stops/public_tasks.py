"""A public task, from its post to its result."""

from dataclasses import dataclass
from uuid import UUID

import pytest

from clusterkit import DurableEntity, saga
from clusterkit.errors import CallTimeout
from tests.tour.visit import Needs


@dataclass
class Slip:
    to: str


async def _deliver(to: str) -> Slip:
    return Slip(to)


class Mail(DurableEntity[None], kind="mail"):
    @saga(public=True)
    async def send(self, run, to: str) -> Slip:
        return await run.step("send", _deliver, to)


@Needs(entities=[Mail], store=True)
async def results(node):
    mail = node.entity(Mail, UUID(int=1))
    with pytest.raises(CallTimeout):
        await mail.within(0.01).result(Mail.send)
    await mail.idempotent("request").post(Mail.send, "ann")
    assert await mail.idempotent("request").result(Mail.send) == Slip("ann")
    await mail.post(Mail.send, "bob")
    assert await mail.result(Mail.send) == Slip("bob")
