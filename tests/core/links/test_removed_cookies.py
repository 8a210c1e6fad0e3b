"""A removed cookie loses its connections, and a rotation interrupts nothing."""

import json
import subprocess
import sys
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import partial
from itertools import count

import pytest
import trio

from clusterkit import (
    Config,
    Entity,
    GenServer,
    call,
    cast,
    create_client,
    create_cluster,
    stream,
)
from clusterkit.errors import NodeDown
from clusterkit.net.client import connect_as_client
from clusterkit.net.peer import Peer
from clusterkit.net.transport import StreamBroken
from clusterkit.testing import simulated
from tests.core.clients.counters import Counter, client_of
from tests.durable.hosts import COOKIE, environment
from tests.promises import Promise
from tests.sim.rings import at, form, until

OLD, NEW = "old", "new"
STEPS = [OLD, NEW], [NEW, OLD], [NEW]
LIMIT = Config().drain_timeout + 1
once = simulated(seeds=[0])


class Notes(GenServer):
    def __init__(self):
        self.notes = defaultdict(list)

    @cast
    def note(self, sender, number):
        self.notes[sender].append(number)

    @call(concurrent=True)
    async def read(self, sender, seconds=0):
        await trio.sleep(seconds)
        return self.notes[sender]

    @stream
    async def ticks(self, n) -> AsyncIterator[int]:
        for number in range(n):
            await trio.sleep(0.1)
            yield number


class Pad(Notes, Entity, kind="pad"):
    pass


async def rotate(*processes):
    for cookies in STEPS:
        for process in processes:
            await process.cookies.replace(cookies)


@pytest.fixture(params=["client", "member"])
def connected(request):
    """Run a function with a node, and with a client or member that has only the old cookie."""

    async def run(sim, use):
        node = await sim.start("a", actors={"counter": Counter}, cookie=OLD)
        if request.param == "client":
            async with client_of(sim, "a", cookie=OLD) as client:
                await use(node, client)
        else:
            member = await sim.start("b", cookie=OLD)
            await member.meet(node.address)
            await use(node, member)

    return run


@Promise("removed-cookie-loses-access")
@pytest.mark.parametrize("remover", ["node", "caller"])
@once
async def test_an_open_call_finishes_and_the_next_one_fails(sim, connected, remover):
    async def use(node, caller):
        async with trio.open_nursery() as nursery:

            async def remove():
                await trio.sleep(0.1)
                await rotate(node if remover == "node" else caller)

            nursery.start_soon(remove)
            assert await caller.call("counter@a", "finish", 9.9, timeout=20) == "done"
        await trio.sleep(0.2)
        with pytest.raises(NodeDown):
            await caller.call("counter@a", "add", 1)
        assert await node.call("counter", "add", 0) == 0

    await connected(sim, use)


@Promise("removed-cookie-loses-access")
@once
async def test_a_call_that_never_ends_does_not_keep_the_connection(sim, connected):
    async def use(node, caller):
        async def hang():
            with pytest.raises(NodeDown):
                await caller.call("counter@a", "hang", timeout=3600)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(hang)
            await trio.sleep(1)
            await rotate(node)
            await trio.sleep(LIMIT)
            assert not caller.kernel.is_connected("a")
        await until(lambda: not node.kernel.clients)

    await connected(sim, use)


@once
async def test_later_calls_do_not_keep_the_connection(sim, connected):
    async def use(node, caller):
        async def keep_calling():
            with suppress(NodeDown):
                while True:
                    await caller.call("counter@a", "finish", 0.02)

        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(keep_calling)
            await trio.sleep(1)
            await rotate(node)
            await trio.sleep(0.2)
            assert not caller.kernel.is_connected("a")

    await connected(sim, use)


@once
async def test_a_cookie_that_returns_in_time_keeps_its_connections(sim, connected):
    async def use(node, caller):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(caller.call, "counter@a", "finish", 3)
            await trio.sleep(1)
            await rotate(node)
            await trio.sleep(1)
            await node.cookies.replace([NEW, OLD])
        await trio.sleep(2 * LIMIT)
        assert [link.reconnects for link in caller.kernel.links()] == [0]

    await connected(sim, use)


@Promise("removed-cookie-loses-access")
@once
async def test_a_tool_that_cannot_resume_gets_a_bye(sim):
    node = await sim.start("a", cookie=OLD)
    kernel, platform = node.kernel, sim.platform("laptop")
    parts = platform.transport, kernel.codec, kernel.config, platform.rng
    async with connect_as_client(
        kernel.address, [OLD.encode()], *parts, lambda *_: None
    ) as tool:
        await rotate(node)
        with trio.fail_after(LIMIT):
            await tool.ended.wait()
    assert tool.lost == "bye"


@once
async def test_a_busy_client_that_cannot_resume_gets_every_answer(sim, monkeypatch):
    monkeypatch.setattr(Peer, "accept_resume", lambda _: None)
    node = await sim.start("a", actors={"counter": Counter}, cookie=OLD)
    async with client_of(sim, "a", cookie=OLD) as client:

        async def call_until_refused():
            while True:
                try:
                    await client.call("counter@a", "finish", 0.3)
                except NodeDown as error:
                    outcomes.append(error.outcome)
                    return

        outcomes = []
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(call_until_refused)
                await trio.sleep(0.1)
            await rotate(node)
        assert outcomes == ["not sent"] * 3


async def work(sim, caller, name, target):
    """Cast, make overlapping and long calls, and read a stream; return the number of casts."""

    async def ask(seconds):
        await caller.call(target, "read", "nobody", seconds, timeout=60)

    async def read_stream():
        async with caller.stream(target, "ticks", 250) as ticks:
            assert [number async for number in ticks] == [*range(250)]

    ends_at = sim.now + 25
    async with trio.open_nursery() as nursery:
        nursery.start_soon(read_stream)
        nursery.start_soon(ask, 25)
        for number in count():
            await caller.cast(target, "note", name, number)
            nursery.start_soon(ask, sim.rng.expovariate(3))
            await trio.sleep(sim.rng.expovariate(4))
            if sim.now > ends_at:
                break
    assert await caller.call(target, "read", name) == [*range(number + 1)]


@Promise("rotation-interrupts-nothing")
@simulated(seeds=range(3))
async def test_a_rotation_fails_no_call_cast_or_stream(sim):
    sim.network.everywhere(delay=0.02, spread=0.1)
    options = {"actors": {"notes": Notes}, "entities": [Pad], "cookie": OLD}
    a, b = await form(sim, "ab", **options)
    await trio.sleep(6)
    async with client_of(sim, "ab", cookie=OLD) as client:
        callers = {"a": a, "b": b, "client": client}
        async with trio.open_nursery() as nursery:
            for name, caller in callers.items():
                for target in "notes@a", "notes@b", "pad/one":
                    nursery.start_soon(work, sim, caller, name, target)
            for cookies in STEPS:
                for process in sim.rng.sample([*callers.values()], 3):
                    await trio.sleep(sim.rng.random())
                    await process.cookies.replace(cookies)
        for process in callers.values():
            assert {p.cookie for p in process.kernel.all_peers()} == {NEW.encode()}


@Promise("rotation-interrupts-nothing")
@once
async def test_a_client_reads_its_cookie_file_when_it_reconnects(sim, tmp_path):
    node = await sim.start("a", actors={"counter": Counter}, cookie=OLD)
    (file := tmp_path / "cookie").touch(0o600)
    file.write_text(OLD)
    async with client_of(sim, "a", cookie=file) as client:
        file.write_text(NEW)
        await rotate(node)
        assert await client.call("counter", "finish", 30, timeout=60) == "done"
        assert [one.cookie for one in node.kernel.clients] == [NEW.encode()]


@Promise("rotation-interrupts-nothing")
@pytest.mark.parametrize("seconds", [10.5, 12, 28])
@once
async def test_a_client_whose_loop_is_blocked_resumes(sim, seconds):
    node = await sim.start("a", actors={"notes": Notes}, cookie=OLD)
    options = {"cookie": [OLD, NEW], "platform": replace(sim.platform("web"), pause=30)}

    async def run_client(task_status):
        async with create_client("web", nodes=[at("a")], **options) as client:
            task_status.started(trio.lowlevel.current_task())
            assert await client.call("notes", "read", "web", 15, timeout=60) == []
            await client.cast("notes", "note", "web", 1)
            assert await client.call("notes", "read", "web") == [1]

    async with trio.open_nursery() as nursery:
        process = await nursery.start(run_client)
        await trio.sleep(1)
        sim._loops.pause(process)
        await rotate(node)
        await trio.sleep(seconds)
        assert seconds < LIMIT or not any(c.connection for c in node.kernel.clients)
        sim._loops.resume(process)


@Promise("rotation-interrupts-nothing")
@once
async def test_a_client_that_fails_to_write_still_reads_the_offer(sim, monkeypatch):
    node = await sim.start("a", actors={"counter": Counter}, cookie=OLD)
    async with client_of(sim, "a", cookie=[OLD, NEW]) as client:
        broken = client.kernel.peers["a"].connection._stream
        send_nowait = type(broken).send_nowait

        def fail_to_send(stream, data):
            if stream is broken:
                raise StreamBroken("Broken pipe")
            return send_nowait(stream, data)

        monkeypatch.setattr(type(broken), "send_nowait", fail_to_send)
        await rotate(node)
        assert await client.call("counter", "add", 1) == 1


@Promise("rotation-interrupts-nothing")
@once
async def test_clients_take_turns_at_the_handshake_slots(sim):
    sim.network.everywhere(delay=0.01)
    config = Config(handshake_slots=8)
    node = await sim.start("a", cookie=[OLD, NEW], config=config)
    async with AsyncExitStack() as stack:
        for _ in range(12):
            client = await stack.enter_async_context(client_of(sim, "a", cookie=OLD))
            await client.cookies.replace([NEW, OLD])
        await rotate(node)
        await until(lambda: {c.cookie for c in node.kernel.clients} == {NEW.encode()})
        assert len(node.kernel.clients) == 12
        assert not node.kernel.refusals.rejected["timeout"]


OLD_CLIENT = """
import json, sys
from clusterkit import blocking

node, *cookies = sys.argv[1:]
with blocking.create_client("old", nodes=[node], cookie=cookies) as client:
    for line in sys.stdin:
        client.cast("notes", "note", "old", int(line))
        print(json.dumps(client.call("notes", "read", "old", timeout=60)), flush=True)
"""


@Promise("neighbouring-releases-cooperate")
async def test_a_client_of_the_previous_release_comes_back(previous_release, tmp_path):
    options = {"cookie": [COOKIE, NEW], "actors": {"notes": Notes}}
    async with (
        create_cluster("a", port=0, **options) as node,
        trio.open_nursery() as nursery,
    ):
        command = [sys.executable, "-c", OLD_CLIENT, str(node.address), COOKIE, NEW]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        run = partial(trio.run_process, env=environment(previous_release), **pipes)
        script = await nursery.start(partial(run, command, cwd=tmp_path))

        async def note(number):
            await script.stdin.send_all(b"%d\n" % number)
            answer = b""
            while not answer.endswith(b"\n"):
                answer += await script.stdout.receive_some()
            return json.loads(answer)

        assert await note(1) == [1]
        await node.cookies.replace(NEW)
        await until(lambda: [c.cookie for c in node.kernel.clients] == [NEW.encode()])
        assert await note(2) == [1, 2]
        await script.stdin.aclose()
