"""A removed host that keeps running leaves shared work alone, and serves what is its own."""

from collections import defaultdict

import pytest
import trio

from clusterkit import Config, DurableEntity, Entity, TaskRun, call, task
from clusterkit.errors import ClusterError
from clusterkit.testing import simulate
from clusterkit.web.health import why_not_ready
from tests.core.clients.counters import client_of
from tests.promises import Promise
from tests.waiting import eventually

SECONDS = 60
runs = defaultdict(list)


class Report(DurableEntity[str], kind="report"):
    @call
    async def begin(self) -> None:
        await self.write.start()

    @task(durable=True, attempts=1)
    async def write(self, run: TaskRun) -> None:
        runs[self.key].append(self.node.name)
        await trio.sleep(SECONDS)

    @write.ended
    def written(self, run: TaskRun) -> None:
        self.state = type(run.error).__name__ if run.error else "done"

    @call
    def outcome(self) -> str | None:
        return self.state

    @call
    def where(self) -> str:
        return self.node.name


class Note(Entity, kind="note"):
    @call
    def where(self) -> str:
        return self.node.name


def host_of(*kinds, store="db"):
    return {"entities": kinds, "store": store}


async def ring(sim, **options):
    sim.network.everywhere(delay=0.001)
    nodes = [await sim.start(name, rfactor=16, **own) for name, own in options.items()]
    await nodes[0].gossip.minsert([node.address for node in nodes[1:]])
    await trio.sleep(4)
    return nodes


async def remove(by, node, **options):
    await by.gossip.remove(node.name, **options)
    await eventually(lambda: node.ring.number_nodes() == 1)


async def begin_reports(node):
    runs.clear()
    for key in range(12):
        await node.entity(Report, key).call(Report.begin)
    await eventually(lambda: len(runs) == 12)


async def where(node, kind):
    return await node.entity(kind, "key").call(kind.where)


@Promise("only-crashes-use-attempts")
@pytest.mark.parametrize("then", ["stays", "meets", "is met"])
@pytest.mark.parametrize("force", [False, True])
def test_a_removed_host_leaves_the_tasks_of_the_others_alone(sim_seed, force, then):
    async def main(sim):
        a, _, c = await ring(sim, **dict.fromkeys("abc", host_of(Report)))
        await begin_reports(a)
        of_others = [key for key, hosts in runs.items() if hosts != ["c"]]
        assert 0 < len(of_others) < 12
        await remove(a, c, force=force)
        await trio.sleep(10)
        if then != "stays":
            asking, asked = (c, a) if then == "meets" else (a, c)
            await asking.gossip.meet(asked.address)
        await trio.sleep(2 * SECONDS)
        assert {len(runs[key]) for key in of_others} == {1}
        for key in of_others if force else runs:
            assert await a.entity(Report, key).call(Report.outcome) == "done"

    simulate(main, seed=sim_seed)


@Promise("only-crashes-use-attempts")
def test_a_host_hands_over_if_it_is_removed_just_after_a_partition(sim_seed):
    async def main(sim):
        a, _, c = await ring(sim, **dict.fromkeys("abc", host_of(Report)))
        sim.partition({"a", "b"}, {"c"})
        await eventually(lambda: a.members.state("c") == "dead")
        sim.heal()
        await eventually(lambda: a.members.state("c") == "alive")
        await trio.sleep(2)
        await begin_reports(a)
        assert ["c"] in runs.values()
        await remove(a, c)
        await trio.sleep(2 * SECONDS)
        for key in runs:
            assert await a.entity(Report, key).call(Report.outcome) == "done"

    simulate(main, seed=sim_seed)


@Promise("only-crashes-use-attempts")
def test_a_host_that_was_removed_as_dead_takes_no_task_while_it_rejoins(sim_seed):
    async def main(sim):
        options = host_of(Report) | {"config": Config(remove_after=5)}
        a, _, c = await ring(sim, **dict.fromkeys("abc", options))
        sim.network.everywhere(delay=0.02)  # so the store answers before the members do
        await begin_reports(a)
        of_others = [key for key, hosts in runs.items() if hosts != ["c"]]
        sim.pause("c")
        await eventually(lambda: a.ring.get("c") is None)
        await trio.sleep(25)
        sim.resume("c")
        await trio.sleep(2 * SECONDS)
        assert c.ring == a.ring
        for key in of_others:
            assert await a.entity(Report, key).call(Report.outcome) == "done"

    simulate(main, seed=sim_seed)


def test_a_client_of_a_removed_host_turns_to_the_only_other_host():
    async def main(sim):
        hosts = await ring(sim, a=host_of(Report), b=host_of(Report))
        async with client_of(sim, "ab") as web:
            await where(web, Report)
            kept, removed = sorted(hosts, key=lambda h: h.name == web.connected_to)
            await remove(kept, removed)
            assert await where(web, Report) == kept.name

    simulate(main)


@pytest.mark.parametrize("kind", [Report, Note])
def test_a_removed_host_is_not_ready_and_says_why_until_it_meets_again(kind):
    async def main(sim):
        a, b = await ring(sim, a=host_of(kind), b=host_of(kind))
        await remove(a, b)
        assert (a.is_ready, b.is_ready) == (True, False)
        [reason] = why_not_ready(b)
        assert "removed from its ring" in reason
        with pytest.raises(ClusterError, match="removed from its ring"):
            await where(b, kind)
        assert await where(a, kind) == "a"
        await a.gossip.meet(b.address)
        await eventually(lambda: b.is_ready)
        await sim.stop("a")
        assert await where(b, kind) == "b"

    simulate(main)


def test_a_removed_host_leaves_the_keys_to_a_member_that_is_restarting():
    async def main(sim):
        web, _, b = await ring(sim, web={}, a=host_of(Report), b=host_of(Report))
        await sim.crash("a")
        await eventually(lambda: b.members.state("a") == "dead")
        await remove(web, b)
        assert not b.is_ready

    simulate(main)


@pytest.mark.parametrize(
    ("other", "own"),
    [
        pytest.param({}, host_of(Report), id="only host"),
        pytest.param(host_of(Report, store="other"), host_of(Report), id="own store"),
        pytest.param(host_of(Note, store="other"), host_of(Note), id="own plain store"),
        pytest.param(host_of(Note), host_of(Report), id="own kind"),
        pytest.param({"entities": [Note]}, {"entities": [Note]}, id="no store"),
    ],
)
def test_a_removed_host_that_shares_no_work_goes_on_serving(other, own):
    async def main(sim):
        a, b = await ring(sim, a=other, b=own)
        await remove(a, b)
        assert await where(b, own["entities"][0]) == "b"
        assert b.is_ready

    simulate(main)


def test_a_removed_host_serves_if_the_other_host_had_left():
    async def main(sim):
        web, a, b = await ring(sim, web={}, a=host_of(Report), b=host_of(Report))
        await a.gossip.leave()
        await sim.converged()
        await remove(web, b)
        assert await where(b, Report) == "b"

    simulate(main)


def test_of_two_hosts_that_remove_each_other_one_serves(sim_seed):
    async def main(sim):
        a, b = await ring(sim, a=host_of(Report), b=host_of(Report))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(a.gossip.remove, "b")
            nursery.start_soon(b.gossip.remove, "a")
        await trio.sleep(5)
        serving = a if a.is_ready else b
        assert await where(serving, Report) == serving.name

    simulate(main, seed=sim_seed)
