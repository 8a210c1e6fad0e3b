"""Handlers without `async` behave like others, on whichever stack they run."""

from __future__ import annotations

import sys
from contextvars import ContextVar
from functools import partial

import pytest
import trio
import trio.lowlevel
from trio.testing import wait_all_tasks_blocked

from clusterkit import Config, GenServer, Rejected, call, cast, create_cluster, later
from clusterkit.errors import BadArguments, CallTimeout, ConfigError, RemoteFault
from clusterkit.testing import simulate
from tests.unit.runtime.stacks import is_within

owner = ContextVar("owner", default="caller")


class Plain(GenServer):
    def init(self):
        self.items = []
        self.task = trio.lowlevel.current_task()
        owner.set("actor")

    @call
    def add(self, item: int):
        self.items.append(item)
        return self.items

    @cast
    def put(self, item: int):
        self.items.append(item)

    @cast
    async def slowly(self, item):
        await trio.sleep(1)
        self.items.append(item)

    @call
    def about(self):
        assert trio.lowlevel.current_task() is self.task
        at_once = is_within("run_woken") or is_within("release")
        return at_once, self.caller.node, owner.get()

    @call
    def do(self, name):
        return DEEDS[name](self)

    @cast
    def begin(self, name):
        return DEEDS[name](self)

    def handle_info(self, caller):
        caller.reply("later")


def reject(_):
    raise Rejected("no")


DEEDS = {
    "crash": lambda _: 1 / 0,
    "reject": reject,
    "later": lambda self: self.send_after(1, self.caller) and later(),
    "exit": Plain.exit,
    "end": lambda _: sys.exit(7),
    "coroutine": lambda self: self.slowly(1),
    "send": lambda self: self.ref.cast_nowait(Plain.put, 9),
    "cast": lambda self: self.ref.cast(Plain.put, 9),
}


def here_and_there(body):
    """Run a test with an idle actor of the caller's node, and with one of another."""

    @pytest.mark.parametrize("name", ["a", "b"])
    def test(name):
        async def main(sim):
            config = Config(check_arguments=True)
            a = await sim.start("a", actors={"plain": Plain}, config=config)
            node = a if name == "a" else await sim.start("b")
            await node.ping(a.address)
            await trio.sleep(0.1)
            await body(node.ref(Plain, "plain", at="a"), a, name)

        simulate(main)

    return test


@pytest.mark.shortcuts
@here_and_there
async def test_an_idle_actor_answers_at_once_in_its_own_context(ref, a, name):
    assert await ref.call(Plain.about) == (True, name, "actor")
    assert owner.get() == "caller"
    assert a.statistics().actors[-1].handled == 1


@here_and_there
async def test_a_call_overtakes_neither_a_queued_nor_a_running_message(ref, a, name):
    await ref.cast(Plain.put, 1)
    assert await ref.call(Plain.add, 2) == [1, 2]
    await ref.cast(Plain.slowly, 3)
    await trio.sleep(0.5)
    assert await ref.call(Plain.add, 4) == [1, 2, 3, 4]
    await ref.call(Plain.do, "send")
    assert await ref.call(Plain.add, item=5) == [1, 2, 3, 4, 9, 5]


@here_and_there
async def test_a_paused_actor_answers_nothing(ref, a, name):
    a.pause("plain")
    with pytest.raises(CallTimeout):
        await ref.call(Plain.add, 1)


@here_and_there
async def test_refusals_and_later_answers_keep_the_state(ref, a, name):
    await ref.call(Plain.add, 1)
    with pytest.raises(Rejected):
        await ref.call(Plain.do, "reject")
    with pytest.raises(BadArguments):
        await ref.call(Plain.add, "two")
    assert await ref.call(Plain.do, "later") == "later"
    await ref.cast(Plain.put, "two")
    assert await ref.call(Plain.add, 2) == [1, 2]


@here_and_there
async def test_the_call_after_a_crash_or_an_exit_reaches_the_next_run(ref, a, name):
    await ref.call(Plain.add, 1)
    with pytest.raises(RemoteFault, match="ZeroDivisionError"):
        await ref.call(Plain.do, "crash")
    assert await ref.call(Plain.add, 2) == [2]
    await ref.call(Plain.do, "exit")
    assert await ref.call(Plain.add, 3) == [3]


@here_and_there
async def test_a_returned_coroutine_is_a_crash_that_names_the_cause(ref, a, name):
    with pytest.raises(RemoteFault, match="write async def"):
        await ref.call(Plain.do, "coroutine")
    await ref.cast(Plain.begin, "coroutine")
    await trio.sleep(0.1)
    assert a.statistics().actors[-1].restarts == 2


@pytest.mark.shortcuts
@here_and_there
async def test_a_busy_caller_lets_others_run(ref, a, name):
    at_once = [(await ref.call(Plain.about))[0] for _ in range(600)]
    # A remote caller waits for the network anyway.
    assert at_once.count(False) == (1 if name == "a" else 0)


def test_sys_exit_ends_the_node_and_not_only_the_call():
    async def main(sim):
        a = await sim.start("a", actors={"plain": Plain}, may_end_with=SystemExit)
        await wait_all_tasks_blocked()
        with pytest.raises(Exception, match="ended"):
            await a.call("plain", "do", "end")
        await trio.sleep(1)
        assert sim.nodes == {}

    simulate(main)


def test_a_generator_is_refused():
    def numbers(self):
        yield 1

    with pytest.raises(ConfigError, match="not yield"):
        call(numbers)


@pytest.mark.parametrize("by_keyword", [False, True])
def test_a_returned_cast_is_a_crash_even_if_it_was_queued(by_keyword, caplog):
    async def main():
        options = {"cookie": "plain-handlers", "actors": {"plain": Plain}}
        async with create_cluster("a", port=0, **options) as a:
            begin = partial(a.cast, "plain", "begin")
            await (begin(name="cast") if by_keyword else begin("cast"))
            await wait_all_tasks_blocked()

    trio.run(main)  # the simulator copies local casts, so it queues none at once
    assert "cast_nowait" in caplog.text
