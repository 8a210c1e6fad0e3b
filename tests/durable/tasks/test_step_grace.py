"""A move or a shutdown waits for the running tries of a task, and begins no new one."""

import asyncio  # noqa: TID251
from functools import partial
from itertools import count

import anyio
import pytest
import trio

from clusterkit import RetryAfter
from tests.durable.hosts import Hosts, until_hosted_by
from tests.promises import Promise
from tests.waiting import eventually, until

from .sagas import STORE, Saga, events, on_both_loops, once

KEYS = [f"k{n}" for n in range(50)]


class Batch(Saga):
    """A task with a branch of three steps for each duration. Each step has a tight timeout."""

    def __init__(self, loop, *durations, grace=100):
        super().__init__(self.branches, loop, grace=grace)
        self.durations, self.tries = durations, []

    async def branches(self, order, run):
        async def work(seconds, number) -> None:
            self.tries.append((seconds, number, order.node.name))
            await self.sleep(seconds)

        async def branch(seconds):
            for number in range(3):
                with anyio.fail_after(seconds + 2):
                    await run.step(f"{seconds} {number}", work, seconds, number)

        await self.together(*(partial(branch, one) for one in self.durations))

    async def begin_on_a(self, sim):
        """Begin the task on one of two hosts; return the other."""
        await self.start(sim, begins=False)
        seeds = [self.node.address]
        other = await sim.start("b", entities=[self.cls], store=STORE, seeds=seeds)
        await until_hosted_by(self.node, "order", KEYS, "ab")
        await self.call("begin", key=key_of(self.node, "a"))
        await until(lambda: len(self.tries) == len(self.durations))
        return other

    async def hosts(self):
        """Return the host of each try, by branch, when the task is done."""
        assert (await self.end(60)).outcome == "done"
        return ["".join(h for s, _, h in self.tries if s == d) for d in self.durations]


def key_of(node, host):
    keys = (f"k{n}" for n in count())
    return next(key for key in keys if node.owner(key, kind="order").id == host)


@Promise("stored-step-never-reruns")
@pytest.mark.parametrize("way", ["shutdown", "move", "leave"])
@on_both_loops
@once
async def test_the_next_host_goes_on_when_the_tries_are_stored(sim, loop, way):
    batch = Batch(loop, 2, 12)
    await batch.begin_on_a(sim)
    began = sim.now
    if way == "move":
        batch.node.set_online(False)
    elif way == "leave":
        await batch.node.gossip.leave()
    if way != "move":
        await sim.stop("a")
    await eventually(lambda: len(batch.tries) == 4)
    assert sim.now - began < 13
    assert await batch.hosts() == ["abb", "abb"]


@Promise("durable-task-restarts")
@on_both_loops
@once
async def test_a_try_that_outlasts_the_grace_is_repeated(sim, loop):
    batch = Batch(loop, 1, 5, grace=3)
    await batch.begin_on_a(sim)
    await sim.stop("a")
    assert await batch.hosts() == ["abb", "abbb"]


@Promise("durable-task-restarts")
@on_both_loops
@once
async def test_a_host_may_die_while_a_try_is_deferred(sim, loop):
    batch = Batch(loop, 1, 5)
    await batch.begin_on_a(sim)
    batch.node.drain()
    await trio.sleep(2)
    await sim.crash("a")
    assert await batch.hosts() == ["abb", "abbb"]


@Promise("durable-task-restarts")
@on_both_loops
@once
async def test_a_task_goes_on_if_its_move_is_called_off(sim, loop):
    batch = Batch(loop, 1, 5)
    await batch.begin_on_a(sim)
    batch.node.set_online(False)
    await trio.sleep(1.5)
    assert len(batch.tries) == 2
    batch.node.set_online(True)
    await trio.sleep(1.1)
    assert len(batch.tries) == 3
    assert await batch.hosts() == ["aaa", "aaa"]
    assert batch.attempts == [1]


@on_both_loops
@once
async def test_a_lone_host_stores_a_failed_try_and_begins_no_other(sim, loop):
    async def fail() -> None:
        saga.calls.append("try")
        await saga.sleep(1)
        raise OSError

    async def slow() -> None:
        await saga.sleep(5)

    async def script(_, run):
        async def finish():
            await run.step("slow", slow)
            await run.update("note", saga.effect, "note")

        await saga.together(partial(run.step, "fail", fail), finish)

    saga = Saga(script, loop, grace=100)
    await saga.start(sim)
    await trio.sleep(0.5)
    await sim.stop("a")
    assert saga.calls == ["try"]
    assert (saga.steps()["fail"].tries, saga.steps()["slow"].status) == (1, "done")


@pytest.mark.usefixtures("loop_timers")
@Promise("replay-takes-same-path")
@pytest.mark.parametrize("rival", ["timer", "sleep", "until"])
@pytest.mark.parametrize("has_fallback", [False, True])
@once
async def test_nothing_beats_a_deferred_try(sim, rival, has_fallback):
    async def work(seconds) -> None:
        await asyncio.sleep(seconds)

    async def script(_, run):
        if run.key:  # it keeps the grace going
            return await run.step("slow", work, 6)
        await run.step("first", work, 1)
        rivals = {
            "timer": partial(asyncio.sleep, 2),
            "sleep": partial(run.sleep, "limit", 2),
            "until": partial(run.until, "limit", lambda: False, timeout=2),
        }
        limit = asyncio.create_task(rivals[rival]())
        book = asyncio.create_task(run.step("book", work, 0.5))
        await asyncio.wait([limit, book], return_when="FIRST_COMPLETED")
        limit.cancel()
        if (is_late := book.cancel()) and has_fallback:
            await run.step("fallback", work, 0)
        return "late" if is_late else "booked"

    saga = Saga(script, "asyncio", is_saga=True, grace=100)
    await saga.start(sim)
    await saga.call("begin", "other")
    await trio.sleep(0.5)
    await sim.stop("a")
    assert "fallback" not in saga.steps()
    await sim.restart("a")
    assert (await saga.end()).result == "booked"


APP = """
from pathlib import Path
import anyio
import clusterkit
from clusterkit import aio, call, saga

class Order({base}.DurableEntity[int], kind="order"):
    @call
    async def begin(self):
        await self.work.start()

    @saga(grace=600)
    async def work(self, run):
        for number in range(3):
            await run.step(str(number), self.pay, number)

    async def pay(self, number: int) -> None:
        with open("paid", "a") as file:
            file.write(f"{{number}}{{self.node.name}} ")
        while not Path("answer").exists():
            await anyio.sleep(0.02)
"""


@pytest.mark.parametrize("base", ["aio", "clusterkit"])
async def test_sigterm_repeats_no_step(tmp_path, base):
    (tmp_path / "shop.py").write_text(APP.format(base=base))
    (paid := tmp_path / "paid").touch()
    with Hosts(tmp_path, str(tmp_path / STORE)) as hosts:
        await hosts.start_all("ab", "shop:Order")
        async with hosts.client() as client, trio.open_nursery() as nursery:
            await until_hosted_by(client, "order", KEYS, "ab")
            await client.call(f"order/{key_of(client, 'a')}", "begin", timeout=60)
            await until(paid.read_text)
            nursery.start_soon(hosts.end, "a")
            await until_hosted_by(client, "order", KEYS, "b")
            (tmp_path / "answer").touch()
        await until(lambda: "2" in paid.read_text())
    assert paid.read_text() == "0a 1b 2b "


@once
async def test_a_shutdown_goes_on_if_the_store_refuses_to_release_attempts(sim, caplog):
    saga = Saga(lambda _, run: saga.sleep(1000 * (run.attempt == 1)), grace=1)
    await saga.start(sim)
    await trio.sleep(1)
    saga.store.execute(
        "create trigger refuse before update on ck_task "
        "begin select raise(abort, 'read only'); end"
    )
    await sim.stop("a")
    assert events(caplog, "attempts_not_refunded")[0].fields["n"] == 1
    saga.store.execute("drop trigger refuse")
    await sim.restart("a")
    assert (await saga.end()).outcome == "done"


@Promise("step-is-retried")
@once
async def test_a_retry_that_is_due_in_a_shutdown_is_left_to_the_next_host(sim):
    async def script(_, run):
        async def work() -> None:
            saga.calls.append((run.key, run.try_number))
            if run.key == "slow":
                await trio.sleep(4)
            elif run.try_number == 1:
                raise RetryAfter(2)

        await run.step("work", work)

    saga = Saga(script, grace=10)
    await saga.start(sim)
    await saga.call("begin", "slow")
    await trio.sleep(1)
    await sim.stop("a")
    assert saga.calls == [("", 1), ("slow", 1)]
    await sim.restart("a")
    await saga.end()
    assert saga.calls[2:] == [("", 2)]


@Promise("replay-takes-same-path")
@pytest.mark.parametrize("rival", ["timer", "sleep"])
@once
async def test_no_rival_ends_a_task_whose_retry_is_due_in_a_shutdown(sim, rival):
    async def script(_, run):
        async def work() -> None:
            if run.key:  # it keeps the grace going
                await asyncio.sleep(5)
            elif run.try_number == 1:
                raise RetryAfter(2)

        if run.key:
            return await run.step("slow", work)
        limit = asyncio.sleep(3) if rival == "timer" else run.sleep("limit", 3)
        tasks = [*map(asyncio.create_task, [run.step("book", work), limit])]
        await asyncio.wait(tasks, return_when="FIRST_COMPLETED")
        return None

    saga = Saga(script, "asyncio", grace=10)
    await saga.start(sim)
    await saga.call("begin", "slow")
    await trio.sleep(1)
    await sim.stop("a")
    assert [run.key for run in saga.ends] == ["slow"]


@once
async def test_a_task_with_no_further_try_ends_in_the_grace(sim):
    async def script(_, run):
        async def work(seconds) -> None:
            await trio.sleep(seconds)

        await run.step("work", work, 5 if run.key else 2)
        await run.until("true", lambda: True)
        await run.sleep("no time", 0)

    saga = Saga(script, is_saga=True, grace=10)
    await saga.start(sim)
    await saga.call("begin", "slow")
    await trio.sleep(1)
    await sim.stop("a")
    assert [(run.key, run.outcome) for run in saga.ends] == [
        ("", "done"),
        ("slow", "done"),
    ]
