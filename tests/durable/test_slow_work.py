"""While a handler or a task is slow: repeats, posts, crashes, and a state that goes stale."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Rejected, create_client
from clusterkit.durable.posts import post_poller
from clusterkit.entities.saving.revalidation import INTERVAL
from clusterkit.errors import (
    BadArguments,
    ClusterError,
    KeyReused,
    MailboxFull,
    RemoteFault,
)
from clusterkit.sagas import late_restart
from clusterkit.sagas.late_restart import LONGEST_WAIT
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.waiting import eventually

from .desks import Seen, desk_with, once
from .tills import STORE, cluster, key_at


async def outcome_of(call, *args):
    try:
        return await call(*args)
    except ClusterError as error:
        return type(error)


OUTCOMES = {
    "reads": "reads",
    "writes": "writes",
    "rejects": Rejected,
    "crashes": RemoteFault,
}


@Promise("durable-call-once")
@pytest.mark.parametrize("how", OUTCOMES)
@once
async def test_a_slow_handler_runs_once(sim, how):
    cls = desk_with(seen := Seen())
    desk = await sim.entity(cls)
    assert await outcome_of(desk.call, cls.work, 29, how) == OUTCOMES[how]
    assert seen.runs == [how]


@Promise("durable-call-once")
@pytest.mark.parametrize("caller", ["client", "node"])
@pytest.mark.parametrize("how", OUTCOMES)
@once
async def test_a_repeat_joins_the_try_that_is_running(sim, how, caller):
    cls = desk_with(seen := Seen())
    web, a = await cluster(sim, "a", cls)

    async def cut_off():
        await trio.sleep(1)
        sim.partition({"client" if caller == "client" else "web"})
        await trio.sleep(8)
        sim.heal()

    options = {"cookie": "simulated", "platform": sim.platform("client")}
    async with (
        create_client("client", nodes=[a.address], **options) as client,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(cut_off)
        desk = (client if caller == "client" else web).entity(cls, "k")
        assert await outcome_of(desk.call, cls.work, 25, how) == OUTCOMES[how]
    assert seen.runs == [how]


# Posts from outside


@Promise("post-once")
@pytest.mark.parametrize("how", OUTCOMES)
@once
async def test_posts_pass_slow_handlers_and_outlast_their_undo(sim, how):
    cls = desk_with(Seen())
    desk = await sim.entity(cls)
    async with trio.open_nursery() as nursery:
        for _ in range(2):  # one runs, and one waits in front of the posts
            nursery.start_soon(outcome_of, desk.call, cls.work, 10, how)
        await trio.sleep(1)
        for text in "abc":
            await desk.within(0.5).post(cls.note, text)
        with pytest.raises(BadArguments):  # this must not undo the running turn
            await desk.within(0.5).post(cls.note)
    await trio.sleep(2)
    notes = await desk.call(cls.notes)
    assert [text for text in notes if text != how] == ["a", "b", "c"]
    assert notes.count(how) == (2 if how == "writes" else 0)


@once
async def test_a_post_passes_a_call_that_arrived_with_it(sim):
    cls = desk_with(Seen())
    desk = await sim.entity(cls)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(desk.call, cls.work, 10)
        await trio.lowlevel.checkpoint()
        await desk.within(1).post(cls.note, "a")


@Promise("post-once")
@once
async def test_posts_beside_a_turn_keep_their_keys_and_their_bound(sim, monkeypatch):
    monkeypatch.setattr(post_poller, "MAX_BACKLOG", 2)
    cls = desk_with(Seen())
    desk = await sim.entity(cls)
    quick = desk.within(0.5)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(desk.idempotent("running").call, cls.work, 10, "writes")
        await trio.sleep(1)
        for _ in range(3):
            await quick.idempotent("x").post(cls.note, "a")
        with pytest.raises(KeyReused, match="other arguments"):
            await quick.idempotent("x").post(cls.note, "b")
        with pytest.raises(KeyReused, match="first a call, now a post"):
            await quick.idempotent("running").post(cls.work, 10, "writes")
        await quick.post(cls.note, "b")
        with pytest.raises(MailboxFull):
            await quick.post(cls.note, "c")
    await trio.sleep(2)
    assert await desk.call(cls.notes) == ["writes", "a", "b"]
    with pytest.raises(
        KeyReused, match="first a post, now a call; repeat it as a post"
    ):
        await desk.idempotent("x").call(cls.note, "a")


@once
async def test_a_stream_of_posts_does_not_starve_the_running_turn(sim):
    cls = desk_with(seen := Seen())
    desk = await sim.entity(cls, store=STORE)
    sim.store(STORE).latency(0.05)

    async def post_on(delay):
        await trio.sleep(delay)
        while not seen.runs:
            await desk.post(cls.note, "a")

    async with trio.open_nursery() as nursery:
        for n in range(4):
            nursery.start_soon(post_on, 0.5 + n * 0.03)
        await desk.within(3).call(cls.charge, 1)
    assert seen.runs == [[]]


# Stale entities


async def change_row(sim, key):
    """Write as the host on the other side of a partition would."""
    sim.store(STORE).execute(
        "update ck_state set version = version + 1, value = :value where key = :key",
        key=key,
        value=b'{"version":1,"state":["new"]}',
    )


@Promise("committed-waits")
@once
async def test_committed_confirms_the_revision_as_of_its_call(sim):
    cls = desk_with(seen := Seen())
    desk = (await sim.start("a", entities=[cls], store=STORE)).entity(cls, "k")
    await desk.call(cls.note, "old")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(desk.call, cls.charge, 2)
        await trio.sleep(1)
        await change_row(sim, "k")
    assert seen.runs == [["new"]]


@once
async def test_a_stale_entity_ends_without_a_turn_and_without_an_error(sim, caplog):
    cls = desk_with(seen := Seen())
    node = await sim.start("a", entities=[cls], store=STORE)
    for key in ("stale", "sound"):
        await node.entity(cls, key).call(cls.begin, 1000)
    await change_row(sim, "stale")
    await trio.sleep(INTERVAL + 1)
    assert seen.tasks.count("cut") == 1
    assert "entity_store_failed" not in caplog.text


@once
async def test_a_slow_handler_does_not_keep_stale_tasks_running(sim):
    cls = desk_with(seen := Seen())
    desk = (await sim.start("a", entities=[cls], store=STORE)).entity(cls, "k")
    await desk.call(cls.begin, 1000)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(desk.within(1000).call, cls.work, 2 * INTERVAL)
        await change_row(sim, "k")
        await trio.sleep(INTERVAL + 1)
        assert (seen.runs, seen.tasks) == (["reads"], ["begun", "cut"])
    await eventually(lambda: seen.tasks == ["begun", "cut", "begun"], 120)


@once
async def test_a_host_that_was_frozen_cuts_its_stale_tasks_soon(sim):
    cls = desk_with(seen := Seen())
    web, *_ = await cluster(sim, "ab", cls)
    await web.entity(cls, key_at(web, "a")).call(cls.begin, 1000)
    sim.pause("a")
    await eventually(lambda: seen.tasks == ["begun", "begun"], 20)
    sim.resume("a")
    await eventually(lambda: seen.tasks.count("cut") == 2, 5)  # b gives the key back


# Crashes beside tasks


@once
async def test_a_crash_restarts_the_instance_after_its_tasks(sim):
    cls = desk_with(seen := Seen())
    desk = await sim.entity(cls)
    await desk.call(cls.begin, 20)
    for _ in range(2):
        assert await outcome_of(desk.call, cls.work, 1, "crashes") is RemoteFault
    await desk.call(cls.begin, 30, "later")
    await trio.sleep(25)
    assert (await desk.call(cls.notes), len(seen.starts)) == ([], 1)
    await trio.sleep(10)
    assert (await desk.call(cls.notes), len(seen.starts)) == ([], 2)
    assert seen.tasks == ["begun", "begun", "done", "done"]


@pytest.mark.parametrize(("wait", "grace"), [(LONGEST_WAIT, 0), (30, 60)])
@simulated(seeds=[0], limit=2000)
async def test_a_restart_waits_for_ten_minutes_or_the_grace(
    sim, monkeypatch, wait, grace
):
    monkeypatch.setattr(late_restart, "LONGEST_WAIT", wait)
    cls = desk_with(seen := Seen(), grace)
    desk = await sim.entity(cls)
    await desk.call(cls.begin, 10_000)
    await outcome_of(desk.call, cls.work, 0, "crashes")
    await trio.sleep(max(grace, wait) - 1)
    assert seen.tasks == ["begun"]
    await eventually(lambda: seen.tasks == ["begun", "cut", "begun"], 5)
    await sim.crash("till")
