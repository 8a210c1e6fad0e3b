"""Nodes and clients in the program's loop: on asyncio and uvloop, with both drivers."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
import signal
import socket
import sys
import threading
import time
from collections import Counter
from functools import cache, partial
from typing import Self

import pytest
import trio
import uvloop

import clusterkit
from clusterkit import GenServer, aio, call, cast, shortcuts, testing
from clusterkit.aio.same_thread import driver
from clusterkit.errors import ClusterError, ConfigError
from clusterkit.runtime.time_slice import PASS_SECONDS
from clusterkit.testing import on_trio
from tests import certificates
from tests.unit.runtime.stacks import is_within

from .running import COOKIE, HERE, Store, on_asyncio, until

GUEST = {**HERE, "run_in": "loop"}
WAYS = ["asyncio", "uvloop", "asyncio-public"]


@pytest.fixture(params=WAYS)
def new_runner(request, monkeypatch):
    """Make runners for a kind of loop; `public` is trio's own guest mode."""
    loop, _, public = request.param.partition("-")
    if public:
        monkeypatch.setenv(shortcuts.VARIABLE, "guest")
    factory = {"asyncio": asyncio, "uvloop": uvloop}[loop].new_event_loop
    yield partial(asyncio.Runner, loop_factory=factory)
    assert not trio.lowlevel.in_trio_run()


@pytest.fixture
def run(new_runner):
    """Run a coroutine, in the same loop each time."""
    with new_runner() as runner:
        yield lambda coroutine: runner.run(asyncio.wait_for(coroutine, 60))


def client_of(node, **options):
    return aio.create_client(
        "web", nodes=[node.address], cookie=COOKIE, run_in="loop", **options
    )


class OnTrio(GenServer):
    def __init__(self, ended=None):
        self.ended = [] if ended is None else ended

    @call
    async def where(self):
        await trio.sleep(0.001)
        await aio.run(asyncio.sleep, 0.001)
        return threading.get_ident()

    async def terminate(self, reason):
        await trio.sleep(0.001)
        self.ended.append(reason)


class OnLoop(aio.GenServer):
    @classmethod
    def made(cls) -> Self:
        return cls()

    @call
    async def where(self):
        await asyncio.sleep(0)
        return threading.get_ident()


class Cart(aio.Entity):
    pass


def annotated() -> OnLoop:
    return OnLoop()


@pytest.mark.parametrize("name", ["create_cluster", "create_client"])
def test_the_arguments_are_those_of_trio_and_run_in(name):
    *ours, last = inspect.signature(getattr(aio, name)).parameters.values()
    assert ours == [*inspect.signature(getattr(clusterkit, name)).parameters.values()]
    assert last.name == "run_in"


@pytest.mark.parametrize(
    "factory", [OnLoop, OnLoop(), partial(OnLoop), annotated, OnLoop.made]
)
@on_asyncio
async def test_an_actor_on_asyncio_chooses_the_loop(factory):
    actors = {"t": OnTrio, "l": factory}
    with pytest.raises(ConfigError, match=r"actors\['l'\] .* run_in=\"loop\""):
        await aio.create_cluster("a", actors=actors, run_in="thread").__aenter__()
    async with aio.create_cluster("a", **HERE, actors=actors) as node:
        assert await node.call("l", "where") == threading.get_ident()


@on_asyncio
async def test_an_entity_on_asyncio_chooses_the_loop():
    async with aio.create_cluster("a", **HERE, entities={"c": Cart}) as node:
        assert await (await node.start("l", OnLoop)).call(OnLoop.where)


@on_asyncio
async def test_other_nodes_keep_their_thread():
    async with aio.create_cluster("a", **HERE, actors={"t": OnTrio}) as node:
        assert await node.call("t", "where") != threading.get_ident()
        with pytest.raises(ConfigError, match='run_in="loop"'):
            await node.start("l", OnLoop)
    with pytest.raises(ConfigError, match='"loop" or "thread", not \'Loop\''):
        await aio.create_cluster("a", run_in="Loop").__aenter__()


def test_guests_share_a_run_and_end_in_any_order(run):
    async def main():
        hooks = sys.get_asyncgen_hooks()
        first = aio.create_cluster("a", **GUEST)
        await first.__aenter__()
        async with aio.create_cluster("b", **GUEST, actors={"t": OnTrio}) as b:
            await first.__aexit__(None, None, None)
            async with client_of(b) as client:
                assert await client.call("t", "where") == threading.get_ident()
                assert await asyncio.to_thread(client.blocking.call, "t", "where")
            with pytest.raises(ClusterError, match="would wait for ever"):
                b.blocking.call("t", "where")
        assert not trio.lowlevel.in_trio_run()
        assert sys.get_asyncgen_hooks() == hooks

    run(main())


def test_a_guest_can_start_while_the_last_one_ends(run):
    async def visit(turns):
        for _ in range(turns):
            await asyncio.sleep(0)
        with pytest.raises(ConfigError, match="cookie"):
            await aio.create_cluster("a", cookie="", run_in="loop").__aenter__()

    async def main():
        for turns in range(25):
            await asyncio.gather(visit(0), visit(turns))

    run(main())


def test_a_block_that_is_cancelled_at_any_time_ends_its_actors(run):
    class Counted(OnTrio):
        async def init(self):
            started.append(self)

    async def block():
        async with aio.create_cluster("a", **GUEST, actors={"c": Counted(ended)}):
            pass

    async def main():
        turns = 0
        while True:
            task = asyncio.create_task(block())
            for _ in range(turns):
                await asyncio.sleep(0)
            if task.done():
                return task.result()
            while task.cancel():
                await asyncio.sleep(0)
            assert task.cancelled()
            assert len(ended) == len(started)
            assert not trio.lowlevel.in_trio_run()
            turns += 1 + turns // 2

    started, ended = [], []
    run(main())
    assert started


def test_guests_speak_tls(run):
    async def main():
        tls, large = certificates.files, os.urandom(500_000)
        async with (
            aio.create_cluster("a", **GUEST, actors={"s": Store}, tls=tls("a")) as a,
            client_of(a, tls=tls("web")) as client,
        ):
            await client.call("s", "put", "x", large)
            assert await client.call("s", "read") == {"x": large}

    run(main())


def test_signals_stay_with_the_program(new_runner):
    async def main():
        async with aio.create_cluster("a", **GUEST) as node:
            assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
            serving = asyncio.create_task(node.serve_forever())
            await until(lambda: signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL)
            os.kill(os.getpid(), signal.SIGTERM)
            await serving
            assert node.phase == "ended"

    with new_runner() as runner:
        runner.get_loop().run_until_complete(main())


def test_a_block_outlasts_a_run_of_its_loop_and_keeps_the_thread(run, new_runner):
    async def nothing(*_):
        pass

    block = aio.create_cluster("a", **GUEST, actors={"t": OnTrio})
    node = run(block.__aenter__())
    with pytest.raises(ClusterError, match="would wait for ever"):
        node.blocking.call("t", "where")
    with pytest.raises(ConfigError, match="end its block first"):
        on_trio(nothing)()
    with pytest.raises(ConfigError, match="end its block first"):
        testing.simulate(nothing)
    with new_runner() as other, pytest.raises(ConfigError, match="loop_scope"):
        other.run(aio.create_cluster("b", **GUEST).__aenter__())

    async def use():
        return await node.call("t", "where")

    assert run(use()) == threading.get_ident()
    run(block.__aexit__(None, None, None))
    on_trio(nothing)()


def test_a_guest_of_a_closed_loop_ends_before_the_next_starts(new_runner):
    async def again():
        async with aio.create_cluster("a", **{**GUEST, "port": node.port}):
            assert ended == ["shutdown"]

    ended = []
    block = aio.create_cluster("a", **GUEST, actors={"t": OnTrio(ended)})
    with contextlib.closing(new_runner().get_loop()) as loop:
        node = loop.run_until_complete(block.__aenter__())
    with new_runner() as runner:
        runner.run(again())
        runner.run(block.__aexit__(None, None, None))


@pytest.mark.parametrize("new_runner", WAYS[:2], indirect=True)
def test_what_arrives_during_a_blocked_loop_is_read_before_deadlines_pass(new_runner):
    async def guest():
        with trio.move_on_after(1000) as scope:
            scopes.append(scope)
            await trio.lowlevel.wait_readable(near)
            read.append(True)

    async def main():
        loop = asyncio.get_running_loop()
        ended = loop.create_future()
        driver.EpollDriver(loop, ended.set_result).start(guest)
        await until(lambda: scopes)
        # This wakes trio before the loop looks at its descriptors.
        scopes[0].deadline = trio.current_time() + driver.POLL_SECONDS
        far.send(b".")
        time.sleep(2 * driver.POLL_SECONDS)  # noqa: ASYNC251 - blocks the loop
        assert await ended is None

    scopes, read = [], []
    near, far = socket.socketpair()
    with near, far, new_runner() as runner:
        runner.run(main())
    assert read


@pytest.mark.parametrize("kind", [driver.Driver, driver.EpollDriver])
@on_asyncio
async def test_what_arrives_while_trio_waits_for_its_turn_beats_a_deadline(kind):
    def block(scope):
        scope.deadline = trio.current_time() + 1000
        far.send(b".")
        time.sleep(2 * driver.POLL_SECONDS)  # blocks the loop
        clock = trio.lowlevel.current_clock()
        object.__setattr__(clock, "offset", clock.offset + 1000)

    async def spin():
        while True:
            await trio.lowlevel.checkpoint()

    async def guest():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(spin)  # so a step of trio is always queued
            loop.call_soon(block, nursery.cancel_scope)
            await trio.lowlevel.wait_readable(near)
            read.append(True)

    loop, read = asyncio.get_running_loop(), []
    ended = loop.create_future()
    near, far = socket.socketpair()
    with near, far:
        kind(loop, ended.set_result).start(guest)
        assert await ended is None
    assert read


class Totals(aio.GenServer):
    noted = 0

    @call
    def add(self):
        return is_within("run_woken")

    @call
    async def add_async(self):
        pass

    @cast
    def note(self):
        self.noted += 1

    @call
    def notes(self):
        return self.noted


@pytest.mark.parametrize(
    ("send", "handler", "most"),
    [("call", Totals.add, 3), ("call", Totals.add_async, 3), ("cast", Totals.note, 25)],
    ids=["plain", "async", "casts"],
)
@on_asyncio
async def test_a_loop_of_slow_rows_lets_the_tasks_of_the_loop_run(send, handler, most):
    async def count_turns():
        while True:
            turns.append(None)
            await asyncio.sleep(0)

    async with aio.create_cluster("a", **GUEST, actors={"totals": Totals}) as node:
        totals, turns, rows = node.ref(Totals, "totals"), [], Counter()
        counting = asyncio.create_task(count_turns())
        for _ in range(2 * most + 10):
            time.sleep(1.1 * PASS_SECONDS)  # noqa: ASYNC251 - the work on a row
            rows[len(turns)] += 1
            await getattr(totals, send)(handler)
        counting.cancel()
    assert max(rows.values()) <= most


@on_asyncio
async def test_a_cast_that_raises_a_cancellation_was_not_sent():
    async def send_rows():
        while True:
            time.sleep(PASS_SECONDS / 4)  # noqa: ASYNC251 - the work on a row
            await totals.cast(Totals.note)
            sent.append(None)

    async with aio.create_cluster("a", **GUEST, actors={"totals": Totals}) as node:
        totals, sent = node.ref(Totals, "totals"), []
        sending = asyncio.create_task(send_rows())
        await asyncio.sleep(0)
        sending.cancel()
        await asyncio.wait([sending])
        assert await totals.call(Totals.notes) == len(sent) > 0


@pytest.mark.shortcuts
@on_asyncio
async def test_a_lone_call_needs_no_pass_of_trio():
    async with aio.create_cluster("a", **GUEST, actors={"totals": Totals}) as node:
        totals, in_a_row = node.ref(Totals, "totals"), 0
        while in_a_row < 8:  # the node's own actors may be awake now and then
            await asyncio.sleep(2 * PASS_SECONDS)
            in_a_row = in_a_row + 1 if await totals.call(Totals.add) else 0


@on_asyncio
async def test_busy_actors_share_one_budget():
    class Busy(GenServer):
        @cast
        async def work(self):
            # This takes time by trio's clock. A slow machine only shortens the turns.
            object.__setattr__(clock, "offset", clock.offset + PASS_SECONDS / 20)
            done.append(None)

        @call
        async def fill(self):
            for _ in range(100):
                self.node.ref(Busy, self.name).cast_nowait(Busy.work)

    done, most = [], 0
    actors = {f"b{n}": Busy for n in range(20)}
    async with aio.create_cluster("a", **GUEST, actors=actors) as node:
        clock = trio.lowlevel.current_clock()
        filling = asyncio.gather(*(node.call(name, "fill") for name in actors))
        while (before := len(done)) < 2000:
            assert not filling.done() or filling.result()
            await asyncio.sleep(0)
            most = max(most, len(done) - before)
        await filling
    assert most <= 2 * driver.PASSES * 40


@pytest.mark.skipif(sys.platform != "linux", reason="needs epoll")
@on_asyncio
async def test_the_loop_waits_for_trio_itself_unless_a_private_name_is_gone(
    monkeypatch,
):
    monkeypatch.delenv(shortcuts.VARIABLE, raising=False)
    assert driver.best_driver() is driver.EpollDriver
    monkeypatch.setattr(driver, "_failure", cache(driver._failure.__wrapped__))
    monkeypatch.setattr(driver, "FAILED", failed := {})
    start = trio.lowlevel.start_guest_run

    def changed(*args, run_sync_soon_not_threadsafe, **options):
        def soon(step):
            run_sync_soon_not_threadsafe(lambda: step())

        start(*args, run_sync_soon_not_threadsafe=soon, **options)

    monkeypatch.setattr(trio.lowlevel, "start_guest_run", changed)
    async with aio.create_cluster("a", **GUEST, actors={"t": OnTrio}) as node:
        assert await node.call("t", "where") == threading.get_ident()
    assert "__self__" in failed["guest"]
