"""No wake-up waits for a metric, which may read for long beside an old snapshot."""

import threading
from contextlib import contextmanager

import pytest
import trio

from clusterkit import DurableEntity, Limit, call, saga
from clusterkit.durable.posts import post_poller, scan
from clusterkit.durable.posts.post import SET_ASIDE
from clusterkit.entities.reminders import scheduler
from clusterkit.sagas.limits import poller
from clusterkit.sagas.recovery import task_recovery
from clusterkit.sagas.stuck_count import StuckCount
from tests.store.nodes import node_with
from tests.waiting import until

SLOW = Limit("beside_metrics", rate=(1, 0.2))
woken = set()


async def nothing() -> None:
    pass


async def for_ever() -> None:
    await trio.sleep_forever()


class Alarm(DurableEntity[int], kind="beside_metrics"):
    @call
    async def begin(self) -> None:
        await self.work.start()
        await self.remind("reminder", after=0.05)
        await self.node.entity(Alarm, "other").post(Alarm.note, "post")

    @call
    async def stay_busy(self) -> None:
        await self.hold.start()

    @call
    def note(self, what: str) -> None:
        woken.add(what)

    def handle_reminder(self, reminder) -> None:
        woken.add(reminder.name)

    @saga(grace=0)
    async def hold(self, run) -> None:
        await run.step("hold", for_ever, limit=SLOW)

    @saga
    async def work(self, run) -> None:
        for n in range(2):
            await run.step(f"step {n}", nothing, limit=SLOW)
        woken.add("limit")


@contextmanager
def stalled(monkeypatch, owner, name):
    """Let a read last until the end of the block; yield whether it has begun."""
    begun, ended, read = threading.Event(), threading.Event(), getattr(owner, name)

    def slow(*args):
        begun.set()
        ended.wait()
        return read(*args)

    monkeypatch.setattr(owner, name, slow)
    try:
        yield begun.is_set
    finally:
        ended.set()


@pytest.mark.parametrize(
    "metric",
    [(scan.PostScan, "read"), (StuckCount, "advanced"), (poller, "busiest")],
    ids=["posts", "tasks", "limits"],
)
async def test_work_is_found_while_a_metric_is_read(postgres, monkeypatch, metric):
    for module, name in [
        (post_poller, "POLL_INTERVAL"),
        (scheduler, "POLL"),
        (poller, "POLL"),
        *((task_recovery, name) for name in ("PAUSE", "IDLE_PAUSE", "COUNT_PAUSE")),
    ]:
        monkeypatch.setattr(module, name, 0.05)
    monkeypatch.setattr(post_poller.PostPoller, "wake", lambda *_: None)  # as if lost
    woken.clear()
    url = postgres.fresh_url()
    async with node_with(url, entities=[Alarm], timeout=600) as node:
        await node.entity(Alarm, "busy").call(Alarm.stay_busy)
        await node.store.database().transact(
            lambda t: t.execute(
                "insert into ck_post (kind, key, due, sender, posted, tries, data) "
                f"values ('k', 'k', {SET_ASIDE}, 's', 0, 0, '')"
            )
        )
        with stalled(monkeypatch, *metric) as has_begun:
            await until(has_begun)
            await node.entity(Alarm, "new").call(Alarm.begin)
            await until(lambda: woken == {"post", "reminder", "limit"}, 30)
