"""What a host does with the notice of a new task. Here it polls only every ten seconds."""

from math import inf
from unittest.mock import Mock

import pytest
import trio

from clusterkit import Limit
from clusterkit.django.records.notices import ENQUEUED
from clusterkit.sagas.limits.broker import Broker
from tests.fronts.django_app.virtual.shops import KIND, in_shop, until
from tests.fronts.django_app.virtual.threads import HOST


@pytest.fixture(autouse=True)
def _rare_polls(monkeypatch):
    monkeypatch.setattr("clusterkit.django.dispatcher.POLL", 10)


async def idle_host(shop, name="one", queue=None, **options):
    """Start a host, let each queue hold a slot once, and wait until just after a poll."""
    node = await shop.host(name, queue, **options)
    await trio.sleep(1)
    for kind in shop.hosts[name].pools:
        notify(shop, node, kind=kind)
    await trio.sleep(11)
    return node


def notify(shop, *nodes, kind=KIND):
    for node in nodes:
        token = HOST.set(shop.hosts[node.name])
        node.store.database()._deliver(f"{ENQUEUED} {kind}")
        HOST.reset(token)


def slots(shop):
    return shop.store.execute("select state from ck_wait")


@in_shop
async def test_a_short_task_needs_no_poll_and_no_request_for_a_slot(shop, monkeypatch):
    node = await idle_host(shop)
    monkeypatch.setattr(Broker, "ask", ask := Mock())
    shop.enqueue("lone")
    notify(shop, node)
    assert await shop.finish(1) == {"SUCCESSFUL": 1}
    await trio.sleep(1)
    ask.assert_not_called()


@in_shop
async def test_the_first_task_of_a_host_waits_for_its_slot(shop):
    node = await shop.host()
    await trio.sleep(1)
    shop.enqueue("first", inf)
    notify(shop, node)
    await until(shop.begun, 1)
    assert slots(shop)


@in_shop
async def test_a_long_task_gets_its_slot_later_and_holds_up_a_shutdown(shop):
    node = await idle_host(shop)
    shop.enqueue("long", inf)
    notify(shop, node)
    await until(lambda: slots(shop) == [("started",)], 8)
    shop.spawn(shop.sim.stop, "one")
    await trio.sleep(30)
    shop.release("long")
    await until(lambda: not shop.sim.nodes)
    assert (shop.status("long"), slots(shop)) == ("SUCCESSFUL", [])


@in_shop
async def test_a_shutdown_waits_for_a_task_whose_slot_is_not_yet_requested(shop):
    node = await idle_host(shop)
    shop.enqueue("lone", 20)
    notify(shop, node)
    while not shop.runs:
        await trio.sleep(0.001)
    assert not slots(shop)
    await shop.sim.stop("one")
    assert (shop.status("lone"), slots(shop)) == ("SUCCESSFUL", [])


@pytest.mark.parametrize("queue", [{"concurrency": 1}, {"rate": (1, 60)}])
@in_shop
async def test_notified_hosts_keep_a_shared_limit(shop, queue):
    nodes = [await idle_host(shop, name, queue) for name in ("one", "two")]
    shop.enqueue_many(2, inf)
    notify(shop, *nodes)
    await trio.sleep(2)
    assert shop.begun() == [0]


@in_shop
async def test_a_notice_keeps_per_host(shop):
    node = await idle_host(shop)
    shop.enqueue_many(2, inf)
    for _ in range(3):
        notify(shop, node)
        await trio.sleep(11)
    assert shop.begun() == [0]


@in_shop
async def test_a_notice_starts_no_task_of_a_paused_queue(shop):
    node = await idle_host(shop)
    await node.pause_limit(Limit(KIND))
    shop.enqueue("lone")
    notify(shop, node)
    await trio.sleep(12)
    assert not shop.begun()
    await node.resume_limit(Limit(KIND))
    assert await shop.finish() == {"SUCCESSFUL": 1}


@in_shop
async def test_a_standby_ignores_a_notice(shop):
    await idle_host(shop)
    stray = await idle_host(shop, "stray", cookie="another")
    shop.enqueue("lone")
    notify(shop, stray)
    await shop.finish()
    assert shop.places("lone") == ["one"]


@in_shop
async def test_a_host_follows_one_notice_for_each_queue_between_two_polls(shop):
    node = await idle_host(shop, queues=("default", "mail"))
    for name in "first", "second":
        shop.enqueue(name)
        notify(shop, node)
        await trio.sleep(1)
    shop.enqueue("mail", queue_name="mail")
    notify(shop, node, kind="tasks.unknown")
    await trio.sleep(1)
    assert shop.begun() == ["first"]
    notify(shop, node, kind="tasks.mail")
    await trio.sleep(1)
    assert shop.begun() == ["first", "mail"]
    assert await shop.finish() == {"SUCCESSFUL": 3}


@in_shop
async def test_no_task_begins_early_while_a_request_for_a_slot_is_unanswered(shop):
    node = await idle_host(shop, queues=("default", "mail"))
    shop.enqueue("first", inf)
    shop.enqueue("mail", queue_name="mail")
    shop.store.latency(0.5)
    notify(shop, node)
    await trio.sleep(0.1)
    notify(shop, node, kind="tasks.mail")
    await until(lambda: len(shop.runs) == 2, 5)
    first, mail = shop.runs
    assert mail.began - first.began > 0.5
