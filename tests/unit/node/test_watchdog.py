"""The watchdog: which actor blocks the event loop, and for how long."""

import gc
import logging
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
import trio

from clusterkit import Entity, GenServer, call, create_cluster
from clusterkit.config import Config
from clusterkit.introspection import has_gil
from clusterkit.node import interpreter_load, watchdog
from clusterkit.node.watchdog import culprit
from tests.waiting import until


def look(node):
    """Ask for the culprit from another thread, while this one is blocked."""
    registry, thread = node._runtime.registry, threading.get_ident()
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(culprit, registry, thread).result()


class Hog(GenServer):
    @call
    async def spin(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            pass

    @call
    async def look(self) -> dict[str, object]:
        return look(self.node)

    @call
    def plain(self) -> dict[str, object]:
        return look(self.node)

    @call
    async def ask(self, other: str, event: str) -> dict[str, object]:
        return await self.node.call(other, event)


class Piglet(Entity):
    @call
    async def look(self) -> dict[str, object]:
        return look(self.node)


@pytest.mark.parametrize("event", ["look", "plain"])
async def test_culprit_is_the_actor_that_runs_and_not_one_that_awaits(event):
    actors = {"first": Hog, "hog": Hog, "last": Hog}
    async with create_cluster("a", port=0, cookie="c", actors=actors) as node:
        for found in (
            await node.call("hog", event),
            await node.call("first", "ask", "hog", event),
            await node.call("last", "ask", "hog", event),
        ):
            assert (found["actor"], found["handling"]) == ("hog", event)
        assert look(node).keys() == {"at"}


async def test_a_caller_is_not_blamed_for_the_actor_that_runs_on_its_stack():
    class Leaver(GenServer):
        @call
        def leave(self) -> None:
            found.append(look(self.node))
            self.exit()

        def terminate(self, reason: str) -> None:
            found.append(look(self.node))

    found, actors = [], {"first": Hog, "leaver": Leaver}
    async with create_cluster("a", port=0, cookie="c", actors=actors) as node:
        await node.call("first", "ask", "leaver", "leave")
        await until(lambda: len(found) == 2)
    assert found[0]["actor"] == "leaver"
    assert found[1].get("actor") != "first"


async def test_culprit_may_be_an_entity():
    async with create_cluster(
        "a", port=0, cookie="c", entities={"pig": Piglet}
    ) as node:
        found = await node.ref(Piglet, "pig", key="babe").call(Piglet.look)
    assert "babe" in found["actor"]


async def test_culprit_has_the_line_at_which_the_thread_is():
    async with create_cluster("a", port=0, cookie="c") as node:
        waiting = threading.Lock()
        waiting.acquire()

        def blocked():
            waiting.acquire()

        thread = threading.Thread(target=blocked)
        thread.start()
        line = {"at": f"{__file__}:{blocked.__code__.co_firstlineno + 1}"}
        try:
            with trio.fail_after(60):
                while culprit(node._runtime.registry, thread.ident) != line:
                    await trio.sleep(0.01)
        finally:
            waiting.release()
            thread.join()
        assert culprit(node._runtime.registry, thread.ident) == {}


async def test_a_blocked_loop_is_measured_and_logged_with_the_actor(caplog):
    config = Config(held_after=0.2)
    with caplog.at_level(logging.WARNING, "clusterkit.cluster"):
        async with create_cluster(
            "a", port=0, cookie="c", actors={"hog": Hog}, config=config
        ) as node:
            await node.call("hog", "spin", 0.7)
            await until(lambda: "actor=hog" in caplog.text)
            assert node.statistics().loop_lag >= 0.2
    [line] = [line for line in caplog.messages if "actor=hog" in line]
    assert line.startswith("loop_held")
    assert "handling=spin" in line
    assert "cause=" not in line


@pytest.mark.skipif(not has_gil(), reason="it needs whole stacks")
@pytest.mark.parametrize("form", ["plain", "waiting", "timer"])
async def test_many_short_handlers_are_named_as_such(form, caplog):
    def work():
        time.sleep(0.01)  # noqa: TID251

    class Worker(GenServer):  # entities would be admitted a few at a time
        @call
        def plain(self) -> None:
            work()

        @call
        async def waiting(self) -> None:
            work()

        @call
        def timer(self) -> None:
            self.send_after(0, "tick")

        def handle_info(self, message):
            work()

    actors = {f"worker{number}": Worker for number in range(40)}
    options = {"actors": actors, "config": Config(held_after=0.2, call_timeout=60)}
    async with create_cluster("a", port=0, cookie="c", **options) as node:
        with trio.fail_after(30):
            while "in a row' remedy='add nodes" not in caplog.text:
                async with trio.open_nursery() as nursery:
                    for name in actors:
                        nursery.start_soon(node.call, name, form)


@pytest.mark.parametrize("held_after", [0.1, 0.5, 5.0])
@pytest.mark.parametrize("beats", range(10, 15))
def test_the_shortest_pause_that_is_logged_gets_two_looks(
    held_after, beats, monkeypatch
):
    now, looks = 0.0, []
    held_from = beats * watchdog.BEAT
    monkeypatch.setattr(watchdog, "monotonic", lambda: now)
    dog = watchdog.Watchdog(None, held_after)

    def wait(seconds):
        nonlocal now
        assert seconds > 0
        now += seconds + 0.0001
        dog._beat = min(now - now % watchdog.BEAT, held_from - watchdog.BEAT)
        return now > held_from + held_after

    def look():
        nonlocal now
        looks.append(now)
        now += 0.02

    dog._over.wait, dog._look = wait, look
    dog._inspect()
    assert len(looks) >= 2
    assert min(looks) > held_from


@contextmanager
def computing(threads):
    go, stop = threading.Event(), []

    def compute():
        go.wait()
        while not stop:
            pass

    with ThreadPoolExecutor(threads, "parser") as pool:
        for _ in range(threads):
            pool.submit(compute)
        go.set()
        try:
            yield
        finally:
            stop.append(True)


async def repeat_until_logged(caplog, work, *parts):
    with trio.fail_after(30):
        while not any(all(part in line for part in parts) for line in caplog.messages):
            await trio.sleep(0.01)
            work()


def watched_node():
    return create_cluster("a", port=0, cookie="c", config=Config(held_after=0.1))


@pytest.mark.skipif(not has_gil() or sys.platform != "linux", reason="GIL, Linux")
async def test_busy_threads_are_named_and_yield_sooner_while_they_last(caplog):
    def system_call():
        time.sleep(0.0001)  # noqa: TID251

    def serve():
        for _ in range(200):
            system_call()

    async with watched_node():
        with computing(4):
            named = "thread=parser", f"at={__file__}", "GIL", "in_process"
            await repeat_until_logged(caplog, serve, *named)
            with trio.fail_after(30):  # a stall of the machine restores the interval
                while sys.getswitchinterval() >= 0.001:
                    await trio.sleep(0.01)
                    serve()
        with trio.fail_after(30):
            while sys.getswitchinterval() < 0.001:
                await trio.sleep(0.01)


async def test_code_that_blocks_is_named_beside_a_busy_thread(caplog):
    def block():
        time.sleep(0.8)  # noqa: TID251

    line = f"at={__file__}:{block.__code__.co_firstlineno + 1}"
    async with watched_node():
        with computing(1):
            await repeat_until_logged(caplog, block, line)


async def test_a_garbage_collection_is_named(caplog):
    class Slow:
        def __del__(self):
            time.sleep(0.3)  # noqa: TID251

    def collect():
        cycle = Slow()
        cycle.itself = cycle
        del cycle
        gc.collect(0)

    before = gc.callbacks.copy()
    async with watched_node():
        await repeat_until_logged(caplog, collect, "garbage collection", "gc.freeze")
    assert gc.callbacks == before


async def test_a_blocked_loop_alone_leaves_the_switch_interval(caplog):
    def block():
        for _ in range(30):
            time.sleep(0.01)  # noqa: TID251
            seen.add(sys.getswitchinterval())

    seen = {sys.getswitchinterval()}
    async with watched_node():
        await repeat_until_logged(caplog, block, "loop_held")
    assert len(seen) == 1


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_has_the_former_switch_interval():
    before, interval = sys.getswitchinterval(), interpreter_load.SwitchInterval()
    interval.shorten()
    try:
        if not (child := os.fork()):
            os._exit(sys.getswitchinterval() != before)
        assert sys.getswitchinterval() < before
    finally:
        interval.restore()
    assert os.waitpid(child, 0)[1] == 0


def test_the_switch_interval_of_the_program_stays():
    before, interval = sys.getswitchinterval(), interpreter_load.SwitchInterval()
    sys.setswitchinterval(0.02)
    try:
        for change in (interval.shorten, interval.restore):
            change()
            assert sys.getswitchinterval() == pytest.approx(0.02)
    finally:
        sys.setswitchinterval(before)


async def test_an_actor_that_is_being_created_is_no_error():
    found = []

    class SlowToBuild(GenServer):
        def __init__(self) -> None:
            found.append(look(node).keys())

    async with create_cluster("a", port=0, cookie="c") as node:
        await node.start("slow", SlowToBuild)
    assert found == [{"at"}]
