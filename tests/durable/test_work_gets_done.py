"""Posts and reminders that are slow, kill their host, or lose a race."""

from itertools import count, pairwise

import pytest
import trio

from clusterkit import Config, DurableEntity, Entity, call
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.sim.rings import form

once = simulated(seeds=[0])
STORE = "app.db"
FOR_EVER = 10**6
WAYS = ["post", "reminder", "plain"]


class QuoteIsStale(Exception):
    """Its name ends like that of a lost race, but it counts as a try."""


class World:
    begun: list  # the work, its host and the time
    killed: list
    fails_once: set
    has_begun: trio.Event


@pytest.fixture(autouse=True)
def _world():
    World.begun, World.killed, World.fails_once = [], [], set()
    World.has_begun = trio.Event()


async def work(entity, name):
    """A name is a label and the seconds that the work takes."""
    World.begun.append((name, entity.node.name, trio.current_time()))
    World.has_begun.set()
    if name in World.fails_once:
        World.fails_once.remove(name)
        raise QuoteIsStale(name)
    if name.startswith("killer"):
        World.killed.append(entity.node.name)
    await trio.sleep(float(name.split()[1]))


class Job(DurableEntity[list[str]], kind="job"):
    @call
    async def do(self, name):
        await work(self, name)
        self.state.append(name)

    @call
    async def later(self, name):
        await self.remind(name, after=0.5)

    @call
    async def send(self, to, names):
        for name in names:
            await self.node.entity(Job, to).post(Job.do, name)

    @call
    def touch(self):
        self.state.append("touch")

    @call
    def done(self):
        return [name for name in self.state if name != "touch"]

    async def handle_reminder(self, reminder):
        await self.do(reminder.name)


class Plain(Entity):
    items = ()

    def dump(self):
        return list(self.items)

    def load(self, value):
        self.items = value

    @call
    async def later(self, name):
        await self.remind(name, after=0.5)

    @call
    async def touch(self):
        self.items = [*self.items, "touch"]
        await self.save()

    @call
    def done(self):
        return [name for name in self.items if name != "touch"]

    async def handle_reminder(self, reminder):
        await work(self, reminder.name)
        self.items = [*self.items, reminder.name]


async def start(sim, way, names="a", **options):
    cls = Plain if way == "plain" else Job
    nodes = await form(sim, names, entities={"job": cls}, store=STORE, **options)
    await trio.sleep(1.5)
    return nodes


async def give(node, way, name, key="k", sender="sender"):
    if way == "post":
        await node.call(f"job/{sender}", "send", key, [name])
    else:
        await node.call(f"job/{key}", "later", name)


def key_at(node, owner):
    return next(k for k in map(str, count()) if node.owner(k, kind="job").id == owner)


def counts(sim, way):
    """Return the failures of the work that is left."""
    if way == "post":
        return [n for (n,) in sim.store(STORE).execute("select tries from ck_post")]
    return [
        n % 16 for (n,) in sim.store(STORE).execute("select stamp from ck_reminder")
    ]


def times(label):
    return [time for name, _, time in World.begun if name.startswith(label)]


async def soon(condition, seconds):
    with trio.fail_after(seconds):
        while not condition():
            await trio.sleep(0.5)


async def restart_the_killed(sim, condition, seconds):
    with trio.fail_after(seconds):
        while not condition():
            await trio.sleep(0.5)
            while World.killed:
                await sim.crash(name := World.killed.pop())
                await trio.sleep(2)
                await sim.restart(name)


async def split(sim):
    sim.partition({"a"}, {"b"})
    await trio.sleep(10)


@Promise("post-once")
@Promise("reminder-takes-effect")
@pytest.mark.parametrize("seconds", [25, 600])
@pytest.mark.parametrize("way", WAYS)
@once
async def test_slow_work_runs_once(sim, way, seconds):
    quiet = Config(gossip_interval=10, ping_after=10, dead_after=30)  # no host fails
    a, _ = await start(sim, way, "ab", config=quiet)
    await give(a, way, name := f"slow {seconds}")
    await soon(lambda: not counts(sim, way), seconds + 5)
    await trio.sleep(5)
    assert (len(World.begun), await a.call("job/k", "done")) == (1, [name])


@Promise("failing-work-backs-off")
@pytest.mark.parametrize("hosts", ["a", "abc"])
@pytest.mark.parametrize("way", WAYS)
@once
async def test_a_killer_slows_down_and_its_neighbours_get_through(sim, way, hosts):
    a, *_ = await start(sim, way, hosts)
    keys = [k for k in map(str, range(50)) if a.owner(k, kind="job").id == "a"]
    await give(a, way, "neighbour 20", keys[1])
    await give(a, way, f"killer {FOR_EVER}", keys[0])
    await restart_the_killed(sim, lambda: len(times("killer")) >= 11, 1500)
    pauses = [second - first for first, second in pairwise(times("killer"))]
    assert pauses[-1] > 60
    assert counts(sim, way) in ([10], [11])
    assert await sim.nodes["a"].call(f"job/{keys[1]}", "done") == ["neighbour 20"]


@Promise("host-killing-work-held")
@pytest.mark.parametrize("way", ["reminder", "plain"])
@once
async def test_the_claimer_counts_the_death_of_the_owner(sim, way):
    a, _ = await start(sim, way, "ab")
    await give(a, way, f"killer {FOR_EVER}", key_at(a, "b"))
    sim.store(STORE).down("b")  # so that a claims
    await trio.sleep(0.7)
    sim.store(STORE).up()
    await soon(lambda: World.killed, 10)
    await sim.crash("b")
    await soon(lambda: len(World.begun) == 2, 20)
    assert counts(sim, way) == [2]  # the second is counted before it runs


@Promise("post-once")
@Promise("reminder-takes-effect")
@pytest.mark.parametrize("way", WAYS)
@once
async def test_one_side_of_a_partition_finishes_slow_work(sim, way):
    a, b = await start(sim, way, "ab")
    await split(sim)
    names = [f"n{n} 25" for n in range(5)]
    async with trio.open_nursery() as nursery:
        for n, name in enumerate(names):
            nursery.start_soon(give, (a, b)[n % 2], way, name, "k", f"sender{n}")
    await soon(lambda: not counts(sim, way), 7.5 * 25)
    assert sorted(await a.call("job/k", "done")) == names
    assert len(World.begun) <= (7 if way == "post" else 10)


@Promise("post-once")
@once
async def test_a_slow_post_gets_through_on_the_only_side_that_writes(sim):
    a, b = await start(sim, "post", "ab")
    await split(sim)
    await b.call("job/k", "done")
    World.fails_once.add("slow 25")  # so each side commits its count before a try
    await give(a, "post", "slow 25")

    async def write():
        while True:
            await a.entity(Job, "k").within(200).call(Job.touch)
            await trio.sleep(3)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(write)
        await soon(lambda: not counts(sim, "post"), 400)
        nursery.cancel_scope.cancel()
    assert len(World.begun) <= 8
    assert await a.call("job/k", "done") == ["slow 25"]


@pytest.mark.parametrize("way", WAYS)
@once
async def test_lost_races_slow_down_and_do_not_count(sim, way):
    a, b = await start(sim, way, "ab")
    await split(sim)
    World.begun.clear()

    async def spoil_each_try():
        """Commit on the other side at once, before that side begins a try, too."""
        for seen in count():
            while len(World.begun) == seen:
                World.has_begun = trio.Event()
                await World.has_begun.wait()
            other = b if World.begun[seen][1] == "a" else a
            nursery.start_soon(other.call, "job/k", "touch")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(spoil_each_try)
        await give(a, way, "slow 3")
        for _ in range(800):
            await trio.sleep(0.5)
            assert counts(sim, way) in ([0], [1], [2])
        nursery.cancel_scope.cancel()
    assert 10 < len(World.begun) < 24
    sim.heal()
    await soon(lambda: not counts(sim, way), 30)
    assert await b.call("job/k", "done") == ["slow 3"]


@Promise("stored-work-survives")
@pytest.mark.parametrize("fault", ["shutdown", "outage"])
@pytest.mark.parametrize("way", WAYS)
@once
async def test_a_shutdown_or_an_outage_is_no_try(sim, way, fault):
    [a] = await start(sim, way)
    World.fails_once.add(name := f"slow {FOR_EVER if fault == 'shutdown' else 2}")
    await give(a, way, name)
    for tries in range(2, 5):
        await soon(lambda n=tries: len(World.begun) == n, 30)
        assert counts(sim, way) == [2]
        if fault == "shutdown":
            await sim.stop("a")
            assert counts(sim, way) == [1]
            await sim.restart("a")
        else:
            sim.store(STORE).down()
            await trio.sleep(20)
            sim.store(STORE).up()


@Promise("post-once")
@once
async def test_a_post_that_ends_during_a_shutdown_takes_effect_once(sim):
    [a] = await start(sim, "post")
    World.fails_once.add("slow 1")
    await give(a, "post", "slow 1")
    await soon(lambda: len(World.begun) == 2, 5)
    await sim.stop("a")
    assert counts(sim, "post") == []
    assert await (await sim.restart("a")).call("job/k", "done") == ["slow 1"]


@Promise("reminder-takes-effect")
@pytest.mark.parametrize("has_value", [False, True])
@pytest.mark.parametrize("way", ["post", "reminder"])
@once
async def test_work_that_runs_during_a_deletion_revives_nothing(sim, way, has_value):
    [a] = await start(sim, way)
    if has_value:
        await a.call("job/k", "touch")
    await give(a, way, "slow 2")
    await soon(lambda: World.begun, 5)
    await a.store.delete("job", "k")
    await trio.sleep(15)
    assert (len(World.begun), await a.call("job/k", "done")) == (1, [])
    await give(a, way, "next 0")
    await soon(lambda: not counts(sim, way), 3)
    assert await a.call("job/k", "done") == ["next 0"]


@Promise("post-once")
@once
async def test_a_post_outlives_the_deletion_of_its_sender(sim):
    [a] = await start(sim, "post")
    await give(a, "post", "slow 2")
    await a.store.delete("job", "sender")
    await soon(lambda: not counts(sim, "post"), 5)
    assert (len(World.begun), await a.call("job/k", "done")) == (1, ["slow 2"])


@once
async def test_a_host_that_was_taken_for_dead_does_not_back_off(sim):
    a, *_ = await start(sim, "post", "abc")
    await give(a, "post", "slow 25")
    await give(a, "post", "next 0")
    await trio.sleep(20)
    sim.pause(owner := a.owner("k", kind="job").id)
    await trio.sleep(10)
    sim.resume(owner)
    await soon(lambda: not counts(sim, "post"), 40)
