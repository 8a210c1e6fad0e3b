"""Reminders beside a real host of the last release without cron lines.

As a program, this file is that host.
"""

import os
import sys
from datetime import UTC, datetime
from functools import partial

import pytest
import trio

from clusterkit import Entity, call, create_cluster
from clusterkit.errors import Rejected

YEARLY = {"every": "@yearly", "at": datetime(2000, 1, 1, tzinfo=UTC)}


class Bell(Entity):
    async def handle_reminder(self, reminder):
        await self.node.store.table("rung").set(
            f"{self.key} {reminder.name}", self.node.name
        )

    @call
    async def set(self, name, **times):
        await self.remind(name, **times)

    @call
    async def cancel(self, name):
        await self.cancel_reminder(name)

    @call
    async def names(self):
        return sorted(reminder.name for reminder in await self.list_reminders())


class Unready(Bell):
    """Leaves all reminders due, each with a next time."""

    async def handle_reminder(self, reminder):
        if reminder.name == "chain":
            await self.remind("chain", after=5000)
            await self.node.store.table("rung").set("chain is set", "")
        raise Rejected("later")


def host(name, store, cls=Bell, **options):
    return create_cluster(
        name, port=0, cookie="test", store=store, entities={"bell": cls}, **options
    )


async def rings(node, name):
    """Return the node on which a reminder rings."""
    with trio.fail_after(60):
        while (where := await node.store.table("rung").get(name)) is None:
            await trio.sleep(0.05)
    return where


@pytest.mark.long
async def test_an_old_host_keeps_cancels_and_replaces_cron_reminders(
    store_url, release, monkeypatch, caplog
):
    from tests.reminders.alarms import logged
    from tests.waiting import until

    monkeypatch.setattr("clusterkit.entities.reminders.schedule.LEASE", 1.0)
    async with host("first", store_url, Unready) as node:
        for name in ("kept", "cancelled", "replaced"):
            await node.call("bell/k", "set", name, **YEARLY)
        await node.call("bell/k", "set", "chain", after=0)
        await rings(node, "chain is set")
        await node.call("bell/k", "set", "counted", after=1, every=5000)

    # It hosts nothing, so the old host owns all keys.
    web = create_cluster("web", port=0, cookie="test", store=store_url)
    async with web as node, trio.open_nursery() as nursery:
        command = [sys.executable, __file__, store_url, node.address]
        env = os.environ | {"PYTHONPATH": str(release)}
        old = await nursery.start(partial(trio.run_process, command, env=env))
        assert [await rings(node, f"k {n}") for n in ("chain", "counted")] == [
            "old"
        ] * 2
        bell = node.ref(Bell, "bell", key="k").within(30)
        assert await bell.call(Bell.names) == [
            "cancelled",
            "counted",
            "kept",
            "replaced",
        ]
        await bell.call(Bell.cancel, "cancelled")
        await bell.call(Bell.set, "replaced", after=5000)

        # This host claims the reminder, while the old one still owns the key.
        async with host("new", store_url, seeds=[node.address]) as new:
            await until(lambda: logged(caplog, "reminder_waits"))
            assert new.owner("k", kind="bell").id == "old"
            assert await node.store.table("rung").get("k kept") is None
            old.terminate()
            assert await rings(node, "k kept") == "new"
            assert await bell.call(Bell.names) == ["counted", "kept", "replaced"]
            assert await node.store.table("rung").count() == 4


async def serve(store, seed):
    async with host("old", store, seeds=[seed]) as node:
        await node.serve_forever()


if __name__ == "__main__":
    assert "zone" not in Entity.remind.__annotations__
    trio.run(serve, *sys.argv[1:])
