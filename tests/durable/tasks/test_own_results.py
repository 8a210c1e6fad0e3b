"""`result` answers for the post whose key it gets. Without a key, it does not guess."""

from contextlib import nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from itertools import count

import pytest
import trio

from clusterkit import (
    DurableEntity,
    NoSuchRun,
    Rejected,
    TaskRunning,
    aio,
    blocking,
    call,
    create_client,
    saga,
)
from clusterkit.actors.tasks.last_posts import MOST_ENTITIES, last_post, note_post
from clusterkit.errors import CallTimeout, ConfigError, StepFailed
from clusterkit.sagas import result_waits
from clusterkit.sagas.task_outcome import DIGEST_SIZE
from clusterkit.store.sweep import sweep
from tests.durable.inspection.listing import show
from tests.durable.tasks.sagas import DAY, STORE, once
from tests.durable.transactions.applications import LIBRARIES
from tests.fronts.aio.running import HERE, on_asyncio
from tests.operation.cli.listings import Guard
from tests.promises import Promise
from tests.store.nodes import node_with

AIOSQLITE = "alchemy-async-connection-aiosqlite"
NUMBERS = count()


@dataclass
class WageSlip:
    name: str
    months: tuple[int, ...]


class Payroll(DurableEntity[int], kind="payroll"):
    __clusterkit_secret__ = ("unlock",)

    @saga(public=True)
    async def slip(self, run, name: str = "all") -> str:
        await run.until("open", lambda: not self.state)
        if not name:
            raise Rejected("no name")
        return name

    @saga(public=True, queue=True)
    async def queued(self, run, name: str) -> str:
        await run.until("open", lambda: not self.state)
        return name

    @saga(public=True, queue=True)
    async def ticket(self, run, desk: str) -> int:
        return await run.update("count", self.next_number)

    @saga(public=True, queue=True)
    async def bare_ticket(self, run) -> int:
        return await run.update("count", self.next_number)

    @saga(public=True)
    async def refresh(self, run) -> str:
        await run.sleep("load", 1)
        return "fresh"

    @saga(public=True)
    async def count(self, run, slip: WageSlip) -> int:
        await run.until("open", lambda: not self.state)
        return await run.update("count", self.next_number)

    def next_number(self) -> int:
        return next(NUMBERS)

    @saga(public=True)
    async def unlock(self, run, pin: str) -> None: ...

    @saga(public=True)
    async def detailed(self, run, name: str) -> WageSlip:
        return WageSlip(name, (5, 6))

    @saga(public=True)
    async def collect(self, run, name: str) -> bool:
        other = self.node.entity(Payroll, "other")
        key = await other.post(Payroll.detailed, name)
        await run.sleep("later", 10)
        slip = await run.step("wait", partial(other.result, Payroll.detailed, key=key))
        again = await run.step(
            "again", partial(other.result, key=key), Payroll.detailed
        )
        await run.sleep("replay", 10)
        return slip == again == WageSlip(name, (5, 6))

    @call
    async def start(self, task: str, name: str, key: str = "") -> None:
        await getattr(self, task)[key].start(name)

    @call
    async def cancel(self, task: str, key: str = "") -> None:
        await getattr(self, task)[key].cancel()

    @call
    async def forward(self, name: str, *, is_cancelled: bool = False) -> str:
        key = await self.node.entity(Payroll, self.key).post(Payroll.slip, name)
        if is_cancelled:
            await self.slip[key].cancel()
        return key

    @call
    def close(self, is_closed: bool) -> None:
        self.state = int(is_closed)


def is_refused():
    return pytest.raises(ConfigError, match=r"key=.*latest=True")


async def payroll_on(sim, **options):
    node = await sim.start("a", entities=[Payroll], store=STORE, **options)
    return node, node.entity(Payroll, 1).within(60)


async def run_for(payroll, *args, task=Payroll.slip):
    return await payroll.result(task, key=await payroll.post(task, *args))


async def replaced(payroll):
    key = await payroll.post(Payroll.slip, "ann")
    await payroll.result(Payroll.slip)
    await payroll.post(Payroll.slip, "bob")
    return Payroll.slip, key, "ann"


async def with_defaults(payroll):
    key = await payroll.post(Payroll.slip)
    await payroll.result(Payroll.slip)
    await payroll.post(Payroll.slip, "bob")
    return Payroll.slip, key, "all"


async def forwarded(payroll):
    key = await payroll.call(Payroll.forward, "ann")
    await payroll.result(Payroll.slip)
    await payroll.call(Payroll.forward, "bob")
    return Payroll.slip, key, "ann"


async def started_by_handlers(payroll):
    await payroll.call(Payroll.start, "slip", "ann")
    await payroll.result(Payroll.slip)
    await payroll.call(Payroll.start, "slip", "bob")
    return Payroll.slip, "", None


async def set_aside(payroll):
    await payroll.call(Payroll.close, True)
    await payroll.post(Payroll.slip, "bob")
    key = await payroll.post(Payroll.slip, "ann")
    with pytest.raises(TaskRunning):
        await payroll.result(Payroll.slip, key=key)
    await payroll.call(Payroll.close, False)
    return Payroll.slip, key, TaskRunning


async def withdrawn(payroll):
    key = await payroll.call(Payroll.forward, "ann", is_cancelled=True)
    await payroll.post(Payroll.slip, "bob")
    return Payroll.slip, key, StepFailed


async def queued(payroll):
    keys = [await payroll.post(Payroll.queued, name) for name in ("ann", "bob")]
    return Payroll.queued, keys[0], "ann"


async def cancelled_in_the_queue(payroll):
    await payroll.call(Payroll.close, True)
    await payroll.call(Payroll.start, "queued", "bob")
    key = await payroll.post(Payroll.queued, "ann")
    await payroll.call(Payroll.cancel, "queued", key)
    await payroll.call(Payroll.close, False)
    return Payroll.queued, key, StepFailed


@Promise("result-is-of-own-post")
@pytest.mark.parametrize(
    "story",
    [
        *(replaced, with_defaults, forwarded, started_by_handlers),
        *(set_aside, withdrawn, queued, cancelled_in_the_queue),
    ],
)
async def test_ann_never_gets_the_result_of_bob(store_url, story):
    async with node_with(store_url, entities=[Payroll]) as node:
        payroll = node.entity(Payroll, 1).within(60)
        task, key, own = await story(payroll)
        for ref in payroll, payroll.idempotent(1):
            with is_refused():
                await ref.result(task)
            assert await ref.result(task, latest=True) == "bob"
        if isinstance(own, str):
            assert await payroll.result(task, key=key) == own
        elif own:
            with pytest.raises(own):
                await payroll.result(task, key=key)
        await node.erase(Payroll, 1)
        assert await node.store.database().read("select * from ck_task_outcome") == []


@Promise("result-is-of-own-post")
async def test_equal_arguments_need_no_key(store_url):
    async with node_with(store_url, entities=[Payroll]) as node:
        payroll, slip = node.entity(Payroll, 1).within(60), WageSlip("ann", (5,))
        first = await run_for(payroll, slip, task=Payroll.count)
        await payroll.call(Payroll.close, True)
        await payroll.post(Payroll.count, slip)
        with pytest.raises(TaskRunning):  # a double click
            await run_for(payroll, slip, task=Payroll.count)
        await payroll.call(Payroll.close, False)
        assert await payroll.result(Payroll.count) == first + 1

        await payroll.call(Payroll.forward, "ann", is_cancelled=True)
        await run_for(payroll, "ann")
        await payroll.call(Payroll.start, "slip", "ann")
        await payroll.call(Payroll.start, "slip", "bob", "run-1")
        assert await payroll.result(Payroll.slip, key="run-1") == "bob"
        assert await payroll.result(Payroll.slip) == "ann"


@Promise("result-is-of-own-post")
@pytest.mark.parametrize("post", [(Payroll.ticket, "desk"), (Payroll.bare_ticket,)])
async def test_the_runs_of_a_queue_always_differ(store_url, post):
    async with node_with(store_url, entities=[Payroll]) as node:
        payroll, task = node.entity(Payroll, 1).within(60), post[0]
        tickets = []
        for _ in range(2):
            key = await payroll.idempotent("click").post(*post)
            tickets.append(await payroll.result(task))
        await payroll.post(*post)
        with is_refused():
            await payroll.result(task)
        assert tickets == [await payroll.result(task, key=key)] * 2
        assert await payroll.result(task, latest=True) == tickets[0] + 1


@once
async def test_a_queue_need_not_drain_for_the_refusal(sim):
    _, payroll = await payroll_on(sim)
    for _ in range(2):
        await run_for(payroll, "ann", task=Payroll.queued)
    await payroll.call(Payroll.close, True)
    await payroll.post(Payroll.queued, "ann")
    with trio.fail_after(1), is_refused():
        await payroll.result(Payroll.queued)
    with pytest.raises(CallTimeout):
        await payroll.result(Payroll.queued, latest=True)


@Promise("result-is-of-own-post")
@pytest.mark.parametrize(
    ("old", "new", "is_mixed"),
    [
        (["", "bob"], [], False),
        ([""], ["bob"], False),
        (["bob", ""], ["bob"], False),
        (["", "ann", "bob"], [], True),
        (["", "ann"], ["bob"], True),
        (["bob"], ["", "bob"], True),
    ],
)
async def test_a_failure_without_a_digest_is_no_other_caller(
    store_url, old, new, is_mixed
):
    async def run_all(names):
        for name in names:
            keys.append(await payroll.post(Payroll.slip, name))
            with suppress(Rejected):
                await payroll.result(Payroll.slip, key=keys[-1])

    async with node_with(store_url, entities=[Payroll]) as node:
        payroll, keys = node.entity(Payroll, 1).within(60), []
        await run_all(old)
        strip = f"update ck_task_outcome set steps = substr(steps, {DIGEST_SIZE + 1})"
        await node.store.database().transact(lambda t: t.execute(strip))
        await run_all(new)
        with is_refused() if is_mixed else nullcontext():
            assert await payroll.result(Payroll.slip) == "bob"
        note_post(payroll.name, "slip").append(keys[(old + new).index("")])
        with is_refused() if is_mixed else pytest.raises(Rejected, match="no name"):
            await payroll.result(Payroll.slip)


@once
async def test_the_latest_result_costs_no_comparison(sim, monkeypatch):
    def note(wanted, transaction):
        compares.update(row[-1] for row in wanted)
        return select(wanted, transaction)

    _, payroll = await payroll_on(sim)
    await run_for(payroll, "ann")
    compares, select = set(), result_waits._select_latest
    monkeypatch.setattr(result_waits, "_select_latest", note)
    assert await payroll.result(Payroll.slip, latest=True) == "ann"
    assert compares == {0}


@once
async def test_a_client_may_wait_before_the_post(sim):
    node, payroll = await payroll_on(sim)
    options = {"cookie": "simulated", "platform": sim.platform("c")}

    async def wait():
        assert await client.entity(Payroll, 1).result(Payroll.slip) == "ann"

    async with create_client("c", nodes=[node.address], **options) as client:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait)
            await trio.sleep(5)
            await payroll.post(Payroll.slip, "ann")
        await payroll.post(Payroll.slip, "bob")
        with is_refused():
            await wait()


@once
async def test_callers_share_a_task_without_parameters(sim):
    _, payroll = await payroll_on(sim)
    for _ in range(2):
        assert await payroll.post(Payroll.refresh) == ""
    assert await payroll.result(Payroll.refresh) == "fresh"


@once
async def test_a_repeated_request_gets_the_key_of_its_first_run(sim):
    _, payroll = await payroll_on(sim)
    key = await payroll.idempotent("click").post(Payroll.slip, "ann")
    await payroll.result(Payroll.slip)
    await run_for(payroll, "bob")
    assert await payroll.idempotent("click").post(Payroll.slip, "ann") == key
    assert await payroll.result(Payroll.slip, key=key) == "ann"


@once
async def test_a_refused_post_counts(sim):
    _, payroll = await payroll_on(sim, middleware=[guard := Guard()])
    await run_for(payroll, "bob")
    guard.refused = "slip"
    key = await payroll.call(Payroll.forward, "ann")
    await trio.sleep(1)
    guard.refused = None
    with is_refused():
        await payroll.result(Payroll.slip)
    with pytest.raises(Rejected, match="not for outsiders"):
        await payroll.result(Payroll.slip, key=key)


@once
async def test_a_run_counts_until_its_outcome_expires(sim):
    node, payroll = await payroll_on(sim)
    await payroll.call(Payroll.start, "slip", "")  # its failure would stay for 30 days
    await trio.sleep(1)
    key = await payroll.call(Payroll.forward, "ann")
    await trio.sleep(1)
    await sim.skip(29 * DAY)
    with pytest.raises(NoSuchRun):
        await payroll.result(Payroll.slip, key=key)
    await run_for(payroll, "bob")
    with is_refused():
        await payroll.result(Payroll.slip)
    await sim.skip(DAY + 100)
    with pytest.raises(CallTimeout):
        await payroll.result(Payroll.slip)
    await sweep(node.store.database())
    assert sim.store(STORE).execute("select * from ck_task_outcome") == []
    await run_for(payroll, "cy")
    assert await payroll.result(Payroll.slip) == "cy"


@once
async def test_a_digest_is_no_run_and_costs_a_post_no_row(sim):
    node, payroll = await payroll_on(sim)
    await run_for(payroll, "ann")
    assert len(sim.store(STORE).execute("select id from ck_task_outcome")) == 2
    for name in "", "bob":
        await payroll.call(Payroll.start, "slip", name)
        await trio.sleep(1)
    outcomes = (await show(node, "payroll/1"))["outcomes"]
    assert [one["outcome"] for one in outcomes] == ["done", "done"]


@once
async def test_secret_arguments_have_no_digest(sim):
    _, payroll = await payroll_on(sim)
    await payroll.post(Payroll.unlock, "1234")
    await payroll.result(Payroll.unlock)
    await payroll.post(Payroll.unlock, "1234")
    with is_refused():
        await payroll.result(Payroll.unlock)
    query = "select distinct steps from ck_task_outcome"
    assert len(sim.store(STORE).execute(query)) == 2


@once
async def test_a_step_waits_for_a_key_and_keeps_the_type_of_the_result(sim):
    node, payroll = await payroll_on(sim)
    await payroll.post(Payroll.collect, "ann")
    await trio.sleep(5)
    await run_for(node.entity(Payroll, "other"), "bob", task=Payroll.detailed)
    await trio.sleep(10)
    await sim.stop("a")
    node = await sim.restart("a")
    assert await node.entity(Payroll, 1).within(60).result(Payroll.collect)


async def test_a_context_remembers_only_its_latest_entities():
    for n in (*range(MOST_ENTITIES), 0, MOST_ENTITIES):
        note_post(str(n), "slip").append("key")
    assert [n for n in range(MOST_ENTITIES) if not last_post(str(n), "slip")] == [1]


def test_a_thread_passes_the_key_too(sqlite_url):
    options = {"entities": [Payroll], "store": sqlite_url}
    with blocking.create_cluster("a", **HERE, **options) as node:
        payroll = node.entity(Payroll, 1).within(60)
        key = payroll.post(Payroll.slip, "ann")
        assert payroll.result(Payroll.slip) == "ann"
        payroll.idempotent(1).post(Payroll.slip, "bob")
        for ref in payroll, payroll.idempotent(1):
            with is_refused():
                ref.result(Payroll.slip)
            assert ref.result(Payroll.slip, key=key) == "ann"
            assert ref.result(Payroll.slip, latest=True) == "bob"


@Promise("result-is-of-own-post")
@pytest.mark.parametrize("is_async", [False, True])
@on_asyncio
async def test_a_post_in_a_transaction_has_its_own_result(store_url, is_async):
    url, _, prefix = store_url.partition("&prefix=")
    drivers = ("psycopg", "asyncpg") if prefix else ("sqlite3", AIOSQLITE)
    options = {"entities": [Payroll], "store": store_url}
    async with aio.create_cluster("a", **HERE, **options) as node:
        payroll = node.entity(Payroll, 1).within(60)
        await run_for(payroll, "bob")
        async with LIBRARIES[drivers[is_async]].open(url, False) as app, app.begin():
            key = await app.post(
                Payroll, 1, Payroll.slip, "ann", prefix=prefix or "ck_"
            )
        with is_refused():
            await payroll.result(Payroll.slip)
        await run_for(payroll, "bob")
        assert await payroll.result(Payroll.slip, key=key) == "ann"
