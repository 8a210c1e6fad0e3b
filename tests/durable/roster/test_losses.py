"""Hosts lose each other: which of them goes on, and how soon."""

from collections import defaultdict
from itertools import pairwise

import pytest
import trio

from clusterkit import Config, DurableEntity, TaskRun, call, saga
from clusterkit.errors import RingError
from tests.durable.roster.apps import STORE, Exports, once, start_ring
from tests.promises import Promise
from tests.sim.rings import members
from tests.waiting import eventually


def keys_on(names, hosts):
    keys = {key for key, host in hosts.items() if host in names}
    assert keys
    return keys


@Promise("healthy-host-keeps-tasks")
@pytest.mark.parametrize(("seconds", "lag"), [(12, 0), (31, 0), (12, 10)])
@once
async def test_a_host_whose_network_returns_takes_no_task(sim, seconds, lag):
    """The members answer `lag` seconds after the store."""
    app = Exports(grace=600)
    a, *_ = await start_ring(sim, "abc", **app.options)
    healthy = keys_on("ab", await app.begin(a))
    sim.partition(["c"])
    sim.store(STORE).down("c", silent=True)
    await trio.sleep(seconds)
    sim.store(STORE).up()
    await trio.sleep(lag)
    sim.heal()
    await trio.sleep(8)
    assert await app.outcomes(a, healthy) == {"done"}
    assert not app.restarted() & healthy


@Promise("healthy-host-keeps-tasks")
@once
async def test_the_smaller_side_of_a_partition_takes_no_task_although_it_votes_first(
    sim,
):
    app = Exports()
    a, _ = await start_ring(sim, "ab", config=Config(probe_timeout=3), **app.options)
    await start_ring(sim, "c", **app.options)
    healthy = keys_on("ab", await app.begin(a))
    sim.partition(["c"])
    await trio.sleep(20)
    assert await app.outcomes(a, healthy) == {"done"}


@once
async def test_hosts_that_all_regain_their_network_at_once_keep_their_tasks(sim):
    app = Exports()
    a, _ = await start_ring(sim, "ab", **app.options)
    keys = await app.begin(a)
    sim.partition(["a"])
    sim.store(STORE).down(silent=True)
    await trio.sleep(12)
    sim.heal()
    sim.store(STORE).up()
    await trio.sleep(8)
    assert await app.outcomes(a, keys) == {"done"}


@once
async def test_frozen_hosts_that_were_removed_take_no_task_when_they_wake(sim):
    app, config = Exports(), Config(remove_after=10)
    a, *_ = await start_ring(sim, "abcde", disk=True, config=config, **app.options)
    healthy = keys_on("abc", await app.begin(a, 16))
    for name in "de":
        sim.pause(name)
    await eventually(lambda: members(a) == "abc")
    await trio.sleep(5)
    for name in "de":
        sim.resume(name)
    await trio.sleep(10)
    assert await app.outcomes(a, healthy) == {"done"}


@once
async def test_a_host_that_leaves_keeps_its_tasks_beside_one_that_is_offline(sim):
    app = Exports(grace=60, attempts=5)
    a, b = await start_ring(sim, "ab", **app.options)
    a.set_online(False)
    await trio.sleep(2)
    keys = await app.begin(a)
    with pytest.raises(RingError):
        await b.gossip.leave()
    await b.gossip.leave(force=True)
    await trio.sleep(10)
    app.may_end.set()
    await trio.sleep(2)
    await sim.stop("b")
    a.set_online(True)
    assert await app.outcomes(a, keys) == {"done"}
    assert not app.restarted()


@once
async def test_tasks_of_a_host_that_died_in_an_outage_resume_when_the_store_is_back(
    sim,
):
    app = Exports(attempts=5)
    a, _ = await start_ring(sim, "ab", **app.options)
    lost = keys_on("b", await app.begin(a))
    sim.store(STORE).down()
    await trio.sleep(2)
    await sim.crash("b", silent=True)
    await trio.sleep(13)
    sim.store(STORE).up()
    await eventually(lambda: app.restarted() == lost, 2)


@once
async def test_both_sides_of_a_partition_serve_and_so_does_a_new_host(sim):
    app = Exports()
    *_, c = await start_ring(sim, "abc", **app.options)
    sim.partition(["a", "b"], ["c", "d"])
    await trio.sleep(10)
    await sim.start("d", seeds=[c.address], **app.options)
    await trio.sleep(10)
    for node in sim.nodes.values():
        with trio.fail_after(5):
            for key in range(8):
                await app.status(node, key)
        assert node.is_ready
    sim.heal()
    await eventually(lambda: {*map(members, sim.nodes.values())} == {"abcd"}, 30)


@once
async def test_a_partition_stalls_no_reminder_that_the_smaller_side_has_claimed(sim):
    ticks = defaultdict(list)

    class Meter(DurableEntity[int], kind="meter"):
        @call
        async def begin(self) -> None:
            await self.remind("read", every=2)

        async def handle_reminder(self, reminder) -> None:
            ticks[self.key].append(sim.now)

        @saga
        async def bill(self, run: TaskRun) -> None:
            """Never runs; it makes the hosts of this kind list themselves."""

    a, *_ = await start_ring(sim, "abc", entities=[Meter], store=STORE)
    for key in range(12):  # so that some reminder is due at any time
        await a.entity(Meter, key).call(Meter.begin)
        await trio.sleep(0.17)
    await trio.sleep(3)
    sim.partition(["c"])
    await trio.sleep(20)
    assert len(ticks) == 12
    for times in ticks.values():
        assert max(b - a for a, b in pairwise([*times, sim.now])) <= 12


@Promise("healthy-host-keeps-tasks")
@once
async def test_a_caller_of_another_entity_does_not_let_a_waiting_host_resume_its_task(
    sim,
):
    app = Exports(attempts=5)
    *_, c = await start_ring(sim, "abc", **app.options)
    key = next(k for k in map(str, range(99)) if c.owner(k, kind="export").id == "c")
    await c.entity(app.cls, key).call(app.cls.begin)
    await eventually(lambda: app.starts)
    sim.partition(["c"])
    sim.store(STORE).down("c")
    app.may_end.set()  # that commit fails, so c wants to start the task again
    app.may_end = trio.Event()
    await trio.sleep(20)
    sim.store(STORE).up()
    await trio.sleep(3)
    await app.status(c)
    await trio.sleep(12)
    assert [host == "c" for _, host in app.starts] == [True, False]
