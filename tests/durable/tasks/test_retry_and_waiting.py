"""A task's `retry()` and `waiting`."""

import pytest
import trio

from clusterkit import GenServer, Rejected, RetryAfter, Undo, call, saga, task
from clusterkit.errors import ClusterError
from tests.durable.tasks.sagas import DAY, Saga, on_both_loops, once


class Hooks(Saga):
    """Tasks whose step fails for a day, until `is_broken` is cleared."""

    def __init__(self, script=None, loop="trio", **options):
        super().__init__(script or self.send, loop, is_saga=True, **options)
        self.is_broken, hooks = True, self

        class Endpoint(self.cls, kind="order"):
            @call
            async def do(self, words, key=""):
                """Call these methods of the task in one turn, and return its `waiting`."""
                for word in words.split():
                    if word == "reject":
                        raise Rejected
                    if word == "delete":
                        self.delete()
                    else:
                        await getattr(self.work[key], word)()
                return self.work[key].waiting

            @call(read_only=True)
            async def peek(self, retries):
                if retries:
                    await self.work.retry()
                return self.work.waiting

            @call
            async def retry_line(self):
                await self.line.retry()
                return self.line.waiting

            @saga(public=True, queue=True)
            async def line(self, run) -> None:
                await hooks.send(self, run)

            async def pay(self) -> None:
                pass

            async def refund(self, _: Undo[None]) -> None:
                await hooks.post("refund")

        self.cls = Endpoint

    async def send(self, _, run):
        await run.step("post", self.post, run.key)

    async def post(self, key) -> None:
        self.calls.append(key)
        if self.is_broken:
            raise RetryAfter(DAY)

    async def tries_after(self, words, key=""):
        await trio.sleep(0.2)
        self.calls.clear()
        await self.call("do", words, key)
        await trio.sleep(0.2)
        return self.calls


@on_both_loops
@pytest.mark.parametrize("is_parked", [False, True])
@once
async def test_a_retry_acts_only_if_its_turn_is_committed(sim, loop, is_parked):
    await (hooks := Hooks(loop=loop)).start(sim)
    await trio.sleep(1)
    if is_parked:
        await hooks.parked()
    with pytest.raises(Rejected):
        await hooks.call("do", "retry reject")
    await hooks.call("add", 1)
    await trio.sleep(1)
    assert hooks.calls == [""]
    assert await hooks.tries_after("retry retry") == [""]


@once
async def test_a_retry_outlasts_its_host(sim):
    await (hooks := Hooks()).start(sim)
    await hooks.parked()
    hooks.is_broken = False
    await hooks.call("do", "retry")
    await hooks.kill()
    assert (await hooks.end()).outcome == "done"


@once
async def test_a_read_only_turn_may_count_but_not_retry(sim):
    await (hooks := Hooks(queue=True)).start(sim)
    await hooks.call("begin")
    assert await hooks.call("peek", False) == 1
    with pytest.raises(ClusterError, match=r"RuntimeError.*read-only"):
        await hooks.call("peek", True)


@on_both_loops
@once
async def test_a_task_retries_another_in_an_update(sim, loop):
    async def script(entity, run):
        if not run.key:
            return await hooks.send(entity, run)
        with pytest.raises(RuntimeError, match="only in its turns"):
            await entity.work.retry()
        return await run.update("retry", entity.work.retry)

    await (hooks := Hooks(script, loop)).start(sim)
    assert await hooks.tries_after("start", "other") == [""]


@once
async def test_each_key_has_its_own_retry_and_line(sim):
    await (hooks := Hooks(queue=True)).start(sim)
    assert await hooks.call("do", "start start start", "x") == 2
    assert await hooks.call("do", "") == 0
    assert await hooks.tries_after("retry", "x") == ["x"]
    assert await hooks.tries_after("retry") == [""]
    assert await hooks.tries_after("retry", "unused") == []


@pytest.mark.parametrize(
    "words", ["retry cancel", "cancel retry", "retry delete", "delete retry"]
)
@once
async def test_a_retry_does_not_revive_what_its_turn_ends(sim, words):
    await (hooks := Hooks(queue=True)).start(sim)
    await hooks.call("begin")
    await hooks.parked()
    assert await hooks.call("do", words) == 0
    await trio.sleep(1)
    assert (hooks.calls, hooks.records(), hooks.steps()) == ([""], [], {})


@once
async def test_a_failing_undo_is_retried(sim):
    async def script(entity, run):
        await run.step("pay", entity.pay, undo=entity.refund)
        raise Rejected

    await (hooks := Hooks(script, undo=True)).start(sim)
    await hooks.parked()
    hooks.is_broken = False
    assert await hooks.tries_after("retry") == ["refund"]
    assert (await hooks.end()).outcome == "failed"


@once
async def test_only_an_operator_repeats_a_held_step(sim):
    async def charge() -> int:
        hooks.calls.append("charge")
        return object()

    await (hooks := Hooks(lambda _, run: run.step("charge", charge))).start(sim)
    assert await hooks.tries_after("retry") == []
    assert hooks.steps()["charge"].is_held
    await hooks.repair("retry")
    await trio.sleep(1)
    assert hooks.calls == ["charge"]


@once
async def test_a_stuck_task_is_left_alone(sim):
    await (hooks := Hooks()).start(sim)
    await hooks.parked()
    hooks.script = lambda *_: 1 / 0
    await hooks.tries_after("retry")
    before = len(hooks.attempts), hooks.steps()
    assert "ZeroDivisionError" in {step.error_type for step in before[1].values()}
    await hooks.tries_after("retry")
    assert (len(hooks.attempts), hooks.steps()) == before


@once
async def test_the_pause_after_crashes_is_left_alone(sim):
    await (hooks := Hooks(attempts=20)).start(sim)
    for _ in range(5):
        begun = len(hooks.attempts)
        await hooks.kill()
        await trio.sleep(0.5)
        if len(hooks.attempts) == begun:
            break
    assert await hooks.tries_after("retry") == []
    await hooks.repair("retry")
    await trio.sleep(0.1)
    assert hooks.calls == [""]


@once
async def test_children_in_a_line_are_counted_and_retried_there(sim):
    async def script(entity, run):
        await run.child("c", entity.node.entity(hooks.cls, "to"), hooks.cls.line)

    await (hooks := Hooks(script)).start(sim)
    await hooks.call("begin", "second")
    await trio.sleep(1)
    for _ in range(2):
        await hooks.node.entity(hooks.cls, "to").post(hooks.cls.line)
    await hooks.parked()
    assert await hooks.tries_after("retry") == []  # of the parent
    hooks.is_broken = False
    assert await hooks.call("retry_line", key="to") == 3
    await trio.sleep(2)
    assert (len(hooks.calls), await hooks.call("retry_line", key="to")) == (4, 0)


@on_both_loops
@once
async def test_a_long_line_is_counted_from_its_head(sim, loop):
    await (hooks := Hooks(loop=loop, queue=True)).start(sim)
    assert await hooks.call("do", "start " * 900) == 900
    for words in "start reject", "cancel reject":
        with pytest.raises(Rejected):
            await hooks.call("do", words)
        assert await hooks.call("peek", False) == 900
    await hooks.parked()
    hooks.store.execute("delete from ck_task where id < 0")
    assert await hooks.call("peek", False) == 900


@once
async def test_a_plain_actor_has_nothing_to_retry_or_count(sim):
    class Plain(GenServer):
        @task
        async def work(self, run):
            await trio.sleep_forever()

        @call
        async def go(self):
            await self.work.start()
            await self.work.retry()
            return [self.work.running, self.work.waiting]

    ref = await (await sim.start("a")).start("plain", Plain)
    assert await ref.call(Plain.go) == [True, 0]
