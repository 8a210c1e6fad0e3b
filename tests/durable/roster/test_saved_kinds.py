"""Hosts that share a kind without durable tasks meet through the store, and never wait."""

from collections import Counter
from functools import partial

import pytest
import trio

from clusterkit import Config, DurableEntity, Entity, Worker, call
from clusterkit.durable.enum_upgrade import is_upgrade
from clusterkit.durable.roster.roster import running_here
from clusterkit.testing import simulated
from tests.durable.roster import starts
from tests.durable.roster.apps import STORE, WRONG_COOKIE, Exports, Idler, once
from tests.durable.roster.jobs import Model
from tests.durable.roster.new_hosts import PLANS, Poll, together
from tests.promises import Promise
from tests.sim.rings import members
from tests.waiting import eventually


class DumpedPoll(Entity, kind="poll"):
    votes = 0

    def dump(self) -> int:
        return self.votes

    def load(self, votes: int) -> None:
        self.votes = votes

    @call
    def vote(self, votes: int = 1) -> int:
        self.votes += votes
        return self.votes


class Survey(Poll, kind="survey"):
    pass


class Cart(DurableEntity[int], kind="cart"):
    pass


class Bell(Entity, kind="bell"):
    @call
    def ring(self) -> str:
        return self.node.name


class Bells(Worker, kind="bells", per_host=1):
    @call
    def ring(self) -> str:
        return self.node.name


HOSTING = {"entities": [Poll], "store": STORE}


async def vote(node, key="lunch", votes=1):
    return await node.call(f"poll/{key}", "vote", votes)


async def seconds_to_vote(sim, name, **options):
    node = await sim.start(name, **HOSTING | options)
    began = sim.now
    await vote(node)
    return sim.now - began


async def keep_voting(node, answered, rounds=10):
    for _ in range(rounds):
        for key in "abcdef":
            await vote(node, key)
            answered[key] += 1
        await trio.sleep(0.3)


def host_rows(sim):
    return sim.store(STORE).execute("select * from ck_state where kind = '_host'")


@Promise("saving-hosts-meet")
@pytest.mark.parametrize("delay", [0, 1.3])
@pytest.mark.parametrize(
    ("first", "second"),
    [([Poll], [Poll]), ([DumpedPoll], [DumpedPoll]), ([Poll, Idler], [Poll, Cart])],
    ids=["stateful", "dumped", "mixed"],
)
@simulated(seeds=range(2))
async def test_two_workers_lose_no_answered_change(sim, first, second, delay):
    sim.network.everywhere(delay=0.002)
    sim.store(STORE).latency(0.002)
    answered = Counter()

    async def work(name):
        await trio.sleep(delay * (name == "b"))
        entities = first if name == "a" else second
        await keep_voting(
            await sim.start(name, entities=entities, store=STORE), answered
        )

    await together("ab", work)
    for node in sim.nodes.values():
        assert {key: await vote(node, key, 0) for key in answered} == answered


@Promise("saving-hosts-meet")
@pytest.mark.parametrize("cls", [Cart, Bell, Bells])
@once
async def test_hosts_meet_whatever_their_kind(sim, cls):
    nodes = await together("ab", partial(sim.start, entities=[cls], store=STORE))
    await eventually(lambda: {*map(members, nodes.values())} == {"ab"}, 5)


@once
async def test_kinds_without_a_state_answer_while_the_roster_is_out_of_reach(sim):
    await sim.start("a", entities=[Bell, Bells], store=STORE)
    await trio.sleep(5)
    await sim.stop("a")
    node = await sim.restart("a")
    sim.store(STORE).down()
    for key in range(3):
        assert await node.entity(Bell, key).call(Bell.ring) == "a"
        assert await node.pool(Bells).call(Bells.ring) == "a"
        await trio.sleep(10)
    sim.store(STORE).up()


@pytest.mark.parametrize("lead", [-0.3, 0, 0.05, 0.5, 1.2])
@pytest.mark.parametrize("seconds", [0, 2.5])
@once
async def test_a_worker_that_replaces_the_only_one_loses_no_change(sim, lead, seconds):
    sim.network.everywhere(delay=0.002)
    sim.store(STORE).latency(0.01)
    answered = Counter()
    await keep_voting(await sim.start("old", **HOSTING), answered, 1)
    for key in answered:
        await sim.nodes["old"].entity(Poll, key).cast(Poll.think, seconds)

    async def stop():
        await trio.sleep(max(lead, 0))
        await sim.stop("old")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(stop)
        await trio.sleep(max(-lead, 0))
        await keep_voting(new := await sim.start("new", **HOSTING), answered)
    assert {key: await vote(new, key, 0) for key in answered} == answered


@Promise("saving-hosts-meet")
@pytest.mark.parametrize("plan", PLANS)
def test_hosts_without_tasks_start_as_one_cluster(plan):
    drawn = starts.Plan(0, **PLANS[plan], kinds="saved")
    violations, counts, story = starts.play(drawn, "store")
    assert not violations, story
    assert counts["votes"] >= 10


@pytest.mark.parametrize(
    "other",
    [
        {"entities": [Survey]},
        {"config": Config(roster=False)},
        {"ring": "scripts"},
        {"cookie": WRONG_COOKIE},
    ],
    ids=["another kind", "no roster", "another ring", "another cookie"],
)
@once
async def test_a_host_that_stays_apart_serves_and_waits_for_nobody(sim, other, caplog):
    a = await sim.start("a", entities=[Poll, Cart], store=STORE)
    b = await sim.start("b", **HOSTING | other)
    with trio.fail_after(1.5):
        await b.call(f"{'survey' if 'entities' in other else 'poll'}/other", "vote")
    await trio.sleep(10)
    assert (members(a), members(b)) == ("a", "b")
    assert not [record for record in caplog.records if record.event == "host_waits"]
    before = host_rows(sim)
    await trio.sleep(10)
    assert host_rows(sim) == before


@once
async def test_a_minority_serves_at_once_and_deletes_no_row(sim):
    nodes = await together("abc", partial(sim.start, **HOSTING))
    await trio.sleep(5)
    before = host_rows(sim)
    sim.partition(["a", "b"], ["c"])
    await trio.sleep(15)
    with trio.fail_after(0.1):
        assert await vote(nodes["c"]) == 1
    assert host_rows(sim) == before


@once
async def test_hosts_that_start_in_a_partition_meet_when_it_ends(sim):
    sim.partition(["a"], ["b"])
    nodes = await together("ab", partial(sim.start, **HOSTING))
    await trio.sleep(20)
    sim.heal()
    await eventually(lambda: {*map(members, nodes.values())} == {"ab"}, 15)


@pytest.mark.parametrize("end", ["stop", "crash"])
@once
async def test_the_only_host_restarts_without_delay(sim, end):
    assert await seconds_to_vote(sim, "a") < 0.1
    await getattr(sim, end)("a")
    assert await seconds_to_vote(sim, "a") < 0.1
    await getattr(sim, end)("a")
    assert await seconds_to_vote(sim, "b", host="a") < 0.1


@once
async def test_a_dead_row_does_not_delay_a_host_that_meets_a_survivor(sim):
    await together("ab", partial(sim.start, **HOSTING))
    await trio.sleep(5)
    await sim.crash("b", silent=True)
    await trio.sleep(15)
    assert await seconds_to_vote(sim, "c") < 1.5


@once
async def test_a_store_that_refuses_the_row_still_serves_reads(sim):
    await vote(await sim.start("a", **HOSTING))
    await sim.stop("a")
    actors = {"model": partial(Model, 0.05)}
    sim.store(STORE).fill()
    node = await sim.start("a", actors=actors, **HOSTING)
    with trio.fail_after(0.1):
        assert await vote(node, votes=0) == 1
    sim.store(STORE).heal()


@once
async def test_a_saved_kind_does_not_unite_scripts_that_wait(sim):
    app = Exports()
    hosting = {"entities": [app.cls, Poll], "store": STORE}
    await app.begin(await sim.start("a", **hosting))
    scripts = await together("xy", partial(sim.start, ring="scripts", **hosting))
    await trio.sleep(10)
    assert [*map(members, map(scripts.get, "xy"))] == ["x", "y"]
    assert not app.restarted()
    app.may_end.set()


@pytest.mark.parametrize("has_earlier_roster", [False, True])
@once
async def test_its_row_is_no_trace_of_an_earlier_release(sim, has_earlier_roster):
    observer = await sim.start("observer", store=STORE)
    if has_earlier_roster:
        sim.store(STORE).execute("insert into ck_state values ('_host', '', 1, 0, x'')")
    await sim.start("a", entities=[DumpedPoll], store=STORE)
    await sim.stop("a")
    assert running_here.isdisjoint(key for _, key, *_ in host_rows(sim))
    check = partial(is_upgrade, ["cart"])
    assert await observer.store.database().transact(check) == has_earlier_roster
