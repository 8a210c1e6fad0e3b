"""`cluster-cli ping` and the `ready` line wait for the `init` of a pool, in real processes."""

from __future__ import annotations

import select
import signal
from contextlib import AsyncExitStack

import pytest
import trio

from clusterkit import Config, Worker
from tests.promises import Promise
from tests.waiting import TIMEOUT, eventually

from .models import Model

POOL = "--entity", "tests.operation.cli.models:Model"


@pytest.fixture(autouse=True)
def _at_home(home, monkeypatch):
    monkeypatch.chdir(home)


def has_printed(command):
    return bool(select.select([command.popen.stdout], [], [], 0)[0])


async def in_thread(function):
    return await trio.to_thread.run_sync(function, abandon_on_cancel=True)


@Promise("pool-delays-readiness")
async def test_a_rolling_restart_waits_for_each_host_and_stops_at_a_broken_one(
    foo, at_foo, start_node, process, home
):
    answers, old, is_deployed = [], {}, trio.Event()

    async def restart(name, trouble):
        """Return the new process, once `ping` has said that it waits for its pool."""
        await old[name].shutdown()
        (home / f"{name}.began").unlink()
        (home / f"{name}.{trouble}").touch()
        words = "run", name, "--port", old[name].port, "--meet", foo.address, *POOL
        host = stack.enter_context(process(*words))
        await eventually((home / f"{name}.began").exists)
        while "no worker of the pool" not in (ran := await at_foo("ping", name)).err:
            assert ran.status != 0
        assert (ran.status, has_printed(host)) == (1, False)
        return host

    async def keep_calling():
        while not is_deployed.is_set():
            answers.append(await foo.pool(Model).within(TIMEOUT).call(Model.predict))

    async with AsyncExitStack() as stack:
        for name in "ab":
            host = start_node(
                name, entities=[Model], seeds=[foo.address], config=Config()
            )
            old[name] = await stack.enter_async_context(host)
        await eventually(lambda: all(host.is_ready for host in old.values()))
        await eventually(lambda: len(foo._runtime.router.placement.hosts) == 2)
        async with trio.open_nursery() as nursery:
            for _ in range(2):
                nursery.start_soon(keep_calling)
            a = await restart("a", "slow")
            (home / "a.slow").unlink()
            assert (await in_thread(a.read_line)).startswith("ready a@")
            assert (await at_foo("ping", "a")).data == "pong"

            b = await restart("b", "broken")
            answers.clear()
            await eventually(lambda: len(answers) > 10)
            is_deployed.set()
        assert set(answers) == {"a"}
        b.signal(signal.SIGTERM)
        ended = await in_thread(b.wait)
        assert (ended.status, ended.out) == (0, "stopped b\n")
        assert "no model" in ended.err


@Promise("pool-delays-readiness")
async def test_ping_fails_on_the_host_itself_unless_that_is_offline(start_node, cli):
    class Loading(Worker, kind="loading", per_host=1):
        async def init(self):
            await trio.sleep_forever()

    async with start_node("bar", entities=[Loading]) as bar:
        assert "pool loading" in (await cli("-p", bar.port, "ping")).err
        bar.set_online(False)
        assert (await cli("-p", bar.port, "ping")).data == "pong"
        await bar._optional.wait_for_pools()
        bar.drain()
        await eventually(lambda: bar.phase != "running")
        assert bar._optional.awaited_pools() == ["loading"]


@Promise("pool-delays-readiness")
async def test_workers_load_together_and_their_lines_wait_for_all(run, home):
    for name in "foo", "foo.2":
        (home / f"{name}.slow").touch()
    command = run(2, *POOL)
    await eventually(lambda: len([*home.glob("*.began")]) == 2)
    (home / "foo.slow").unlink()
    command.logged("worker_ready", 2)
    assert not has_printed(command)
    (home / "foo.2.slow").unlink()
    assert [words[0] for words in command.ready(2)] == ["ready"] * 2
    command.popen.terminate()
    assert command.end() == (0, "stopped foo\n")


async def test_a_reload_replaces_a_node_whose_pool_has_not_started(run, home):
    (home / "foo.broken").touch()
    command = run(1, "--reload", *POOL)
    command.logged("no model")
    assert not has_printed(command)
    (home / "changed.py").touch()
    command.logged("reloading")
    command.logged("worker_started", 2)
    (home / "foo.broken").unlink()
    assert command.ready(1)[0][0] == "ready"
    command.popen.terminate()
    assert command.end() == (0, "stopped foo\n")
