"""The same request gets the first answer, whatever defaults its model draws."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import count
from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel, Field

from clusterkit import DurableEntity, Rejected, call
from clusterkit.durable.answers.digest import digests_of
from clusterkit.errors import KeyReused, RemoteFault
from clusterkit.testing import simulated
from clusterkit.wire.codec import Codec
from clusterkit.wire.durable_call import CallHeader
from tests.promises import Promise


class DrawnPart(BaseModel):
    note: str = ""
    id: UUID = Field(default_factory=uuid4)


@dataclass
class DrawnStamp:
    note: str = ""
    id: UUID = field(default_factory=uuid4)


class DrawnPayment(BaseModel):
    cents: int
    id: UUID = Field(default_factory=uuid4)
    at: datetime = Field(default_factory=lambda: datetime.now(UTC))
    serial: int = Field(default_factory=count().__next__)
    part: DrawnPart = Field(default_factory=DrawnPart)
    parts: dict[str, list[DrawnPart]] = {}
    stamp: DrawnStamp = Field(default_factory=DrawnStamp)
    trace: dict[str, str] = Field(default_factory=lambda: {"a": "b", "id": uuid4().hex})
    seen: set[UUID] = Field(default_factory=lambda: {uuid4()})
    tags: list[str] = Field(default_factory=lambda: ["new"])
    items: list[int] = Field(default_factory=list)
    retries: int = Field(default_factory=lambda: 3)


class DrawnAccount(DurableEntity[int], kind="drawn"):
    @call
    def pay(self, payment: DrawnPayment) -> int:
        if payment.cents < 0:
            raise Rejected(f"no to {payment.id}")
        if payment.cents == 0:
            raise RuntimeError(self.message_id)
        self.state += payment.cents
        return self.state


def request(cents=5, **more):
    return DrawnPayment.model_validate({"cents": cents, "parts": {"a": [{}]}, **more})


def digests(payment):
    header = CallHeader("pay", bytes(12), 1, 1, 0)
    return digests_of(Codec(2**20), header, DrawnAccount.pay.handler, [payment], {})


@pytest.mark.parametrize(
    "change",
    [
        "p.cents = 6",
        "p.id = uuid4()",
        "p.retries = 4",
        "p.part.note = 'x'",
        "p.part.id = uuid4()",
        "p.parts['a'][0].id = uuid4()",
        "p.parts['a'].append(DrawnPart())",
        "p.stamp.note = 'x'",
        "p.trace['a'] = 'c'",
        "p.trace['c'] = 'd'",
        "p.seen.add(uuid4())",
        "p.tags[0] = 'old'",
        "p.tags.clear()",
        "p.items.append(1)",
    ],
)
def test_an_assignment_or_a_change_in_place_makes_another_request(change):
    changed = request()
    assert digests(changed).given == digests(request()).given
    exec(change, globals(), {"p": changed})
    assert set(digests(changed)).isdisjoint(digests(request()))


async def refs(sim):
    """Return a reference on the entity's host, and one on another node."""
    host = await sim.start("host", entities=[DrawnAccount], store="db")
    web = await sim.start("web", seeds=[host.address])
    await sim.converged()
    return [node.entity(DrawnAccount, "ann") for node in (host, web)]


@Promise("repeat-gets-first-answer")
@simulated(seeds=[0])
async def test_local_and_remote_repeats_get_the_first_answer(sim):
    local, remote = await refs(sim)
    for n, order in enumerate([(local, local, remote), (remote, remote, local)], 1):
        texts = set()
        for ref in order:
            assert await ref.idempotent(n).call(DrawnAccount.pay, request()) == 5 * n
            await ref.idempotent("post").post(DrawnAccount.pay, request(-1))
            with pytest.raises(Rejected, match="no to") as caught:
                await ref.idempotent(-n).call(DrawnAccount.pay, request(-1))
            texts.add(str(caught.value.args))
        assert len(texts) == 1
    for ref in (local, remote):
        for other in (request(6), request(id=uuid4())):
            with pytest.raises(KeyReused, match="other arguments"):
                await ref.idempotent(1).call(DrawnAccount.pay, other)
        with pytest.raises(KeyReused, match="first a call, now a post"):
            await ref.idempotent(1).post(DrawnAccount.pay, request())


@Promise("message-id-is-stable")
@simulated(seeds=[0])
async def test_a_repeat_after_a_crash_has_the_same_message_id(sim):
    ids = set()
    for ref in await refs(sim):
        with pytest.raises(RemoteFault) as caught:
            await ref.idempotent("k").call(DrawnAccount.pay, request(0))
        ids.add(caught.value.message)
    assert len(ids) == 1


@Promise("neighbouring-releases-cooperate")
@simulated(seeds=[0])
async def test_the_row_has_both_digests_and_is_read_with_only_the_first(sim):
    local, _ = await refs(sim)
    payment, store = request(), sim.store("db")
    await local.idempotent("k").call(DrawnAccount.pay, payment)
    [(data,)] = store.execute("select data from ck_answer where id = 'kk'")
    whole, given = digests(payment)
    assert (data[:16], data[36], data[-16:]) == (whole, 0x94, given)
    older = data[:36] + b"\x93" + data[37:-18]
    store.execute("update ck_answer set data = :data where id = 'kk'", data=older)
    assert await local.idempotent("k").call(DrawnAccount.pay, payment) == 5
    with pytest.raises(KeyReused):
        await local.idempotent("k").call(DrawnAccount.pay, request())
