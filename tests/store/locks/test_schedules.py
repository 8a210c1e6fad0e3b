"""Random crashes, pauses, outages and lost answers, against locks and jobs."""

from contextlib import suppress
from itertools import pairwise
from math import inf

import pytest
import trio

from clusterkit.errors import LockLost, LockTimeout, StoreDown
from clusterkit.testing import simulate
from tests.promises import STRICT, Promise, overtime

HOSTS = "abc"

ALONE = Promise("lock-is-exclusive")
SIZE = Promise("lock-is-exclusive")
SERVED = Promise("lock-waiters-in-order")
TOKEN = Promise("fencing-token-grows")
ONE_NODE = Promise("job-runs-on-one-node")
ATTEMPTS = Promise("job-runs-on-one-node")
MISSED = Promise("job-counts-missed")


async def with_faults(sim, seed, begin):
    """Call `begin` with each node that starts; return when all faults are healed."""
    url = ("app.db", "postgresql://db/app")[seed % 2]
    rng, store = sim.generator("faults"), sim.store(url)
    for host in HOSTS:
        sim.set_clock(host, rng.uniform(-3600, 3600))
        begin(await sim.start(host, store=url))
    faults = ["crash", "stop", "pause", "refuse", "hang"] * 2
    rng.shuffle(faults)
    for fault in faults:
        store.lose_answers(rng.choice([0, 0.3]))
        store.fail_requests(rng.choice([0, 0.2]))
        store.latency(0.002, spread=rng.choice([0.002, 0.05, 0.4]))
        await trio.sleep(rng.uniform(0, 3))
        host, seconds = rng.choice(HOSTS), rng.uniform(0, 7)
        if fault in {"crash", "stop"}:
            await getattr(sim, fault)(host)
            store.heal()
            begin(await sim.restart(host))
        elif fault == "pause":
            sim.pause(host)
            await trio.sleep(seconds)
            sim.resume(host)
        else:
            store.down(rng.choice([host, host, None]), silent=fault == "hang")
            await trio.sleep(seconds)
            store.up()
    store.heal()
    store.latency(0.002)


@pytest.mark.parametrize("kind", ["lock", "semaphore"])
def test_leases_never_exceed_the_size(sim_seed, kind):
    size = 100 if kind == "lock" else 2

    async def main(sim):
        rng, grants, served = sim.generator("work"), [], set()

        def enter(grant, weight):
            with ALONE if kind == "lock" else SIZE:
                assert weight + sum(w for g, w in grants if g.remaining) <= size
            with TOKEN:
                assert all(g.token < grant.token for g, w in grants if w == size)
            if STRICT:  # tokens are places in the queue, so this is fairness, too
                assert all(
                    g.token < grant.token for g, w in grants if size in (w, weight)
                )
            grants.append((grant, weight))

        async def work(node, timeout):
            while not node.store.database().is_closed:
                options = {"ttl": rng.choice([1, 3]), "timeout": timeout}
                weight = rng.choice([1, size]) if kind == "lock" else 1
                options |= {"shared": weight == 1} if kind == "lock" else {"size": size}
                with suppress(LockLost, LockTimeout, StoreDown):
                    async with getattr(node, kind)("x", **options) as grant:
                        enter(grant, weight)
                        served.add((node.name, timeout))
                        await trio.sleep(rng.choice([0, 0.1, 0.5, 2]))
                await trio.sleep(rng.uniform(0, 1))

        def begin(node):
            for timeout in (inf, rng.choice([0, 0.003, 2])):
                node.store.database().spawn(work, node, timeout)

        await with_faults(sim, sim_seed, begin)
        served.clear()
        await trio.sleep(16)
        patient = {(host, inf) for host in HOSTS}
        await overtime(lambda: served >= patient)
        with SERVED:
            assert served >= patient

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("attempts", [1, 3])
def test_each_due_time_is_run_or_told_as_missed(sim_seed, attempts):
    async def main(sim):
        rng, runs, overlaps, done = sim.generator("work"), [], [], set()

        async def task(run):
            overlaps.extend(other for other in runs if other.remaining)
            runs.append(run)
            await trio.sleep(rng.uniform(0, 2))
            done.add(run.due.timestamp())

        def begin(node):
            node.once("job", task, every=4, ttl=1.5, attempts=attempts)

        await with_faults(sim, sim_seed, begin)
        healed = sim.wall()
        await trio.sleep(20)
        await overtime(lambda: max(done, default=0) > healed)
        with ONE_NODE:
            assert overlaps == []
            assert max(done, default=0) > healed
        first = runs[0].due.timestamp() - 4 * (runs[0].missed + 1)
        for before, run in pairwise(runs):
            with TOKEN:
                assert before.token < run.token
            with ONE_NODE, ATTEMPTS:
                assert (before.due, before.attempt) < (run.due, run.attempt)
                assert run.attempt <= attempts
            with MISSED:
                assert run.due.timestamp() - 4 * (run.missed + 1) in {first, *done}
        if STRICT:
            assert [(run.attempt, run.missed) for run in runs[-2:]] == [(1, 0)] * 2
            assert 0 <= sim.wall() - runs[-1].due.timestamp() < 4.5

    simulate(main, seed=sim_seed)
