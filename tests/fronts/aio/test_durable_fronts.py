"""Durable calls, keys and posts from asyncio and from threads."""

import asyncio
import os
import subprocess
import sys
from uuid import uuid4

import pytest
import trio

from clusterkit import Config, aio, blocking, call
from clusterkit.bridge import requests
from clusterkit.errors import EncodeError, NotSaved
from tests.durable.tills import Money, Short, Till, script
from tests.fronts.aio.running import COOKIE, HERE, on_asyncio, until


class Purse(aio.DurableEntity[Money], kind="purse"):
    @call
    async def spend(self, key: str, fails: bool) -> int:
        till = self.node.entity(Till, key)
        await asyncio.gather(till.post(Till.tip, 1), till.post(Till.add, cents=10))
        if fails:
            raise Short
        other = self.node.entity(Till, "other")
        return await other.idempotent(self.message_id).call(Till.add, 1)


@pytest.fixture
def host(tmp_path):
    return {**HERE, "entities": [Till, Purse], "store": tmp_path / "tills.db"}


async def reaches(till, cents):
    while await till.call(Till.add, 0) != cents:
        await asyncio.sleep(0.01)


@pytest.mark.usefixtures("run_in")
@on_asyncio
async def test_asyncio_repeats_calls_and_needs_no_task_otherwise(tmp_path, monkeypatch):
    options = {"entities": [Till], "store": tmp_path / "tills.db"}
    patient = {"config": Config(call_timeout=60, store_timeout=50)}
    async with (
        aio.create_cluster("a", **HERE, **options, **patient) as a,
        aio.create_client("c", nodes=[a.address], cookie=COOKIE, **patient) as c,
    ):
        heads = script(a._target, NotSaved("lost"), None, NotSaved("lost"))
        assert await c.call("till/k", "sign", ["a"]) == ["a", "signed"]
        with pytest.raises(Short):
            await c.entity(Till, "k").call(Till.add, -1)
        assert [head.is_repeat for head in heads] == [False, True] * 2
        await a.call("till/k", "add", 0)
        tasks, work = [], requests.Call._work
        monkeypatch.setattr(
            requests.Call, "_work", lambda r: tasks.append(r) or work(r)
        )
        for caller in (a, c):
            till = caller.entity(Till, "k")
            assert await till.idempotent("x").call(Till.add, 5) == 5
            await till.idempotent("y").post(Till.tip, 1)
            await reaches(till, 6)
            assert await caller.proxy(Till, till).sign([]) == ["signed"]
        assert not tasks
        slow = asyncio.create_task(till.call(Till.add_slowly, 0.05))
        await until(lambda: heads[-1].event == "add_slowly")
        slow.cancel()
        await until(lambda: not c._target._runtime.durable._awaited)


@on_asyncio
async def test_a_handler_on_asyncio_posts_with_its_turn(host):
    async with aio.create_cluster("a", **host) as a:
        purse = a.entity(Purse, "p")
        with pytest.raises(Short):
            await purse.call(Purse.spend, "k", fails=True)
        assert await purse.call(Purse.spend, "k", fails=False) == 1
        await reaches(a.entity(Till, "k"), 11)


def test_threads_repeat_calls_beyond_the_timeout_of_a_try(host, monkeypatch):
    monkeypatch.setattr("clusterkit.blocking.bridge.GRACE", 0.01)
    with blocking.create_cluster("a", **host) as a:
        config = Config(call_timeout=0.05)
        with blocking.create_client("c", nodes=[a.address], cookie=COOKIE) as c:
            till = c.entity(Till, "k")
            assert till.idempotent("x").within(60).call(Till.add, 5) == 5
            assert a.entity(Till, "k").idempotent("x").call(Till.add, 5) == 5
            runtime = c._bridge.thread.runtime
            monkeypatch.setattr(runtime, "config", config)
            assert c.call("till/k", "add_slowly", 0.15) == 6
            assert c.proxy(Till, till).add_slowly(0.15) == 7
            with pytest.raises(TypeError, match=r"ref\.post"):
                till.cast(Till.tip, 1)
            with pytest.raises(EncodeError, match="send the reference and the key"):
                till.call(Till.pay, till.idempotent("x"), [1])
            till.post(Till.tip, 1)
            while till.call(Till.add, 0) != 8:
                pass


FORKS = """
import os, sys
from clusterkit import blocking
from tests.durable.tills import Till

client = blocking.process_client("web", nodes=[sys.argv[1]], cookie=sys.argv[2])
till = client.entity(Till, "k")
till.call(Till.add, 1)
for _ in range(2):
    if (pid := os.fork()) == 0:
        till.call(Till.add, 1)
        till.call(Till.add, 1)
        os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0
print(till.call(Till.add, 1))
"""


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_a_forked_process_is_another_caller(host, request):
    with blocking.create_cluster("a", **host) as a:
        command = [sys.executable, "-c", FORKS, a.address, COOKIE]
        root = request.config.rootpath
        assert subprocess.check_output(command, cwd=root, timeout=60) == b"6\n"


def test_a_thread_that_a_handler_waits_for_posts_with_its_turn(tmp_path):
    class Threaded(Till):
        @call
        async def tip_from_thread(self, fails: bool) -> None:
            await trio.to_thread.run_sync(a.entity(Till, "k").post, Till.tip, 1)
            if fails:
                raise Short

    store = tmp_path / "tills.db"
    with blocking.create_cluster("a", **HERE, entities=[Threaded], store=store) as a:
        sender = a.entity(Threaded, "sender")
        with pytest.raises(Short):
            sender.call(Threaded.tip_from_thread, fails=True)
        sender.call(Threaded.tip_from_thread, fails=False)
        sender.call(Till.pay, a.entity(Till, "k").to_send(), [10])
        while (
            cents := a.entity(Till, "k").idempotent(str(uuid4())).call(Till.add, 0)
        ) < 10:
            pass
        assert cents == 11
