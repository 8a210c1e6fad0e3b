"""The steps of a child keep their `message_id` through a restore, and through an upgrade."""

import shutil
import signal

import pytest
import trio

from tests.durable.hosts import Hosts
from tests.durable.tasks import payroll_app
from tests.durable.tasks.payroll_app import Payroll, Wage, payments
from tests.durable.world import insist
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import until

TABLES = "state", "answer", "post", "task", "task_outcome", "reminder"


async def pay(payroll):
    await payroll.call(Payroll.approve)
    await until_paid(payroll)


async def until_paid(payroll):
    with trio.fail_after(100):
        while not await insist(payroll.call, Payroll.is_paid):
            await trio.sleep(0.02)


@Promise("message-id-is-stable")
async def test_a_restored_saga_starts_its_children_with_the_same_ids(
    store_url, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)

    async def for_each_table(*statements):
        def work(transaction):
            for table in TABLES:
                for sql in statements:
                    transaction.execute(sql.format(f"ck_{table}"))

        async with node_with(store_url) as node:
            await node.store.database().transact(work)

    async with node_with(store_url, entities=[Payroll, Wage]) as node:
        await node.entity(Payroll, "june").call(Payroll.begin)
    await for_each_table("create table {0}_copy as select * from {0}")
    async with node_with(store_url, entities=[Payroll, Wage]) as node:
        await pay(node.entity(Payroll, "june"))
    await for_each_table("delete from {0}", "insert into {0} select * from {0}_copy")
    async with node_with(store_url, entities=[Payroll, Wage]) as node:
        await pay(payroll := node.entity(Payroll, "june"))
        await payroll.call(Payroll.begin)
        await pay(payroll)

    found = payments(tmp_path)
    for first, restored, next_run in found["ann"], found["tax"]:
        assert first == restored != next_run


@pytest.mark.parametrize("other", ["release_without_names", "release_without_undos"])
async def test_a_child_keeps_its_ids_through_an_upgrade(
    postgres_url, tmp_path, request, other
):
    old = request.getfixturevalue(other)
    shutil.copy(payroll_app.__file__, tmp_path / "wages.py")
    (tmp_path / "hold").touch()
    with Hosts(tmp_path, postgres_url) as hosts:
        await hosts.start("one", "wages:Payroll", "wages:Wage", package=old)
        async with hosts.client() as client:
            payroll = client.entity(Payroll, "june")
            await insist(payroll.call, Payroll.begin)
            await payroll.call(Payroll.approve)
            await until(lambda: payments(tmp_path))
            await hosts.end("one", signal.SIGKILL)
            (tmp_path / "hold").unlink()
            await hosts.start("one", "wages:Payroll", "wages:Wage")
            await until_paid(payroll)
    found = payments(tmp_path)
    assert (len(found["ann"]), len({*found["ann"]}), len(found["tax"])) == (2, 1, 1)
