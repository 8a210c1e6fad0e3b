"""The idempotency keys that a durable task sends outlast its retries."""

import asyncio  # noqa: TID251
import sqlite3
import time
from contextlib import closing

import pytest
import trio

from clusterkit import DurableEntity, aio, call, task
from clusterkit.errors import KeyReused, StepFailed
from tests.durable.tasks.sagas import DAY, STORE, Saga, on_both_loops, once
from tests.durable.tries import Tries, till_with
from tests.promises import Promise

KEYS = "select id, expires / 1e6 from ck_answer where id like 'k%'"


def days_left(rows, now):
    return {id_[1:]: round((expires - now) / DAY) for id_, expires in rows}


def keys_in(sim):
    return days_left(sim.store(STORE).execute(KEYS), sim.wall())


@Promise("idempotency-key-once")
@on_both_loops
@pytest.mark.parametrize("verb", ["call", "post"])
@once
async def test_a_step_acts_once_however_long_it_fails(sim, loop, verb):
    async def script(self, run):
        async def pay() -> None:
            other = self.node.entity(saga.cls, "other").idempotent(self.message_id)
            await getattr(other, verb)(saga.cls.add, 500)
            raise ConnectionError

        await run.step("pay", pay)

    await (saga := Saga(script, loop)).start(sim)
    for _ in range(3):
        await trio.sleep(40)
        assert [*keys_in(sim).values()] == [30]
        await sim.stop("a")
        await sim.skip(29 * DAY)
        saga.node = await sim.restart("a")
    assert await saga.call("show", key="other") == (False, [500], 0)


@on_both_loops
@pytest.mark.parametrize("verb", ["step", "update"])
@pytest.mark.parametrize("is_saga", [False, True])
@once
async def test_a_reused_key_is_final(sim, loop, verb, is_saga):
    async def script(self, run):
        async def pay() -> None:
            other = self.node.entity(saga.cls, "other").idempotent(self.message_id)
            saga.calls.append("pay")
            await saga.together(lambda: other.call(saga.cls.add, len(saga.calls)))
            raise ConnectionError

        await getattr(run, verb)("pay", pay)

    await (saga := Saga(script, loop, is_saga=is_saga)).start(sim)
    error = (await saga.end()).error
    assert isinstance(error, StepFailed)
    assert "KeyReused" in str(error)
    assert saga.calls == ["pay", "pay"]


async def till(sim):
    node = await sim.start("a", entities=[till_with([])], store=STORE)
    return Tries(node, lambda: int(sim.wall() * 1e6))


@Promise("idempotency-key-once")
@once
async def test_each_repeat_of_a_task_renews_a_key_and_no_other_shortens_it(sim):
    tries = await till(sim)
    for number, key in enumerate("abc"):
        await tries.send(number, "add", key=key)
    async with trio.open_nursery() as nursery:  # these share a commit
        for n in range(3, 7):
            nursery.start_soon(
                lambda n=n: tries.send(n, "add", key="a", is_from_task=True)
            )
    _, error = await tries.send(7, "add", 5, key="b", is_from_task=True)
    assert isinstance(error, KeyReused)
    await tries.reload()
    assert await tries.send(8, "add", key="a") == 1
    assert await tries.send(9, "add", key="b") == 2
    assert keys_in(sim) == {"a": 30, "b": 30, "c": 1}


@pytest.mark.parametrize(("age", "left"), [(0, 1), (700, 0)])
@once
async def test_an_erasure_keeps_the_call_of_a_task_only_until_its_end(sim, age, left):
    tries = await till(sim)
    await tries.send(1, "add", key="a", is_from_task=True)
    await sim.skip(age)
    await tries.node.erase("till", "a")
    rows = sim.store(STORE).execute("select expires / 1e6 from ck_answer")
    assert [600 < expires - sim.wall() < 700 for (expires,) in rows] == [True] * left


@pytest.mark.parametrize(
    ("base", "run_in"), [(DurableEntity, "thread"), (aio.DurableEntity, "loop")]
)
def test_only_durable_tasks_and_their_hooks_send_long_keys(tmp_path, base, run_in):
    cash, path = till_with([]), tmp_path / STORE

    class Order(base[int], kind="order"):
        async def send(self, key: str) -> None:
            await self.node.entity(cash, "a").idempotent(key).call(cash.add)

        @call
        async def begin(self):
            await self.work.start()
            await self.send("handler")

        @task(durable=True)
        async def work(self, run):
            await self.send("method")
            await run.step("step", self.send, "step")
            await run.update("update", self.send, "update")

        @work.ended
        async def ended(self, run):
            await self.send("hook")
            await self.plain.start()

        @task
        async def plain(self, run):
            await self.send("plain")

    async def main():
        options = {"entities": [Order, cash], "store": str(path), "run_in": run_in}
        async with (
            aio.create_cluster("a", port=0, cookie="c" * 32, **options) as node,
            asyncio.timeout(30),
        ):
            await node.entity(Order, "k").call(Order.begin)
            while await node.entity(cash, "a").call(cash.read) < 6:
                await asyncio.sleep(0.02)

    pytest.importorskip("uvloop").run(main())
    with closing(sqlite3.connect(path)) as db:
        found = days_left(db.execute(KEYS), time.time())
    lasting = dict.fromkeys(["method", "step", "update", "hook"], 30)
    assert found == {"handler": 1, "plain": 1, **lasting}
