"""`message_id` tells each piece of work from all others, on whichever host it runs."""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress

import trio

from clusterkit import DurableEntity, call, task
from clusterkit.durable.tables import Tables
from clusterkit.errors import ClusterError
from tests.durable.diaries import STORE, once
from tests.promises import Promise
from tests.store.nodes import node_with, together
from tests.waiting import until

WAYS = "call", "post", "reminder", "step", "update", "hook"
KEYS = [f"{way} {twin}" for way in WAYS for twin in "xy"]


def desk_with(ids):
    """Each key works in the way that it names, and notes the id of each piece of work."""

    class Desk(DurableEntity[int], kind="desk"):
        @call
        async def begin(self):
            for piece in "12":
                if self.key.startswith("post"):
                    await self.ref.post(Desk.note, piece)
                elif self.key.startswith("reminder"):
                    await self.remind(piece, after=0)
                else:
                    await self.work[piece].start()

        @call
        def note(self, piece: str) -> None:
            ids[self.key, piece].append((self.node.name, self.message_id))

        def handle_reminder(self, reminder):
            self.note(reminder.name)

        async def serve(self, piece: str) -> None:
            self.note(piece)

        @task(durable=True)
        async def work(self, run):
            for name in "ab":
                if self.key.startswith("step"):
                    await run.step(name, self.serve, run.key + name)
                elif self.key.startswith("update"):
                    await run.update(name, self.note, run.key + name)

        @work.ended
        def ended(self, run):
            if self.key.startswith("hook"):
                self.note(run.key)

    return Desk


@Promise("message-id-is-stable")
async def test_work_that_another_host_repeats_keeps_an_id_of_its_own(
    store_url, monkeypatch
):
    ids, commit = defaultdict(list), Tables.commit
    desk = desk_with(ids)

    def begun():
        return {key for key, _ in ids}

    def stale_once_begun(tables, batch):
        stale = [c._replace(version=1) if c.key in begun() else c for c in batch]
        return commit(tables, stale)

    async def send(node, key):
        with suppress(ClusterError):
            await node.entity(desk, key).idempotent("k").call(desk.note, "1")

    with monkeypatch.context() as patch:
        patch.setattr(Tables, "commit", stale_once_begun)
        async with node_with(store_url, "a", entities=[desk]) as node:
            async with trio.open_nursery() as nursery:
                for key in KEYS[:2]:
                    nursery.start_soon(send, node, key)
                for key in KEYS[2:]:
                    await node.entity(desk, key).call(desk.begin)
                await until(lambda: begun() == {*KEYS})
                nursery.cancel_scope.cancel()
    async with node_with(store_url, "b", entities=[desk]) as node:
        for key in KEYS[:2]:
            await send(node, key)
        # For each twin: a call, 2 posts, 2 reminders, 4 steps, 4 updates and 2 hooks.
        await until(lambda: sum(runs[-1][0] == "b" for runs in ids.values()) == 30)
    on_both = {key for (key, _), runs in ids.items() if runs[0][0] == "a"}
    assert on_both == {*KEYS}
    distinct = [{one for _, one in runs} for runs in ids.values()]
    assert [len(of_piece) for of_piece in distinct] == [1] * 30
    assert len(set.union(*distinct)) == 30


@Promise("message-id-is-stable")
@once
async def test_work_that_begins_at_the_same_moment_has_different_ids(sim):
    """Unlike a real store's clock, the simulator's stands still during a commit."""
    desk = desk_with(ids := defaultdict(list))
    node = await sim.start("a", entities=[desk], store=STORE)
    await together(*(node.entity(desk, key).call(desk.begin) for key in KEYS[2:]))
    await until(lambda: len(ids) == 28)
    assert len({one for runs in ids.values() for _, one in runs}) == 28
