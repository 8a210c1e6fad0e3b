"""The runs of a task with `queue=True` wait in order, and each has its own result."""

from contextlib import suppress
from itertools import count
from random import Random

import pytest
import trio

from clusterkit import NoSuchRun, Rejected, call
from clusterkit.actors.tasks.run_keys import derived_key
from clusterkit.durable.posts import post_poller
from clusterkit.durable.posts.post import Content, run_key_of
from clusterkit.errors import MailboxFull, TaskRunning
from clusterkit.sagas import result_waits
from clusterkit.sagas.queues import lines
from clusterkit.store.tasks.line_rows import lowest_id
from clusterkit.testing import simulated
from clusterkit.values.packed.headers import pack
from tests.durable.diaries import once
from tests.durable.failures.releases import DAY
from tests.durable.runs.tills import Tills, first_waits, slow, till_class
from tests.promises import Promise
from tests.store.nodes import together

both = pytest.mark.parametrize("loop", ["trio", "asyncio"])


@Promise("queued-runs-in-order")
@Promise("child-starts-once")
@both
@once
async def test_starts_and_posts_wait_in_one_line(sim, loop):
    tills = await Tills(sim, slow, loop).deploy()
    await tills.do(1, 2)
    post = lambda n: tills.till().idempotent(str(n)).post(tills.cls.pay, n)  # noqa: E731
    keys = [await post(n) for n in (3, 4, 5, 3)]
    assert keys[0] == keys[3]
    with pytest.raises(Rejected):
        await tills.do("", 6, "refuse")
    await tills.do(keys[1], 7)
    assert await tills.result(keys[1]) == "Cancelled"
    await sim.crash("a")
    await sim.restart("a")
    assert await tills.result() == 7
    assert await tills.result(keys[0]) == 3
    assert await tills.do() == [1, 2, 3, 5, 7]
    assert tills.hooks == [("done", n) for n in (1, 2, 3, 5, 7)]
    await sim.skip(DAY + 100)
    with pytest.raises(NoSuchRun):
        await tills.result(keys[0])


@simulated(seeds=range(3), limit=5000)
async def test_random_turns_leave_the_line_of_a_plain_list(sim):
    """The first run waits, so the model knows the line. Then all that is left runs in order."""
    rng, numbers = Random(sim.seed), count(1)
    tills = await Tills(sim, first_waits).deploy()
    await tills.do(0)
    tills.store.lose_answers(0.03)
    line, keys = [], {}
    for _ in range(40):
        words, after = [], [*line]
        for _ in range(rng.randint(1, 4)):
            if (chance := rng.random()) < 0.6 or not keys:
                words.append(next(numbers))
                after.append(words[-1])
            elif chance < 0.95:
                n = rng.choice([*keys])
                words.append(keys[n])
                after = [other for other in after if other != n]
            else:
                words, after = [*words, rng.choice(["", "delete"]), 0], []
        if rng.random() < 0.2:
            words, after = [*words, "refuse"], line
        with suppress(Rejected):
            await tills.do(*words)
        line = [*after, n := next(numbers)]
        [keys[n]] = await tills.post(n)
        while tills.count("post"):
            await trio.sleep(0.5)
        if rng.random() < 0.2:
            await rng.choice([sim.crash, sim.stop])("a")
            tills.store.heal()
            await sim.restart("a")
        await trio.sleep(rng.choice([0, 0, 10]))
    await tills.do(["opener", -1])
    results = {n: await tills.result(key) for n, key in keys.items()}
    assert results == {n: n if n in line else "Cancelled" for n in keys}
    assert await tills.do() == [-1, 0, *line]
    assert not tills.count()


@Promise("queued-runs-in-order")
@once
async def test_each_key_has_its_own_line_also_if_they_share_their_ids(sim):
    names = (f"k{n}" for n in count())
    twin = next(k for k in names if lowest_id("pay", k) == lowest_id("pay", "x"))
    tills = await Tills(sim, first_waits).deploy()
    await tills.do(["x", 0], ["x", 1], [twin, 0], [twin, 2], [twin, 3], ["x", 4], 0, 5)
    assert sorted(await tills.till().call(tills.cls.keys)) == ["", twin, "x"]
    await tills.do("x", ["x", 6])
    assert await tills.result(twin) == 3
    assert await tills.result() == 5
    assert sorted(await tills.do()) == [0, 0, 2, 3, 5, 6]


@Promise("queued-runs-in-order")
@both
@pytest.mark.parametrize(
    ("words", "booked"),
    [
        ([9], [1, 2, 3, 9]),
        ([""], [1]),
        (["", 8, 9], [1, 8, 9]),
        (["delete", 8, 9], [8, 9]),
    ],
)
@once
async def test_a_hook_changes_the_line_behind_its_run(sim, loop, words, booked):
    async def hook(till, run):
        if run.result == 1:
            await till.do(*words)

    tills = await Tills(sim, slow, loop).deploy()
    tills.hook = hook
    await tills.post(1, 2, 3)
    await trio.sleep(10)
    assert await tills.do() == booked
    assert tills.hooks == [("done", n) for n in dict.fromkeys([1, *booked])]
    assert not tills.count()


@once
async def test_a_hook_cancels_the_next_runs_by_their_keys(sim):
    async def hook(till, run):
        if run.result == 1:
            await till.do(*keys[1:3])

    tills = await Tills(sim, slow).deploy()
    tills.hook = hook
    keys = await tills.post(1, 2, 3, 4, 5)
    assert [await tills.result(k) for k in keys] == [1, "Cancelled", "Cancelled", 4, 5]


@once
async def test_a_full_line_refuses_only_those_who_can_try_again(sim, monkeypatch):
    monkeypatch.setattr(lines, "MAX_WAITING", 3)
    monkeypatch.setattr(post_poller, "MAX_BACKLOG", 8)
    tills = await Tills(sim, first_waits).deploy()
    await tills.do(0, 1, 2)
    await trio.sleep(10)  # the count outlasts the entity
    with pytest.raises(TaskRunning, match="3 runs of the task pay wait"):
        await tills.do(-3, -4)
    await tills.do(3)
    await tills.till().post(tills.cls.add, 4)
    accepted = [1, 2, 3, 4]
    with pytest.raises(MailboxFull, match="cluster-cli tasks"):  # noqa: PT012
        for n in range(5, 20):
            await tills.post(n)
            accepted.append(n)
    await tills.do(["opener", -1])
    await tills.result()
    assert await tills.do() == [-1, 0, *accepted]
    assert len(accepted) > 4
    assert not tills.count("post")


@Promise("queued-runs-in-order")
@once
async def test_a_line_keeps_its_order_when_the_clock_is_set_back(sim):
    tills = await Tills(sim, first_waits).deploy()
    await tills.do(0)
    await sim.skip(600)
    await tills.do(1)
    tills.store.set_clock(-300)
    await tills.deploy()
    await tills.do(2, ["opener", -1])
    await tills.result()
    assert await tills.do() == [-1, 0, 1, 2]


@Promise("queued-runs-in-order")
@once
async def test_a_deploy_gives_and_takes_the_option_while_runs_wait(sim):
    tills = await Tills(sim, first_waits).deploy(queue=False)
    await tills.post(0)
    await tills.deploy()
    keys = await tills.post(1, 2)
    await tills.deploy(queue=False)
    await tills.post(3)
    await tills.do(["opener", -1])
    assert [await tills.result(key) for key in [*keys, ""]] == [1, 2, 3]
    assert await tills.do() == [-1, 0, 1, 2, 3]
    with pytest.raises(TaskRunning):
        await tills.do(4, 5)


@once
async def test_those_who_await_runs_share_their_reads(sim, monkeypatch):
    batches, read = [], result_waits._have_traces
    count_batch = lambda tasks, *at: batches.append(len(tasks)) or read(tasks, *at)  # noqa: E731
    monkeypatch.setattr(result_waits, "_have_traces", count_batch)
    tills = await Tills(sim, first_waits).deploy()
    keys, results = await tills.till("other").call(tills.cls.send, "k", 30), []

    async def wait(key):
        results.append(await tills.result(key))

    async with trio.open_nursery() as nursery:
        for key in keys:
            nursery.start_soon(wait, key)
        await trio.sleep(1)
        assert (sum(batches), len(batches) <= 3) == (30, True)
        await tills.do(["opener", -1])
    assert results == [*range(30)]


@once
async def test_a_task_without_the_option_may_have_keys_like_those_of_runs(sim):
    tills, key = await Tills(sim).deploy(queue=False), f"run-{'0' * 32}"

    async def start_later():
        await trio.sleep(1)
        await tills.do([key, 1])

    assert (await together(tills.result(key), start_later()))[0] == 1
    assert await tills.till().call(tills.cls.keys) == []


@Promise("failing-work-backs-off")
@once
async def test_runs_that_fail_and_are_started_again_pause(sim):
    async def refuse(*_):
        raise Rejected("no")

    async def again(till, run):
        await till.pay.start(1)

    tills = await Tills(sim, refuse).deploy()
    tills.hook = again
    tills.store.latency(0.005)
    await tills.do(1, 2)
    await trio.sleep(10)
    assert 4 <= len(tills.hooks) <= 16


@once
async def test_a_cancel_covers_the_post_of_its_own_turn(sim):
    tills = Tills(sim)

    class Till(till_class(tills), kind="till"):
        @call
        async def regret(self) -> list[str]:
            till = self.node.entity(Till, self.key)
            keys = [await till.post(Till.pay, n) for n in (1, 2)]
            await self.pay[keys[0]].cancel()
            return keys

    await tills.deploy(Till)
    keys = await tills.till().call(Till.regret)
    assert [await tills.result(key) for key in keys] == ["Cancelled", 2]


def test_an_argument_is_not_taken_for_the_key_of_a_run():
    content = Content(
        "pay", "member", "a", {}, [], {"after": (key := derived_key("a"))}
    )
    assert run_key_of(pack([*content[:-1]])) == ""
    assert run_key_of(pack([*content._replace(run=key)])) == key


@Promise("child-starts-once")
@once
async def test_a_store_whose_clock_is_ahead_hides_no_result(sim):
    tills = await Tills(sim, slow).deploy()
    key = await tills.till().post(tills.cls.pay, 3)
    assert await tills.result(key) == 3
    tills.store.set_clock(40 * DAY)
    assert (await tills.result(key), await tills.result()) == (3, 3)
