"""Pools of workers: who gets a call, and what crashes, restarts and overload do to it."""

from __future__ import annotations

import asyncio  # noqa: TID251 - workers of both kinds
import re
from collections import Counter
from functools import partial
from typing import ClassVar

import pytest
import trio

import clusterkit
from clusterkit import ActorRef, Worker, aio, call, cast, feed, later
from clusterkit.entities.pools.sharing import Sharing
from clusterkit.errors import (
    CallTimeout,
    ClusterError,
    ConfigError,
    NodeDown,
    NoSuchActor,
    RemoteFault,
)
from clusterkit.testing import simulated
from clusterkit.web.health import why_not_ready
from tests.promises import Promise
from tests.waiting import eventually

pytestmark = pytest.mark.usefixtures("own_names")
once = simulated(seeds=[0])


@pytest.fixture(params=["trio", "asyncio"])
def router(request):
    """Return a class with two workers for each host. They cannot start on `broken` hosts."""
    on_trio = request.param == "trio"
    sleep = trio.sleep if on_trio else asyncio.sleep

    class Router(Worker if on_trio else aio.Worker, kind="router", per_host=2):
        runs: ClassVar = Counter()
        starts: ClassVar = []
        ends: ClassVar = []
        broken: ClassVar = set()
        slow: ClassVar = set()

        async def init(self):
            self.is_busy = False
            self.starts.append(f"{self.node.name}/{self.key}")
            if self.node.name in self.broken:
                raise ConnectionError("no map")
            if self.node.name in self.slow:
                await sleep(20)

        def terminate(self, reason):
            self.ends.append(f"{self.node.name}/{self.key}")

        @call
        async def route(self, job, seconds=0):
            self.runs[job] += 1
            assert not self.is_busy
            if job == "bad":
                raise ZeroDivisionError
            self.is_busy = True
            await sleep(seconds)
            self.is_busy = False
            return self.node.name

        @call
        def retire(self):
            self.exit()

        @call
        def address(self) -> ActorRef:
            return self.ref

    return Router


async def cluster(sim, cls, hosts="ab"):
    """Start these hosts beside a node without workers; return that node's pool."""
    for record in "runs", "starts", "ends":  # of an earlier seed
        getattr(cls, record, []).clear()
    web = await sim.start("web")
    for name in hosts:
        await sim.start(name, entities=[cls], seeds=[web.address])
    await sim.converged()
    await trio.sleep(1)
    return web.pool(cls)


async def outcomes(pool, cls, jobs, *, every=0):
    """Call `route` with each of these arguments; return the answers, or the errors' classes."""
    found = [None] * len(jobs)

    async def ask(index, job):
        await trio.sleep(index * every)
        try:
            found[index] = await pool.call(cls.route, *job)
        except ClusterError as error:
            found[index] = type(error).__name__

    async with trio.open_nursery() as nursery:
        for index, job in enumerate(jobs):
            nursery.start_soon(ask, index, job)
    return found


@once
async def test_workers_start_without_a_call_and_never_go_idle(sim, router):
    pool = await cluster(sim, router)
    assert sorted(router.starts) == ["a/1", "a/2", "b/1", "b/2"]
    await trio.sleep(400)
    assert router.ends == []
    hosts = await outcomes(pool, router, [(n, 1) for n in range(4)])
    assert sorted(hosts) == [*"aabb"]
    await sim.stop("a")
    assert sorted(router.ends) == ["a/1", "a/2"]


@Promise("pool-finds-free-worker", "pool-call-runs-once")
@once
async def test_a_call_finds_the_only_free_worker(sim, router):
    pool = await cluster(sim, router, "abc")
    own = sim.nodes["a"].pool(router)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(outcomes, pool, router, [(f"slow {n}", 3) for n in range(5)])
        await trio.sleep(0.2)
        for n in range(12):
            await own.within(0.1).call(router.route, n, 0.01)
    await trio.sleep(1)
    assert set(router.runs.values()) == {1}


@Promise("pool-bad-request-fails-alone")
@once
async def test_bad_requests_fail_alone_and_pause_no_worker(sim, router):
    pool = await cluster(sim, router, "a")
    jobs = [("bad",) if n % 2 else (n, 0.01) for n in range(60)]
    assert await outcomes(pool.within(1), router, jobs) == ["a", "RemoteFault"] * 30


@once
async def test_a_worker_returns_after_exit(sim, router):
    pool = await cluster(sim, router, "a")
    for _ in range(10):
        await pool.within(0.1).call(router.retire)
    await trio.sleep(0.1)
    assert (len(router.starts), len(router.ends)) == (12, 10)


@Promise("pool-delays-readiness", "pool-survives-rolling-restart")
@pytest.mark.parametrize("by", ["restart", "offline"])
@once
async def test_a_deploy_that_waits_for_readiness_survives_slow_starts(sim, router, by):
    pool = await cluster(sim, router)
    router.slow.update("ab")

    async def deploy():
        for name in "ab":
            if by == "restart":
                await sim.stop(name)
                await sim.restart(name)
            else:
                sim.nodes[name].set_online(False)
                await trio.sleep(1)
                sim.nodes[name].set_online(True)
            node, began = sim.nodes[name], trio.current_time()
            assert "no worker of the pool router has started" in why_not_ready(node)
            await trio.sleep(1)
            assert await sim.nodes["web"].ping(name) == "pong"
            await eventually(lambda node=node: node.is_ready)
            assert 20 <= trio.current_time() - began < 22
            assert why_not_ready(node) == []

    async with trio.open_nursery() as nursery:
        nursery.start_soon(deploy)
        hosts = await outcomes(pool, router, [(n, 0.3) for n in range(100)], every=0.5)
    assert set(hosts) == {"a", "b"}


@Promise("pool-delays-readiness")
@once
async def test_only_a_failed_first_start_keeps_a_host_unready(sim, router):
    router.broken.add("a")
    pool = await cluster(sim, router, "a")
    host = sim.nodes["a"]
    await trio.sleep(200)
    assert not host.is_ready
    router.broken.clear()
    await eventually(lambda: host.is_ready, 11)

    router.broken.add("a")
    assert await outcomes(pool, router, [("bad",)] * 2) == ["RemoteFault"] * 2
    await trio.sleep(30)
    assert host.statistics().entities[0].failed_workers == 2
    assert host.is_ready


@Promise("pool-delays-readiness")
@once
async def test_a_host_waits_for_each_pool_and_answers_their_init(sim, router):
    class Settings(clusterkit.Entity, kind="settings"):
        @call
        async def read(self):
            await trio.sleep(3)

    class Model(Worker, kind="model", per_host=2):
        async def init(self):
            await self.node.entity(Settings, "main").call(Settings.read)
            if self.key == "2":
                await trio.sleep_forever()

    host = await sim.start("a", entities=[router, Settings, Model])
    await trio.sleep(2)
    assert why_not_ready(host) == ["no worker of the pool model has started"]
    await eventually(lambda: host.is_ready, 5)


@once
async def test_a_host_waits_for_no_pool_that_it_does_not_run(sim, router):
    router.broken.add("a")
    await cluster(sim, router)
    host = sim.nodes["a"]
    host.set_online(False)
    assert why_not_ready(host) == ["the node is offline"]
    host.set_online(True)
    assert not host.is_ready
    await host.gossip.leave()
    assert host.is_ready


@once
async def test_a_last_host_keeps_its_workers_while_it_is_offline(sim, router):
    await cluster(sim, router, "a")
    sim.nodes["a"].set_online(False)
    await trio.sleep(1)
    sim.nodes["a"].set_online(True)
    assert (sim.nodes["a"].is_ready, router.ends) == (True, [])


@once
async def test_a_last_host_answers_its_waiting_calls_before_it_ends(sim, router):
    pool = await cluster(sim, router, "a")

    async def stop():
        await trio.sleep(0.1)
        await sim.stop("a")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(stop)
        hosts = await outcomes(pool, router, [(n, 0.3) for n in range(10)])
    assert hosts == ["a"] * 10
    assert sorted(router.starts) == sorted(router.ends)


@once
async def test_an_actor_calls_the_pool_of_its_own_node_as_it_stops(sim, router):
    answers = []

    class Closer(clusterkit.GenServer):
        async def terminate(self, reason):
            answers.append(await self.node.pool(router).call(router.route, "last"))

    await sim.start("a", entities=[router], actors={"closer": Closer})
    await trio.sleep(1)
    await sim.stop("a")
    assert answers == ["a"]
    assert sorted(router.starts) == sorted(router.ends)


@once
async def test_a_host_that_leaves_and_returns_runs_workers_again(sim, router):
    pool = await cluster(sim, router)
    await sim.nodes["a"].gossip.leave()
    assert sorted(router.ends) == ["a/1", "a/2"]
    await sim.nodes["a"].gossip.join("ring")
    await sim.nodes["a"].gossip.meet(sim.nodes["web"].address)
    await sim.converged()
    await trio.sleep(1)
    hosts = await outcomes(pool, router, [(n, 1) for n in range(4)])
    assert sorted(hosts) == [*"aabb"]


@Promise("pool-call-runs-once")
@once
async def test_a_crash_of_a_host_repeats_no_call(sim, router):
    pool = await cluster(sim, router)

    async def crash():
        await trio.sleep(0.5)
        await sim.crash("a")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(crash)
        ends = await outcomes(pool.within(30), router, [(n, 1) for n in range(4)])
    assert sorted(ends) == ["NodeDown", "NodeDown", "b", "b"]
    assert await outcomes(pool, router, [(n,) for n in range(4, 10)]) == ["b"] * 6
    assert router.runs == Counter(range(10))


@once
async def test_a_client_avoids_a_host_that_has_just_died(sim, router):
    await cluster(sim, router)
    options = {"cookie": "simulated", "platform": sim.platform("script")}
    nodes = [sim.nodes["b"].address]
    async with clusterkit.create_client("script", nodes=nodes, **options) as client:
        pool = client.pool(router)
        hosts = await outcomes(pool, router, [(n, 1) for n in range(4)])
        assert sorted(hosts) == [*"aabb"]
        await sim.crash("a")
        await trio.sleep(0.05)
        for n in range(6):
            assert await pool.within(0.1).call(router.route, n) == "b"


@Promise("pool-gives-backpressure")
@once
async def test_an_overloaded_pool_keeps_answering(sim, router):
    pool = await cluster(sim, router, "a")
    jobs = [(n, 0.1) for n in range(300)]  # three times the capacity, for five seconds
    ends = Counter(await outcomes(pool.within(1), router, jobs, every=1 / 60))
    assert ends.keys() == {"a", "CallTimeout"}
    assert ends["a"] >= 100


@Promise("pool-gives-backpressure")
@pytest.mark.parametrize("sender", ["a", "web"])
@once
async def test_a_full_queue_refuses_calls_without_running_them(sim, router, sender):
    router.mailbox = 4
    await cluster(sim, router, "a")
    pool = sim.nodes[sender].pool(router)
    ends = await outcomes(pool, router, [(n, 0.5) for n in range(20)], every=0.01)
    assert ends[:6] == ["a"] * 6
    assert ends[10:] == ["MailboxFull"] * 10
    assert len(router.runs) == ends.count("a")
    assert await outcomes(pool, router, [(n, 0.5) for n in range(4)]) == ["a"] * 4


@Promise("pool-names-init-error")
@pytest.mark.parametrize("hosts", ["a", "abc"])
@once
async def test_the_caller_learns_why_no_worker_starts(sim, router, hosts):
    router.broken.update(hosts)
    pool = await cluster(sim, router, hosts)
    for _ in range(3):
        with pytest.raises(RemoteFault, match=r"ConnectionError.*no map"):
            await pool.within(0.5).call(router.route, "early")
    await trio.sleep(60)
    assert 8 <= router.starts.count("a/1") <= 20
    router.broken.remove("a")
    await trio.sleep(10)
    assert await outcomes(pool, router, [(n,) for n in range(6)]) == ["a"] * 6


@Promise("pool-names-init-error")
@pytest.mark.parametrize("trouble", ["broken", "slow"])
@once
async def test_a_host_without_a_running_worker_passes_its_calls_to_a_busy_one(
    sim, router, trouble
):
    getattr(router, trouble).add("a")
    pool = await cluster(sim, router)
    async with trio.open_nursery() as nursery:
        jobs = [(f"load {n}", 0.1) for n in range(100)]  # b is never free
        nursery.start_soon(
            partial(outcomes, every=0.045), sim.nodes["b"].pool(router), router, jobs
        )
        await trio.sleep(1)
        assert (
            await outcomes(pool.within(2), router, [(n,) for n in range(6)])
            == ["b"] * 6
        )


@Promise("pool-names-init-error")
@once
async def test_a_call_that_comes_as_a_round_of_sharing_ends_is_passed_on(
    sim, router, monkeypatch
):
    router.broken.add("a")
    await cluster(sim, router)
    pool, answers = sim.nodes["a"].pool(router), []
    share_with = Sharing._share_with

    async def ask():
        answers.append(await pool.call(router.route, "job"))

    async def then_call(sharing, node):
        await share_with(sharing, node)
        monkeypatch.setattr(Sharing, "_share_with", share_with)
        with trio.CancelScope(shield=True):  # the round has been cancelled
            while not sharing._pool.mailbox.queue:
                nursery.start_soon(ask)
                await trio.lowlevel.checkpoint()

    monkeypatch.setattr(Sharing, "_share_with", then_call)
    async with trio.open_nursery() as nursery:
        while Sharing._share_with is then_call:
            await ask()
            await trio.sleep(0.1)
    assert set(answers) == {"b"}


@once
async def test_a_worker_that_exits_in_init_fails_the_calls(sim):
    class Quitter(Worker, kind="quitter", per_host=1):
        def init(self):
            self.exit()

        @call
        def work(self): ...

    pool = await sim.pool(Quitter)
    with pytest.raises(ClusterError, match=r"exit\(\) in init"):
        await pool.call(Quitter.work)
    assert not any(node.is_ready for node in sim.nodes.values())


@once
async def test_a_worker_ticks_between_its_calls(sim):
    class Ticking(Worker, kind="ticking", per_host=1):
        def init(self):
            self.ticks = 0
            self.run_every(1, self.tick)

        async def tick(self):
            self.ticks += 1
            await trio.sleep(0.1)

        @call
        async def route(self, job):
            await trio.sleep(0.1)
            return self.ticks

    pool = await sim.pool(Ticking)
    ticks = await outcomes(pool.within(10), Ticking, [(n,) for n in range(40)])
    assert set(ticks) >= {0, 1, 2, 3}


@once
async def test_the_timers_of_a_worker_end_with_its_instance(sim, caplog):
    heard = []

    class Waiting(Worker, kind="waiting", per_host=1):
        @call
        def route(self, job):
            self.send_after(1, job)
            return 1 // job

        def handle_info(self, job):
            heard.append(job)

    pool = await sim.pool(Waiting)
    assert await outcomes(pool, Waiting, [(1,), (0,), (2,)], every=0.1) == [
        1,
        "RemoteFault",
        0,
    ]
    await trio.sleep(2)
    await pool.call(Waiting.route, 3)
    await sim.stop("waiting")
    assert heard == [2]
    assert "timer_dropped" not in caplog.text


@once
async def test_a_stopping_worker_gives_its_promised_answer(sim):
    class Deferring(Worker, kind="deferring", per_host=1):
        @call
        def route(self, job):
            self.send_after(0.5, self.caller)
            return later()

        def handle_info(self, caller):
            caller.reply("late")

    pool = await cluster(sim, Deferring, "a")

    async def stop():
        await trio.sleep(0.1)
        await sim.stop("a")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(stop)
        assert await outcomes(pool, Deferring, [(0,)]) == ["late"]


@pytest.mark.parametrize("hosts", ["a", "b"])
@once
async def test_a_cycle_of_calls_through_a_worker_is_named(sim, hosts):
    class Ride(clusterkit.Entity, kind="ride"):
        @call
        async def plan(self):
            try:
                await self.node.pool(Planner).within(2).call(Planner.plan)
            except CallTimeout as error:
                return str(error)

        @call
        def stops(self):
            return []

    class Planner(Worker, kind="planner", per_host=2):
        @call
        async def plan(self):
            return await self.node.entity(Ride, 1).call(Ride.stops)

    kinds = {"a": [Ride], "b": []}
    kinds[hosts].append(Planner)
    a = await sim.start("a", entities=kinds["a"])
    await sim.start("b", entities=kinds["b"], seeds=[a.address])
    await sim.converged()
    cycle = (
        r"cycle of calls: ride/1 calls planner/ plan, planner/\d calls ride/1 stops;"
    )
    assert re.search(cycle, await a.entity(Ride, 1).call(Ride.plan))


@once
async def test_the_reference_of_a_worker_is_its_pool(sim, router):
    pool = await cluster(sim, router, "a")
    assert await pool.call(router.address) == pool
    assert await sim.nodes["web"].proxy(router, pool).route("by proxy") == "a"


@once
async def test_a_pool_without_a_host_names_the_remedy(sim, router):
    node = await sim.start("web")
    with pytest.raises(NodeDown, match="has its class in entities="):
        await node.pool(router).call(router.route, 1)


@once
async def test_a_wrong_address_names_the_right_one(sim, router):
    node = await sim.start("a", entities=[router])
    for wrong in (
        lambda: node.entity(router, 1),
        lambda: node.ref(router, "router", key=1),
        lambda: node.ref(router, "router"),
    ):
        with pytest.raises(ConfigError, match=r"write pool\(Router\)"):
            wrong()
    with pytest.raises(NoSuchActor, match=r"pool\(Cls\) in a program"):
        await node.call("router", "route", 1)
    with pytest.raises(ConfigError, match=r"write pool\(Router\)"):
        await sim.entity(router)
    with pytest.raises(ConfigError, match=r"write entity\(cls, key\)"):
        await sim.pool(clusterkit.Entity)
    with pytest.raises(ConfigError, match="it is empty"):  # the key of an entity
        await node.call("cart/", "add")
    with pytest.raises(ConfigError, match=r"entities=.* node\.pool\(Router\)"):
        await node.start("router", router)


@once
async def test_a_worker_that_subscribes_learns_what_to_do_instead(sim):
    class Listener(Worker, kind="listener", per_host=1):
        def init(self):
            self.node.channels.subscribe("maps", self.reload)

        @call
        def reload(self, name): ...

    with pytest.raises(RemoteFault, match="let a GenServer on each host subscribe"):
        await (await sim.pool(Listener)).call(Listener.reload, "Bern")


def handler(self): ...


@pytest.mark.parametrize(
    ("members", "remedy"),
    [
        (lambda: {"handler": cast(handler)}, "mark it @call"),
        (lambda: {"handler": call(concurrent=True)(trio.sleep)}, "raise per_host"),
        (lambda: {"dump": handler}, "a saved state; use an entity"),
        (lambda: {"handler": feed(handler)}, "a feed; use an entity"),
        (lambda: {"handle_reminder": handler}, "reminders; use an entity"),
        (lambda: {"idle": 5}, "an idle time; use an entity"),
    ],
    ids=["cast", "concurrent", "dump", "feed", "reminder", "idle"],
)
def test_the_class_statement_refuses_what_needs_a_key(members, remedy):
    with pytest.raises(ConfigError, match=remedy):
        type("Wrong", (Worker,), members())


def test_a_worker_has_no_keys_that_always_run():
    with pytest.raises(ConfigError, match="keys in always=; use an entity"):
        type("Wrong", (Worker,), {}, always=["main"])


@pytest.mark.parametrize("count", [0, 1.5, True, "4"])
def test_per_host_is_a_whole_number(count):
    with pytest.raises(ConfigError, match="per_host of Wrong must be a whole number"):
        type("Wrong", (Worker,), {}, per_host=count)


@once
async def test_the_names_of_pools_keep_a_program_s_own_meaning(sim):
    class Sized:
        def __init_subclass__(cls, per_host=None, index=None, **others):
            super().__init_subclass__(**others)
            cls.given = per_host, index

    class Lamp(clusterkit.Entity, Sized, kind="lamp", per_host="many", index=3):
        @call
        def pool(self):
            return [self.key, *self.given]

    node = await sim.start("a", entities=[Lamp])
    await sim.start("b", entities=[Lamp], seeds=[node.address])
    await sim.converged()
    for key in "*", "a/", "/":
        assert await node.entity(Lamp, key).call(Lamp.pool) == [key, "many", 3]


@pytest.mark.parametrize("keyword", ["index", "must_exist", "set_aside"])
@pytest.mark.parametrize("base", [clusterkit.Entity, aio.Worker])
def test_a_keyword_of_durable_entities_names_their_class(base, keyword):
    with pytest.raises(ConfigError, match=f"{keyword} of Cart needs a DurableEntity"):
        type("Cart", (base,), {}, kind="cart", **{keyword: ["user"]})


def test_per_host_in_the_body_names_the_keyword():
    with pytest.raises(ConfigError, match=r"class keyword: class Wrong\(…, per_host="):
        type("Wrong", (Worker,), {"per_host": 7})
    assert type("Lamp", (clusterkit.Entity,), {"per_host": 7}).per_host == 7


@pytest.mark.parametrize(
    ("base", "keyword", "needed"),
    [
        (clusterkit.GenServer, "always", "an Entity"),
        (aio.GenServer, "per_host", "a Worker"),
        (aio.Entity, "per_host", "a Worker"),
    ],
)
def test_a_keyword_on_the_wrong_base_names_the_right_one(base, keyword, needed):
    with pytest.raises(ConfigError, match=f"{keyword} of Wrong needs {needed}"):
        type("Wrong", (base,), {}, **{keyword: 2})
