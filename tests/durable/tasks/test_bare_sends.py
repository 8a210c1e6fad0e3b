"""A saga's message to a durable entity takes effect once, although it is in no step."""

import asyncio  # noqa: TID251
from contextlib import nullcontext, suppress
from functools import partial

import pytest
import trio

from clusterkit import DurableEntity, Rejected, aio, call, saga
from clusterkit.durable.answers.expiry import add_index, prune
from clusterkit.wire.durable_call import unwrap
from tests.durable.answers.shops import prune_now
from tests.durable.kept_stores import until_rows
from tests.durable.tasks.sagas import DAY, STORE, Saga, on_both_loops, once
from tests.fronts.aio.running import HERE, on_asyncio
from tests.promises import Promise
from tests.store.nodes import node_with


class Pinboard(DurableEntity[list[str]], kind="pinboard"):
    @call
    def pin(self, text: str) -> int:
        self.state.append(text)
        return len(self.state)

    @call
    def texts(self) -> list[str]:
        return self.state

    @call
    def reply(self, text: str) -> None:
        if not self.state:
            raise Rejected("nothing to reply to")
        self.state.append(text)


async def begin(sim, script, loop="trio", **options):
    """Start a saga whose script also gets a board on another node."""

    async def with_board(order, run):
        return await script(order, run, order.node.entity(Pinboard, 1))

    order = Saga(with_board, loop, is_saga=True, **options)
    await order.start(sim, begins=False)
    node = await sim.start(
        "b", entities=[Pinboard], store=STORE, seeds=[order.node.address]
    )
    await order.call("begin")
    return order, node.entity(Pinboard, 1)


@Promise("bare-message-once")
@on_both_loops
@once
async def test_each_way_to_send_takes_effect_once(sim, loop):
    async def script(entity, run, board):
        answers.append(await board.call(Pinboard.pin, "call"))
        await board.within(60).post(Pinboard.pin, text="post")
        await entity.node.proxy(Pinboard, board).pin("proxy")
        await entity.node.call(board.name, "pin", "name")
        await order.together(*[partial(board.call, Pinboard.pin, "branch")] * 2)
        await run.sleep("night", 40)

    answers = []
    order, board = await begin(sim, script, loop)
    await trio.sleep(10)
    await order.kill()
    assert (await order.end(120)).outcome == "done"
    assert len(answers) > 1
    assert {*answers} == {1}
    expected = ["branch", "branch", "call", "name", "post", "proxy"]
    assert sorted(await board.call(Pinboard.texts)) == expected


@once
async def test_equal_messages_of_steps_and_of_other_runs_all_arrive(sim):
    async def script(_, run, board):
        await board.call(Pinboard.pin, "knock")
        await run.step("knock", board.call, Pinboard.pin, "knock")
        await run.update("post", board.post, Pinboard.pin, "knock")
        await board.call(Pinboard.pin, "knock")

    order, board = await begin(sim, script)
    await order.end()
    await order.call("begin")
    await order.end()
    assert await board.call(Pinboard.texts) == ["knock"] * 8


@once
async def test_equal_messages_of_items_each_arrive_once(sim):
    async def script(_, run, board):
        async def item(_):
            await board.call(Pinboard.pin, "knock")
            await run.sleep("wait", 10)

        await run.each("doors", range(5), item, window=2)

    order, board = await begin(sim, script)
    await order.end(60)
    assert len(order.attempts) > 1
    assert await board.call(Pinboard.texts) == ["knock"] * 5


@once
async def test_a_call_that_changes_nothing_reads_anew(sim):
    async def script(_, run, board):
        texts = await board.call(Pinboard.texts)
        await run.sleep("night", DAY)
        return texts

    order, board = await begin(sim, script)
    await trio.sleep(10)
    await board.call(Pinboard.pin, "new")
    await sim.skip(DAY)
    assert (await order.end()).result == ["new"]


@Promise("bare-message-once")
@once
async def test_a_replay_gets_the_rejections_before_a_success(sim):
    async def script(_, run, board):
        for n in range(5):
            with suppress(Rejected):
                await board.call(Pinboard.reply, "thanks")
                break
            await run.sleep(f"pause {n}", 10)
        await run.sleep("night", 20)

    order, board = await begin(sim, script)
    await trio.sleep(5)
    await board.call(Pinboard.pin, "gift")
    assert (await order.end(120)).outcome == "done"
    assert await board.call(Pinboard.texts) == ["gift", "thanks"]


@pytest.mark.parametrize("way", ["call", "post", "name"])
@on_both_loops
@once
async def test_parking_sends_nothing_from_a_finally_block(sim, loop, way):
    async def script(entity, run, board):
        try:
            await run.sleep("paid", DAY)
        finally:
            if way == "name":
                await entity.node.call(board.name, "pin", "free")
            else:
                await getattr(board, way)(Pinboard.pin, "free")

    order, board = await begin(sim, script, loop)
    await trio.sleep(15)
    assert order.records()[0][1] == "parked"
    assert await board.call(Pinboard.texts) == []
    await sim.skip(DAY)
    assert (await order.end()).outcome == "done"
    await trio.sleep(2)
    assert await board.call(Pinboard.texts) == ["free"]


@pytest.mark.parametrize("undo", [None, True])
@pytest.mark.parametrize("seconds", [2, 15], ids=["in memory", "parked"])
@once
async def test_a_cancel_sends_once_from_a_finally_block(sim, undo, seconds):
    async def script(_, run, board):
        try:
            await run.sleep("paid", DAY)
        finally:
            await board.call(Pinboard.pin, "free")

    order, board = await begin(sim, script, "asyncio", undo=undo)
    await trio.sleep(seconds)
    await order.call("cancel")
    assert (await order.end()).outcome == "cancelled"
    assert await board.call(Pinboard.texts) == ["free"]


@pytest.mark.parametrize("undo", [None, True])
@pytest.mark.parametrize("age", [2, 15], ids=["in memory", "parked"])
@on_both_loops
@once
async def test_an_interrupted_cleanup_sends_each_message_once_and_in_its_time(
    sim, loop, age, undo
):
    async def script(_, run, board):
        await board.post(Pinboard.pin, "rent")
        try:
            await run.sleep("paid", DAY)
        finally:
            try:
                await run.sleep("drain", DAY)
            finally:
                with trio.CancelScope(shield=True) if loop == "trio" else nullcontext():
                    await board.call(Pinboard.pin, "free")

    order, board = await begin(sim, script, loop, undo=undo)
    await trio.sleep(age)
    await order.call("cancel")
    await trio.sleep(1)
    await sim.stop("a")
    order.node = await sim.restart("a")
    await order.parked()
    assert await board.call(Pinboard.texts) == ["rent"]
    await sim.skip(DAY)
    assert (await order.end()).outcome == "cancelled"
    assert await board.call(Pinboard.texts) == ["rent", "free"]


@once
async def test_a_deleted_saga_has_no_cleanup_to_leave_its_message_to(sim):
    async def script(_, run, board):
        try:
            try:
                await run.sleep("paid", DAY)
            finally:
                await run.sleep("drain", 1)
        finally:
            await board.call(Pinboard.pin, "free")

    order, board = await begin(sim, script, "asyncio")
    await trio.sleep(2)
    await order.call("remove")
    await trio.sleep(2)
    assert await board.call(Pinboard.texts) == ["free"]


@Promise("bare-message-once")
@once
async def test_a_long_wait_repeats_no_message(sim):
    async def script(_, run, board):
        count = await board.call(Pinboard.pin, "gift")
        await board.post(Pinboard.pin, "bonus")
        await run.sleep("trial", 65 * DAY)
        return count

    order, board = await begin(sim, script)
    await trio.sleep(15)
    await sim.skip(32 * DAY)
    await prune_now(order.node)
    await sim.skip(
        33 * DAY
    )  # the keys have expired again, and the replay precedes a sweep
    assert (await order.end(120)).result == 1
    assert await board.call(Pinboard.texts) == ["gift", "bonus"]


class Subscriber(DurableEntity[None], kind="subscriber"):
    @saga(public=True)
    async def welcome(self, run, seconds: float) -> None:
        await self.node.entity(Pinboard, 1).call(Pinboard.pin, self.key)
        await run.sleep("trial", seconds)


@pytest.mark.parametrize("has_index", [False, True])
async def test_the_sweep_keeps_only_the_keys_of_runs_that_exist(store_url, has_index):
    async with node_with(store_url, entities=[Subscriber, Pinboard]) as node:
        database, board = node.store.database(), node.entity(Pinboard, 1)
        if has_index:
            await add_index(database)
        else:
            await database.transact(
                lambda t: t.execute("drop index if exists ck_answer_expires")
            )
        await node.entity(Subscriber, "a/b %").post(Subscriber.welcome, DAY)
        await node.entity(Subscriber, "gone").post(Subscriber.welcome, 0)
        await board.idempotent("(send) by hand").call(Pinboard.pin, "other")
        with trio.fail_after(30):
            while len(await board.call(Pinboard.texts)) < 3 or await database.read(
                "select 1 from ck_task where key = 'gone'"
            ):
                await trio.sleep(0.02)
        query = "select id, data from ck_answer where kind = 'pinboard'"
        [waiting] = [row for row in await database.read(query) if "a/b %" in row[0]]
        for days in 40, 80:
            past = round((database.wall_clock() + days * DAY) * 1e6)
            assert await prune(database, past) == has_index
            assert await database.read(query) == [waiting]


class Greeter(aio.DurableEntity[None], kind="greeter"):
    arrivals: asyncio.Queue

    @saga(public=True, grace=0)
    async def greet(self, run) -> None:
        await self.node.entity(Pinboard, 1).post(Pinboard.pin, "loop")
        await asyncio.to_thread(self.in_thread)
        self.arrivals.put_nowait(run.attempt)
        await run.sleep("night", DAY)

    def in_thread(self):
        board = self.node.blocking.entity(Pinboard, 1)
        board.post(Pinboard.pin, "post")
        board.call(Pinboard.pin, "call")
        self.node.blocking.proxy(Pinboard, board).pin("proxy")


@Promise("bare-message-once")
@on_asyncio
async def test_a_restart_repeats_no_message_of_a_thread(store_url, monkeypatch):
    async def until_posts_are_handled():
        async with node_with(store_url, "reader") as reader:
            await until_rows(reader, 0, "select 1 from ck_post")

    monkeypatch.setattr(Greeter, "arrivals", asyncio.Queue(), raising=False)
    options = {"entities": [Greeter, Pinboard], "store": store_url}
    for is_first in True, False:
        async with aio.create_cluster("a", **HERE, **options) as node:
            if is_first:
                await node.entity(Greeter, 1).post(Greeter.greet)
            await asyncio.wait_for(Greeter.arrivals.get(), 30)
            await asyncio.to_thread(trio.run, until_posts_are_handled)
            texts = await node.entity(Pinboard, 1).call(Pinboard.texts)
            assert sorted(texts) == ["call", "loop", "post", "proxy"]


HEADER = ["pin", bytes(12), 1, 1, 1, False, None, False, True]


@pytest.mark.parametrize("key", ["replay", "", 5, None])
def test_only_a_valid_replay_key_counts(key):
    header, _ = unwrap([[*HEADER, key, "a later field"]])
    expected = (key, True) if key == "replay" else (None, False)
    assert (header.key, header.has_replay_key) == expected
