"""`entity check` and `entity delete` for a key that has only the result of a public task."""

from dataclasses import dataclass

import pytest

from clusterkit import DurableEntity, saga
from clusterkit.cli.entity import check


@dataclass
class Receipt:
    to: str = ""


@dataclass
class RenamedReceipt:
    address: str = ""


class Mail(DurableEntity[None], kind="mail"):
    @saga(public=True)
    async def send(self, run) -> Receipt:
        return Receipt("ann")


class Renamed(DurableEntity[None], kind="mail"):
    @saga(public=True)
    async def send(self, run) -> RenamedReceipt:
        return RenamedReceipt()


@pytest.fixture(params=["sqlite", "postgres"])
async def foo(start_node, request, monkeypatch):
    monkeypatch.setattr(check, "_checked", set())
    store = request.getfixturevalue(f"{request.param}_url")
    async with start_node("foo", entities=[Mail], store=store) as node:
        for key in "ab":
            await node.entity(Mail, key).post(Mail.send)
            await node.entity(Mail, key).result(Mail.send)
        yield node


async def test_a_check_reads_the_results_that_have_not_expired(foo, at_foo):
    done = await at_foo("entity", "check", "mail", f"{__name__}:Mail")
    assert (done.status, done.data["results"]) == (0, 2)
    expire = "update ck_task_outcome set expires = 1 where key = 'a'"
    await foo.store.database().transact(lambda t: t.execute(expire))
    done = await at_foo("entity", "check", "mail", f"{__name__}:Renamed", terminal=True)
    assert (done.status, "mail/a" in done.err) == (1, False)
    assert "mail/b: the stored result does not fit Renamed.send" in done.err


async def test_the_erasure_of_a_result_is_told_and_logged(foo, at_foo, caplog):
    forget = "delete from ck_answer"  # as after ten minutes
    await foo.store.database().transact(lambda t: t.execute(forget))
    await at_foo("entity", "end", "mail/a", "--yes")
    done = await at_foo("entity", "delete", "mail/a", "--yes", terminal=True)
    assert done.out == "no state is stored for mail/a; deleted 1 outcome\n", done.err
    assert "entity_deleted" in caplog.text
