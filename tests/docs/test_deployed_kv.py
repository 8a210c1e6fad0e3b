"""The key/value store of `kv.py` does what its docstring says."""

import signal
import subprocess
import sys
from collections import Counter
from contextlib import asynccontextmanager, suppress
from itertools import count

import pytest
import trio

from clusterkit import create_client
from clusterkit.errors import ClusterError, RingError
from clusterkit.testing import simulated
from tests.durable.hosts import COOKIE, environment
from tests.waiting import eventually

from .deployment import EXAMPLES, HOSTS, ROLL, Deployment, importing_examples

KEYS = [f"user:{n}" for n in range(20)]
REPAIR = 10
"""Virtual seconds in which the others notice a dead machine, and copy its keys."""

one_seed = simulated(seeds=[0])


@pytest.fixture
def kv(own_names):
    with importing_examples() as load:
        yield load("kv")


class Users:
    """They write rising numbers through any node, and read them back."""

    def __init__(self, sim, kv):
        self.sim, self.kv = sim, kv
        self.confirmed = dict.fromkeys(KEYS, 0)
        self.wrong_reads = []
        self.avoided = set()

    async def start(self):
        site = Deployment(self.sim, ROLL)
        await site.start(actors={"kv": self.kv.Store})
        for key in KEYS:
            await self.kv.put(site.node, key, "0")
        return site

    @asynccontextmanager
    async def working(self):
        async with trio.open_nursery() as nursery:
            for keys in (KEYS[:4], KEYS[4:8]):  # the other keys are never written again
                nursery.start_soon(self.work, keys)
            yield
            nursery.cancel_scope.cancel()

    async def work(self, keys):
        rng = self.sim.rng
        for number in count(1):
            await trio.sleep(rng.uniform(0, 0.1))
            nodes = [n for n in self.sim.nodes.values() if n.name not in self.avoided]
            node, key = rng.choice(nodes), rng.choice(keys)
            with suppress(ClusterError):  # the node or an owner has just gone
                await self.kv.put(node, key, str(number))
                self.confirmed[key] = number
                await self.read(node, rng.choice(KEYS))

    async def read(self, node, key):
        least = self.confirmed[key]  # a write that has failed may count, too
        value = await self.kv.get(node, key)
        if value is None or int(value) < least:
            self.wrong_reads.append((node.name, key, value, least))

    async def check(self, hosts):
        """Check that no write is lost, and that each key has two copies again."""
        await trio.sleep(REPAIR)
        assert any(self.confirmed.values())
        node = self.sim.nodes[hosts[0]]
        for key in KEYS:
            await self.read(node, key)
        assert self.wrong_reads == []
        sizes = await node.multi_call(hosts, "kv", self.kv.Store.size)
        owned = Counter(owner for key in KEYS for owner in self.kv.owners_of(node, key))
        assert {answer.node: answer.value for answer in sizes} == owned


@one_seed
async def test_no_write_is_lost_in_rolling_restarts(sim, kv):
    users = Users(sim, kv)
    site = await users.start()
    async with users.working():
        for first in HOSTS:
            await trio.sleep(sim.rng.uniform(0, 2))
            await site.disturb(first)
    await users.check(HOSTS)


@pytest.mark.parametrize("silent", [False, True], ids=["process", "machine"])
@one_seed
async def test_no_write_is_lost_if_two_nodes_are_killed_in_turn(sim, kv, silent):
    users = Users(sim, kv)
    await users.start()
    *killed, last = sim.rng.sample(HOSTS, 3)
    async with users.working():
        for host in killed:
            await trio.sleep(sim.rng.uniform(0, 2))
            await sim.crash(host, silent=silent)
            await trio.sleep(REPAIR)
    await users.check([last])


@one_seed
async def test_no_write_is_lost_if_each_node_is_killed_and_returns_at_once(sim, kv):
    users = Users(sim, kv)
    await users.start()
    async with users.working():
        for host in HOSTS:
            await trio.sleep(sim.rng.uniform(2, 3))
            await sim.restart(host)
    await users.check(HOSTS)


@pytest.mark.parametrize("command", ["leave", "remove"])
@one_seed
async def test_no_write_is_lost_if_two_nodes_leave_in_turn(sim, kv, command):
    users = Users(sim, kv)
    await users.start()
    *gone, last = sim.rng.sample(HOSTS, 3)
    async with users.working():
        for host in gone:
            if command == "remove":  # it will be alone in a ring, and own all keys
                users.avoided.add(host)
            await trio.sleep(sim.rng.uniform(2, 3))
            if command == "leave":
                await sim.nodes[host].gossip.leave()
            else:
                await sim.nodes[last].gossip.remove(host)
            await sim.stop(host)
    await users.check([last])


@one_seed
async def test_after_a_partition_the_later_write_wins(sim, kv):
    site = await Users(sim, kv).start()
    foo, bar = sim.nodes["foo"], sim.nodes["bar"]
    missing = {key for key in KEYS if "foo" not in kv.owners_of(site.node, key)}
    sim.partition({"foo"}, {"bar", "baz"})
    await trio.sleep(REPAIR)
    assert {key for key in KEYS if await kv.get(foo, key) is None} == missing
    for n, key in enumerate(KEYS):
        earlier, later = (foo, bar) if n % 2 else (bar, foo)
        await kv.put(earlier, key, "old")
        await kv.put(later, key, "new")
        assert await kv.get(earlier, key) == "old"
    sim.heal()
    await trio.sleep(3 * REPAIR)
    assert {await kv.get(node, key) for key in KEYS for node in (foo, bar)} == {"new"}


class Processes:
    """Nodes of `cluster-cli run`. After a restart, only its state file tells a node its peers."""

    def __init__(self, folder):
        self.folder, self.addresses, self.processes = folder, {}, {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes.values():
            process.kill()
            process.communicate()

    async def start(self, name, *options):
        words = ["run", name, "--host", "127.0.0.1", "--port", "0", *options]
        words += ["--state", self.folder / f"{name}.state", "--actor", "kv=kv:Store"]
        process = self.processes[name] = subprocess.Popen(  # noqa: ASYNC220
            [sys.executable, "-m", "clusterkit", *words],
            cwd=EXAMPLES,
            env=environment(),
            stdout=subprocess.PIPE,
        )
        await trio.lowlevel.wait_readable(process.stdout)
        self.addresses[name] = process.stdout.readline().decode().split()[1]

    async def end(self, name, number):
        process = self.processes[name]
        process.send_signal(number)
        await trio.to_thread.run_sync(process.communicate, None, 60)
        assert process.returncode == (-number if number == signal.SIGKILL else 0)
        del self.processes[name], self.addresses[name]

    async def until_seen(self, name):
        for other in self.addresses.keys() - {name}:
            async with self.client(other):
                pass

    @asynccontextmanager
    async def client(self, name="baz"):
        """Give a client of one node, once it takes exactly the running nodes for owners."""

        def owners():
            with suppress(RingError):  # it knows no node yet
                return {owner.id for owner in client.owners("", len(HOSTS))}

        nodes = [self.addresses[name]]
        async with create_client("test", nodes=nodes, cookie=COOKIE) as client:
            await eventually(lambda: owners() == {*self.addresses})
            yield client


async def test_real_nodes_keep_all_keys_through_sigterm_and_sigkill(kv, tmp_path):
    async def check():
        """Wait until the nodes hold the keys that they own, and read all keys."""
        async with nodes.client() as client:
            owned = Counter(o for key in kv.DATA for o in kv.owners_of(client, key))
            with trio.fail_after(60):
                for name, size in owned.items():
                    store = client.ref(kv.Store, "kv", at=name)
                    while await store.call(kv.Store.size) != size:
                        await trio.sleep(0.1)
            assert {key: await kv.get(client, key) for key in kv.DATA} == kv.DATA

    with Processes(tmp_path) as nodes:
        await nodes.start("foo")
        for name in ("bar", "baz"):
            await nodes.start(name, "--meet", nodes.addresses["foo"])
        async with nodes.client() as client:
            for key, value in kv.DATA.items():
                await kv.put(client, key, value)
        for name in HOSTS:
            await nodes.end(name, signal.SIGTERM)
            await nodes.start(name)
            await nodes.until_seen(name)
        await check()
        await nodes.end("foo", signal.SIGKILL)
        await check()
