"""What the tries and undos of sagas see of a limit."""

from functools import partial

import pytest
import trio

from clusterkit import Limit
from tests.durable.limits.jobs import ONE, Jobs
from tests.durable.tasks.sagas import once
from tests.durable.undo.trips import Trip
from tests.promises import Promise
from tests.sim.rings import form
from tests.waiting import eventually

KEYS = "stuvwxyz"


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize(
    "cap",
    [{"concurrency": 2}, {"rate": (2, 1)}, {"per_key": 1}, {"per_host": 1}],
    ids=lambda cap: next(iter(cap)),
)
@once
async def test_two_hosts_share_each_cap_for_tries_and_stored_undos(sim, cap):
    async def effect(name):
        running.add(name)
        counts[name[0] == "-"].append(len(running))
        await trip.sleep(0.99)
        running.remove(name)

    async def script(job, run):
        await trip.together(*(partial(job.start_child, run, key) for key in KEYS))

    async def child(job, run):
        await job.book(run, job.key, limit=Limit("bank", **cap)[ord(job.key) % 2])
        await run.sleep("wait", 3600)

    trip, running, counts = Trip(sim), set(), ([], [])
    trip.effect, trip.script, trip.child = effect, script, child
    trip.node, _ = await form(sim, "ab", entities=[trip.cls], store="db")
    await trio.sleep(1.5)
    await trip.node.entity(trip.cls, "p").post(trip.cls.work)
    await eventually(lambda: len(counts[0]) == len(KEYS))
    await trio.sleep(15)
    for host in "ba":  # the new hosts know the limit only from the rows
        await sim.stop(host)
    trip.node, _ = await form(sim, "cd", entities=[trip.cls], store="db")
    await trio.sleep(1.5)
    await trip.call("cancel")
    await trip.end()
    assert [(len(each), max(each)) for each in counts] == [(len(KEYS), 2)] * 2


@Promise("limit-is-fair")
@pytest.mark.parametrize("parked", [False, True])
@once
async def test_the_steps_of_two_tenants_alternate(sim, parked):
    async def script(entity, run):
        tenant = {"k": "first"}.get(entity.key, "ann" if entity.key < "k" else "bob")
        await run.step("s", jobs.act, entity.key, limit=ONE[tenant])

    jobs = Jobs()
    jobs.script = script
    await jobs.line_up(sim, "cabdzy", parked=parked)
    assert await jobs.drain() == "kczaybd"
