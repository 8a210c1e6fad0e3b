"""A public task, from its post to its result."""

from dataclasses import dataclass
from uuid import UUID

import pytest

from clusterkit import DurableEntity, NoSuchRun, Rejected, Undo, call, saga
from clusterkit.errors import CallTimeout
from tests.fronts.tour.visit import Needs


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
    key = await mail.post(Mail.send, "bob")
    assert await mail.result(Mail.send, key=key) == Slip("bob")
    assert await mail.result(Mail.send, latest=True) == Slip("bob")


class Outbox(DurableEntity[None], kind="outbox"):
    @saga(public=True, queue=True)
    async def send(self, run, to: str) -> Slip | None:
        try:
            async with run.timeout("limit", 3600 if to else 0.01):
                if not to:
                    await run.until("address", lambda: None)
                return await run.step("send", _deliver, to)
        except TimeoutError:
            return None


@Needs(entities=[Outbox], store=True)
async def queued_runs(node):
    outbox = node.entity(Outbox, 1)
    first = await outbox.post(Outbox.send, "")
    second = await outbox.idempotent("request").post(Outbox.send, "ann")
    assert await outbox.idempotent("request").post(Outbox.send, "ann") == second
    assert await outbox.result(Outbox.send, key=second) == Slip("ann")
    assert await outbox.result(Outbox.send, key=first) is None
    with pytest.raises(NoSuchRun):
        await node.entity(Outbox, 2).result(Outbox.send, key=first)


class Parcel(DurableEntity[None], kind="parcel"):
    async def init(self):
        self.unpacked = []

    @saga(public=True, undo=True)
    async def send(self, run, to: str) -> Slip:
        await run.step("pack", _deliver, to, undo=self.unpack)
        if to == "nobody":
            raise Rejected("no such address")
        return await run.step("ship", _deliver, to, final=True)

    async def unpack(self, pack: Undo[Slip], to: str) -> None:
        self.unpacked.append((pack.result, to))

    @call
    def undone(self):
        return self.unpacked


@Needs(entities=[Parcel], store=True)
async def undos(node):
    parcel = node.entity(Parcel, 1)
    await parcel.post(Parcel.send, "ann")
    assert await parcel.result(Parcel.send) == Slip("ann")
    key = await parcel.post(Parcel.send, "nobody")
    with pytest.raises(Rejected, match="no such address"):
        await parcel.result(Parcel.send, key=key)
    assert await parcel.call(Parcel.undone) == [(Slip("nobody"), "nobody")]
