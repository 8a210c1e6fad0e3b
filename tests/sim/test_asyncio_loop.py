"""Actors on asyncio in a simulation: time, faults, errors, and what is refused."""

from __future__ import annotations

import asyncio  # noqa: TID251
import gc
import re
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial

import anyio
import asyncpg
import httpx
import pytest
import trio

from clusterkit import GenServer, aio, call, cast, create_client
from clusterkit.errors import CallTimeout, ClusterError, ConfigError, RemoteFault
from clusterkit.testing import simulate, simulated
from tests.promises import Promise

HERE = "127.0.0.1"

once = simulated(seeds=[0])


class Worker(aio.GenServer):
    """Runs the function that it was given, in a handler or beside its handlers."""

    def __init__(self, function=None):
        self.function = function

    @call
    async def work(self):
        return await self.function()

    @cast
    async def begin(self):
        await self.function()

    @call
    async def spawn(self, *, keep=False):
        task = asyncio.create_task(self.function())
        self.kept = task if keep else None


async def worker(sim, function, name="a"):
    node = await sim.start(name, actors={"w": partial(Worker, function)})
    return node.ref(Worker, "w")


def notes_of(error):
    return "\n".join(error.value.__notes__)


# Time


@once
async def test_sleeps_and_timeouts_take_virtual_time(sim):
    async def waits():
        now = asyncio.get_running_loop().time
        began = now()
        await asyncio.sleep(2)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1):
                await asyncio.Event().wait()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(asyncio.Queue().get(), 0.25)
        with anyio.move_on_after(0.5):
            await anyio.sleep_forever()
        return now() - began

    ref = await worker(sim, waits)
    assert await ref.call(Worker.work) == pytest.approx(3.75)


@Promise("simulator-repeats-seed")
@once
async def test_equal_sleeps_end_in_the_order_in_which_they_began(sim):
    async def sleepers():
        woken = []

        async def sleeper(n):
            await asyncio.sleep(1)
            woken.append(n)

        await asyncio.gather(*map(sleeper, range(20)))
        return woken

    assert await (await worker(sim, sleepers)).call(Worker.work) == [*range(20)]


@once
async def test_a_task_that_polls_does_not_stop_the_clock(sim):
    async def polls():
        task = asyncio.create_task(asyncio.sleep(0.005, "rested"))
        while not task.done():
            await asyncio.sleep(0)
        return task.result()

    assert await (await worker(sim, polls)).call(Worker.work) == "rested"


@once
async def test_to_thread_runs_in_place(sim):
    async def computes():
        with pytest.raises(ZeroDivisionError):
            await asyncio.to_thread(divmod, 1, 0)
        return await asyncio.to_thread(threading.get_ident)

    ref = await worker(sim, computes)
    assert await ref.call(Worker.work) == threading.get_ident()


class OnTrio(GenServer):
    def __init__(self, function):
        self.function = function

    @call
    async def work(self, seconds):
        with trio.move_on_after(seconds):
            return await aio.run(self.function)
        return "cancelled"


@once
async def test_aio_run_uses_the_loop_of_its_node(sim):
    loops = []

    async def rests():
        loops.append(asyncio.get_running_loop())
        return await asyncio.sleep(2, "rested")

    actors = {"t": partial(OnTrio, rests), "w": partial(Worker, rests)}
    a, b = await sim.start("a", actors=actors), await sim.start("b", actors=actors)
    began = sim.now
    assert await a.call("t", "work", 3) == await a.call("w", "work") == "rested"
    assert await b.call("t", "work", 1) == "cancelled"
    assert sim.now - began == pytest.approx(5)
    assert loops[0] is loops[1] is not loops[2]


@once
async def test_a_node_without_asyncio_has_no_loop(sim):
    await sim.start("a")
    await worker(sim, None, "b")
    await sim.restart("a")
    tasks = trio.lowlevel.current_root_task().child_nurseries
    names = [task.name for nursery in tasks for task in nursery.child_tasks]
    assert [name for name in names if "asyncio" in name] == ["asyncio b"]


class Asker(aio.GenServer):
    @call
    async def ask(self):
        now = asyncio.get_running_loop().time
        began = now()
        ref = await self.node.start("w", Worker, partial(asyncio.sleep, 0))
        await ref.cast(Worker.begin)
        await ref.call(Worker.work)
        await self.node.stop("w")
        return now() - began


@once
async def test_time_stands_still_while_a_handler_asks_its_own_node(sim):
    node = await sim.start("a", actors={"asker": Asker})
    assert await node.call("asker", "ask") == 0


# Faults


def ticker(ticks):
    async def tick():
        while True:
            await asyncio.sleep(1)
            ticks.append(round(asyncio.get_running_loop().time()))

    return tick


@once
async def test_a_pause_stops_the_loop_of_that_node_only(sim):
    paused, other = [], []
    await (await worker(sim, ticker(paused), "a")).call(Worker.spawn)
    await (await worker(sim, ticker(other), "b")).call(Worker.spawn)
    await trio.sleep(1.2)
    sim.pause("a")
    await trio.sleep(3)
    sim.resume("a")
    await trio.sleep(1.2)
    assert (paused, other) == ([1, 4, 5], [1, 2, 3, 4, 5])


@once
async def test_a_wrong_wall_clock_leaves_the_monotonic_clock_alone(sim):
    ticks = []
    await (await worker(sim, ticker(ticks))).call(Worker.spawn)
    sim.set_clock("a", -3600)
    await trio.sleep(2.2)
    assert ticks == [1, 2]


async def cleans_up_slowly(done):
    try:
        await asyncio.sleep(100)
    finally:
        await asyncio.sleep(1)
        done.append("cleaned up")


async def ignores_cancellation(done):
    while True:
        try:
            await asyncio.sleep(100)
            done.append("woke")
        except asyncio.CancelledError:
            continue


async def has_children(done):
    async def numbers():
        try:
            yield 1
        finally:
            await asyncio.sleep(1)

    held = numbers()
    await anext(held)
    async with asyncio.TaskGroup() as group:
        group.create_task(asyncio.wait_for(cleans_up_slowly(done), 200))
        await asyncio.shield(cleans_up_slowly(done))


@Promise("simulator-repeats-seed")
@pytest.mark.parametrize("work", [cleans_up_slowly, ignores_cancellation, has_children])
@pytest.mark.parametrize("way", ["begin", "spawn"])
@pytest.mark.parametrize("is_paused", [False, True])
@once
async def test_a_crash_ends_all_tasks_at_once(sim, work, way, is_paused, caplog):
    done, loops = [], []

    async def works():
        loops.append(asyncio.get_running_loop())
        await work(done)

    ref = await worker(sim, works)
    await (ref.cast(Worker.begin) if way == "begin" else ref.call(Worker.spawn))
    await trio.sleep(1)
    if is_paused:
        sim.pause("a")
    began = sim.now
    await sim.crash("a")
    assert sim.now == began
    assert loops[0].is_closed()
    assert not asyncio.all_tasks(loops[0])

    await (await sim.restart("a")).call("w", "spawn")
    await trio.sleep(50)
    assert loops[1] is not loops[0]
    assert done == []
    gc.collect(1)
    assert [record for record in caplog.records if record.name == "asyncio"] == []
    assert work is ignores_cancellation or "actor_crashed" not in caplog.text


@once
async def test_a_node_that_stops_lets_its_tasks_clean_up(sim):
    done = []
    await (await worker(sim, partial(cleans_up_slowly, done), "a")).call(Worker.spawn)
    await (await worker(sim, partial(ignores_cancellation, done), "b")).call(
        Worker.spawn
    )
    await sim.stop("a")
    await sim.stop("b")
    await trio.sleep(200)
    assert done == ["cleaned up"]


# Errors that nobody retrieves


async def fails():
    raise KeyError("lost")


async def fails_in_a_callback():
    asyncio.get_running_loop().call_later(0.1, {}.pop, "lost")


@pytest.mark.parametrize("work", [fails, fails_in_a_callback])
@pytest.mark.parametrize(
    ("keep", "end"), [(False, None), (True, None), (True, "stop"), (False, "crash")]
)
def test_an_error_that_nobody_retrieves_fails_the_test(work, keep, end):
    async def main(sim):
        await (await worker(sim, work)).call(Worker.spawn, keep=keep)
        await trio.sleep(1)
        if end is not None:
            await getattr(sim, end)("a")

    with pytest.raises(KeyError, match="lost") as error:
        simulate(main)
    assert "in the asyncio loop of a" in notes_of(error)


def test_a_test_that_fails_anyway_names_that_error():
    async def main(sim):
        await (await worker(sim, fails)).call(Worker.spawn)
        await trio.sleep_forever()

    with pytest.raises(trio.TooSlowError) as error:
        simulate(main, limit=10)
    assert "from asyncio on a: KeyError: 'lost'" in notes_of(error)


@once
async def test_an_error_that_a_crash_keeps_from_its_owner_is_only_logged(sim, caplog):
    async def looks_later():
        task = asyncio.create_task(fails())
        await asyncio.sleep(2)
        with pytest.raises(KeyError):
            await task

    ref = await worker(sim, looks_later)
    await ref.call(Worker.work)
    assert "never retrieved" not in caplog.text
    await ref.cast(Worker.begin)
    await trio.sleep(1)
    await sim.crash("a")
    assert "never retrieved" in caplog.text


def test_a_task_that_exits_the_program_ends_the_simulation():
    async def exits():
        sys.exit(3)

    async def main(sim):
        await (await worker(sim, exits)).call(Worker.spawn)
        await trio.sleep(1)

    with pytest.raises(SystemExit, match="3"):
        simulate(main)


# What cannot be simulated


async def gets(url):
    async with httpx.AsyncClient(verify=False, trust_env=False) as client:
        await client.get(url)


async def waits_for_the_loop_in_a_thread():
    loop, sleep = asyncio.get_running_loop(), asyncio.sleep(0)
    try:
        await asyncio.to_thread(asyncio.run_coroutine_threadsafe, sleep, loop)
    finally:
        sleep.close()


async def starts_a_thread():
    # Not through anyio: it reuses the idle threads of earlier tests in this process.
    threading.Thread(target=int).start()


async def handles_a_signal():
    asyncio.get_running_loop().add_signal_handler(15, print)


async def creates_a_real_node():
    async with aio.create_cluster("real", port=0, cookie="test"):
        pass


REFUSED = {
    "connection": (lambda port: asyncio.open_connection(HERE, port), "a socket"),
    "server": (lambda _: asyncio.start_server(print, HERE, 0), "a socket"),
    "httpx": (lambda port: gets(f"http://{HERE}:{port}/"), "a socket"),
    "name": (lambda port: gets(f"http://localhost:{port}/"), "a DNS lookup"),
    "asyncpg": (lambda port: asyncpg.connect(host=HERE, port=port), "a socket"),
    "process": (lambda _: asyncio.create_subprocess_exec("true"), "a subprocess"),
    "signal": (lambda _: handles_a_signal(), "a signal handler"),
    "thread": (lambda _: starts_a_thread(), "a thread"),
    "back": (lambda _: waits_for_the_loop_in_a_thread(), "run_coroutine_threadsafe"),
    "node": (lambda _: creates_a_real_node(), "a thread"),
}


@pytest.fixture
def port():
    """Return the port of a real server, to which nobody may connect."""
    with socket.create_server((HERE, 0)) as server:
        yield server.getsockname()[1]
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()


@pytest.mark.parametrize("name", REFUSED)
def test_what_cannot_be_simulated_says_so_at_once(name, port):
    function, what = REFUSED[name]

    async def main(sim):
        await (await worker(sim, partial(function, port))).call(Worker.work)

    with pytest.raises(RemoteFault, match=f"a uses {what}.* simulated: pass .* a fake"):
        simulate(main, limit=1)


ANYIO_PROGRAM = """
import anyio
from clusterkit import aio, call
from clusterkit.testing import simulate

class Worker(aio.GenServer):
    @call
    async def work(self):
        return await anyio.to_thread.run_sync(int)

async def main(sim):
    node = await sim.start("a", actors={"w": Worker})
    await node.call("w", "work")

simulate(main, limit=1)
"""


def test_a_new_thread_of_anyio_is_refused_at_once():
    # In a new process, where anyio has no idle thread to reuse.
    command = [sys.executable, "-c", ANYIO_PROGRAM]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    refusal = "RemoteFault: .*a uses a thread.* simulated: pass .* a fake"
    assert re.search(refusal, done.stderr), done.stderr


def test_a_thread_that_already_exists_cannot_wake_the_actor():
    async def hands_over():
        loop, done = asyncio.get_running_loop(), asyncio.Event()
        wait([pool.submit(loop.call_soon_threadsafe, done.set)])
        await done.wait()

    async def main(sim):
        await (await worker(sim, hands_over)).call(Worker.work)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(int).result()  # starts the pool's only thread
        with pytest.raises(CallTimeout) as error:
            simulate(main)
    assert "a uses a thread other than asyncio.to_thread's" in notes_of(error)


@pytest.mark.parametrize("is_failing", [True, False])
def test_a_refusal_that_the_actor_swallows_reaches_the_test(is_failing, port):
    async def tries():
        try:
            await asyncio.open_connection(HERE, port)
        except ConfigError:
            return

    async def main(sim):
        assert await (await worker(sim, tries)).call(Worker.work) or not is_failing

    if is_failing:
        with pytest.raises(AssertionError) as error:
            simulate(main)
        assert "uses a socket, which cannot be simulated" in notes_of(error)
    else:
        with pytest.warns(RuntimeWarning, match="uses a socket, which cannot be"):
            simulate(main)


def test_a_queue_that_two_loops_share_names_the_remedy():
    async def main(sim):
        queue = asyncio.Queue()
        await (await worker(sim, queue.get)).cast(Worker.begin)
        await trio.sleep(1)
        await (await sim.restart("a")).call("w", "work")

    with pytest.raises(RemoteFault) as error:
        simulate(main)
    assert "share only plain data" in notes_of(error)


# The body of a test


@pytest.mark.parametrize(
    "function",
    [partial(asyncio.sleep, 1), partial(asyncio.sleep, 0), creates_a_real_node],
)
@pytest.mark.parametrize("is_on_asyncio", [False, True])
def test_asyncio_in_the_body_names_the_remedy(function, is_on_asyncio):
    async def test():
        simulate(lambda _: function())

    with pytest.raises((RuntimeError, TypeError)) as error:
        asyncio.run(test()) if is_on_asyncio else test().send(None)
    assert "await aio.run(function)" in notes_of(error)


def test_the_simulation_in_aio_run_names_the_remedy():
    with pytest.raises(RuntimeError) as error:
        simulate(lambda sim: aio.run(sim.start, "a"))
    assert "belong in the body of a test" in notes_of(error)


def test_a_test_on_asyncio_can_call_simulate():
    async def main(sim):
        ref = await worker(sim, partial(asyncio.sleep, 2, "rested"))
        sim.trace(await ref.call(Worker.work))

    async def test():
        task = asyncio.current_task()
        trace = simulate(main)
        await asyncio.sleep(0)
        assert asyncio.current_task() is task
        return trace

    assert asyncio.run(test()) == simulate(main)


@once
async def test_the_body_awaits_references_on_asyncio_with_aio_run(sim):
    ref = await worker(sim, partial(asyncio.sleep, 1, "rested"))
    b = await sim.start("b", seeds=[sim.nodes["a"].address])
    await sim.converged()
    options = {"cookie": "simulated", "platform": sim.platform("c")}
    async with create_client("c", nodes=[b.address], **options) as client:
        refs = [ref, b.ref(Worker, "w", at="a"), client.ref(Worker, "w", at="a")]

        async def all_at_once():
            calls = (ref.call(Worker.work) for ref in refs)
            return await asyncio.gather(*calls, return_exceptions=True)

        assert await aio.run(all_at_once) == ["rested"] * 3
        await sim.crash("a")
        assert all(isinstance(e, ClusterError) for e in await aio.run(all_at_once))
