"""Steps and alarms on both engines."""

import pytest
import trio

from clusterkit import DurableEntity, call, task
from clusterkit.errors import Rejected
from clusterkit.sagas import repairs
from clusterkit.sagas.recovery import task_recovery
from clusterkit.store.tasks.indexes import ACTIVE_INDEX
from tests.promises import Promise
from tests.store.nodes import node_with

KEY = 'ключ "\\'
NAME = "ck_ :x {y} +\n" + KEY
CALLS = []

COUNTS = """select (select count(*) from ck_task where state = 'parked'),
  (select count(*) from ck_reminder where kind = 'parcel/tasks'),
  (select count(*) from ck_answer where id >= 's'), (select count(*) from ck_task)"""


async def label(key: str) -> bytes:
    CALLS.append(key)
    return b"\0\xff"


class Parcel(DurableEntity[list[bytes]], kind="parcel"):
    idle = 0.05

    @call
    async def send(self, seconds):
        await self.deliver.start(seconds)

    @call
    def sign(self):
        self.state.append(b"signed")

    @call
    def remove(self):
        self.delete()

    @call
    def show(self):
        return self.state

    @task(durable=True)
    async def deliver(self, run, seconds):
        printed = await run.step(NAME, label, self.key)
        await run.until("signed", lambda: bool(self.state), timeout=seconds)
        await run.update("note", lambda: self.state.append(printed))


async def expect(node, counts):
    with trio.fail_after(60):
        while await node.store.database().read(COUNTS) != [counts]:
            await trio.sleep(0.02)


@Promise("parking-changes-nothing")
@Promise("stored-step-never-reruns")
async def test_parked_tasks_outlast_a_host_and_leave_no_rows(store_url, monkeypatch):
    monkeypatch.setattr("clusterkit.sagas.waits.waiting_verbs.SETTLED", 0.01)
    CALLS.clear()
    keys = [KEY, "removed", "erased", "cancelled", "due"]
    async with node_with(store_url, entities=[Parcel]) as node:
        for key in keys:
            await node.entity(Parcel, key).call(Parcel.send, 600)
        await expect(node, (5, 5, 10, 5))
        database = node.store.database()
        with trio.fail_after(60):
            while not await database.read_in_background(ACTIVE_INDEX.is_valid):
                await trio.sleep(0.02)
        if database.location.engine == "sqlite":
            plan = f"explain query plan {task_recovery._PAGE}"
            names = {"kind": "parcel", "key": "", "id": 0, "page": 1}
            rows = await database.transact(lambda t: t.execute(plan, **names))
            assert "task_active" in str(rows)
        due = "update ck_reminder set due = 1, retry = 1 where key = 'due'"
        await database.transact(lambda t: t.execute(due))
    async with node_with(store_url, entities=[Parcel]) as node:
        database = node.store.database()
        with trio.fail_after(60):  # the alarm wakes it, and it is parked again
            while await database.read("select 1 from ck_reminder where due = 1"):
                await trio.sleep(0.02)
        await expect(node, (5, 5, 10, 5))
        [(id_,)] = await database.read("select id from ck_task where key = 'cancelled'")
        assert await repairs.request(
            node._runtime, "parcel/cancelled", "cancel", id_, 60
        )
        await node.entity(Parcel, "removed").call(Parcel.remove)
        await node.erase(Parcel, "erased")
        await node.store.delete("parcel", "due")
        await node.entity(Parcel, KEY).call(Parcel.sign)
        await expect(node, (0, 0, 0, 0))
        assert await node.entity(Parcel, KEY).call(Parcel.show) == [
            b"signed",
            b"\0\xff",
        ]
    assert sorted(CALLS) == sorted(keys)


class Bare(DurableEntity[list[bytes]], kind="parcel"):
    @call
    def remove(self, *, is_undone=False):
        self.delete()
        if is_undone:
            raise Rejected


class Volatile(Bare, kind="parcel"):
    async def init(self):
        await self.deliver.start()

    @task
    async def deliver(self, run):
        await trio.sleep_forever()


class OtherTask(Bare, kind="parcel"):
    @task(durable=True)
    async def other(self, run):
        await trio.sleep_forever()


class OtherKind(Parcel, kind="letter"):
    pass


@Promise("cancel-stops-task")
@pytest.mark.parametrize(
    "classes", [[Bare], [Volatile], [OtherTask], [Bare, OtherKind]]
)
async def test_a_deletion_removes_the_tasks_that_its_class_lacks(
    store_url, monkeypatch, classes
):
    monkeypatch.setattr("clusterkit.sagas.waits.waiting_verbs.SETTLED", 0.01)
    async with node_with(store_url, entities=[Parcel]) as node:
        for key in KEY, "kept":
            await node.entity(Parcel, key).call(Parcel.send, 600)
        await expect(node, (2, 2, 4, 2))
    async with node_with(store_url, entities=classes) as node:
        with pytest.raises(Rejected):
            await node.entity(Bare, "kept").call(Bare.remove, is_undone=True)
        await node.entity(Bare, KEY).call(Bare.remove)
        read = node.store.database().read
        assert await read(COUNTS) == [(1, 1, 2, 1)]
        assert await read("select key from ck_task") == [("kept",)]


async def test_a_deletion_finds_a_table_of_tasks_that_is_newer_than_its_host(store_url):
    async with node_with(store_url, "old", entities=[Bare]) as old:
        await old.entity(Bare, KEY).call(Bare.remove)
        async with node_with(store_url, entities=[Parcel]) as new:
            await new.entity(Parcel, KEY).call(Parcel.send, 600)
        await old.entity(Bare, KEY).call(Bare.remove)
        assert await old.store.database().read(COUNTS) == [(0, 0, 0, 0)]
