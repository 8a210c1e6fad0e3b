"""Reminders in a store that the last release without cron lines has changed.

As a program, this file is its host.
"""

import os
import sys
from datetime import UTC, datetime

import trio

from clusterkit import Entity, call, create_cluster
from clusterkit.errors import Rejected
from tests.promises import Promise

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


@Promise("neighbouring-releases-cooperate")
async def test_cron_reminders_stay_as_an_old_host_has_left_them(
    store_url, release, monkeypatch
):
    monkeypatch.setattr("clusterkit.entities.reminders.schedule.LEASE", 1.0)
    async with host("first", store_url, Unready) as node:
        for name in ("kept", "cancelled", "replaced"):
            await node.call("bell/k", "set", name, **YEARLY)
        await node.call("bell/k", "set", "chain", after=0)
        await rings(node, "chain is set")
        await node.call("bell/k", "set", "counted", after=1, every=5000)

    env = os.environ | {"PYTHONPATH": str(release)}
    await trio.run_process([sys.executable, __file__, store_url], env=env)
    async with host("new", store_url) as node:
        assert await rings(node, "k kept") == "new"
        assert await node.call("bell/k", "names") == ["counted", "kept", "replaced"]
        assert await node.store.table("rung").count() == 4


async def serve(store):
    async with host("old", store) as node:
        for name in "chain", "counted":
            assert await rings(node, f"k {name}") == "old"
        await node.call("bell/k", "cancel", "cancelled")
        await node.call("bell/k", "set", "replaced", after=5000)


if __name__ == "__main__":
    assert "zone" not in Entity.remind.__annotations__
    trio.run(serve, *sys.argv[1:])
