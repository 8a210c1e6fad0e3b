"""In a rolling restart and after a kill, each example keeps what its docstring says.

`test_deployed_kv.py` has the key/value store, and `test_deployed_durables.py` the
durable entities.
"""

from contextlib import suppress
from datetime import timedelta
from types import SimpleNamespace

import pytest
import trio
from trio.testing import memory_stream_pair

from clusterkit import GenServer, Rejected, cast, now, task
from clusterkit.testing import simulated
from tests.waiting import eventually

from .deployment import HOSTS, KILL, ROLL, Deployment, importing_examples

both_events = pytest.mark.parametrize("event", [ROLL, KILL])
one_seed = simulated(seeds=[0])


@pytest.fixture
def example(own_names):
    with importing_examples() as load:
        yield load


@one_seed
async def test_carts_survive_a_rolling_restart(sim, example):
    """The example itself kills its hosts."""
    cls, site = example("cart").Cart, Deployment(sim, ROLL)
    await site.host(cls)
    for user in range(10):
        await site.entity(cls, user).call(cls.put, "tea", user)
    await site.disturb("foo")
    for user in range(10):
        items = await site.entity(cls, user).call(cls.put, "milk", 1)
        assert items == {"tea": user, "milk": 1}


@pytest.mark.parametrize("store", [None, "db"])
@both_events
@one_seed
async def test_a_limiter_forgets_only_unsaved_hits_of_a_killed_host(
    sim, example, event, store
):
    limiter, site = example("limiter"), Deployment(sim, event)
    limiter.time = SimpleNamespace(time=lambda: now().timestamp())
    cls, users = limiter.Limiter, range(20)

    async def allowed():
        return {u for u in users if await site.entity(cls, u).call(cls.allow, 1)}

    await site.host(cls, store=store)
    assert await allowed() == {*users}
    on_foo = {u for u in users if site.node.owner(u, kind="limit").id == "foo"}
    assert on_foo
    if event == KILL:
        await trio.sleep(10)  # a store has the hits after a few seconds
    await site.disturb("foo")
    await eventually(site.is_settled)
    assert await allowed() == (on_foo if (event, store) == (KILL, None) else set())


@both_events
@one_seed
async def test_rides_expire_unless_their_host_is_killed(sim, example, event, capsys):
    rides, site, keys = example("rides"), Deployment(sim, event), range(10)
    rides.OFFER_SECONDS = 60
    await site.host(rides.Router, rides.Ride, rides.Board, store=None)
    for key in keys:
        await site.entity(rides.Ride, key).call(rides.Ride.offer)
    host = site.node.owner("main", kind="board").id
    elsewhere = [key for key in keys if site.node.owner(key, kind="ride").id != host]
    assert 1 < len(elsewhere) < len(keys)
    await site.disturb(host)
    await eventually(site.is_settled)
    await site.entity(rides.Ride, elsewhere[0]).call(rides.Ride.accept)
    assert await site.node.pool(rides.Router).call(rides.Router.route, [3, -1]) == 5
    await trio.sleep(61)
    expired = len(elsewhere if event == KILL else keys) - 1
    assert capsys.readouterr().out.endswith(f"expired offers: {expired}\n")


@both_events
@one_seed
async def test_an_auction_forgets_only_the_bids_on_a_killed_host(sim, example, event):
    auction, site, lots = example("auction"), Deployment(sim, event), range(10)
    cls, bid = auction.Lot, auction.Bid("ann", 1)

    async def accepted():
        keys = set()
        for key in lots:
            with suppress(Rejected):
                await site.entity(cls, key).call(cls.bid, bid)
                keys.add(key)
        return keys

    await site.host(*auction.ENTITIES, store=None)
    assert await accepted() == {*lots}
    on_foo = {key for key in lots if site.node.owner(key, kind="lot").id == "foo"}
    assert on_foo
    await site.disturb("foo")
    await eventually(site.is_settled)
    assert await accepted() == (on_foo if event == KILL else set())


@both_events
@one_seed
async def test_each_night_has_its_mail_though_a_run_is_interrupted(
    sim, example, event, capsys
):
    send_mail, site = example("nightly").send_mail, Deployment(sim, event)
    runs = []

    class Mailer(GenServer):
        async def init(self):
            self.job = self.node.once("nightly-mail", self.send, every="02:00")

        async def terminate(self, reason):
            self.job.cancel()

        async def send(self, run):
            runs.append((self.node.name, run.due))
            if len(runs) == 1:
                await trio.sleep_forever()
            await send_mail(self.node, run)

    await site.start(actors={"mailer": Mailer}, store="db")
    night = (now() + timedelta(hours=22)).replace(hour=2, minute=0, second=0)
    await sim.skip(night - now())
    [(host, due)] = await eventually(lambda: runs)
    await site.disturb(host)
    await eventually(lambda: len(runs) > 1)
    await sim.skip(timedelta(days=1, hours=1))
    days = [line.split()[5] for line in capsys.readouterr().out.splitlines()]
    assert days == [f"{due + timedelta(days=n):%Y-%m-%d}," for n in range(2)]


@both_events
@one_seed
async def test_a_new_master_gives_orders_and_the_old_epoch_is_over(sim, example, event):
    work, site = example("master").work, Deployment(sim, event)
    taken = {}

    class Worker(GenServer):
        async def init(self):
            self.node.channels.join("orders", self.take)
            await self.work.start()

        @cast
        async def take(self, message):
            taken[self.node.name] = message.value

        @task
        async def work(self, run):
            await work(self.node)

    def obeyed_master():
        """Return the epoch of the only master, once all nodes have its order."""
        match [node.masters.epoch for node in sim.nodes.values() if node.masters.epoch]:
            case [epoch] if {*map(taken.get, sim.nodes)} == {f"order of {epoch.name}"}:
                return epoch
        return None

    await site.start(actors={"worker": Worker})
    old = await eventually(obeyed_master)
    taken.clear()
    await site.disturb(old.name)
    new = await eventually(obeyed_master)
    for node in sim.nodes.values():
        assert (node.masters.accepts(old), node.masters.accepts(new)) == (False, True)


@both_events
@one_seed
async def test_a_restarted_database_has_lost_its_rows_and_is_prepared_again(
    sim, example, event
):
    database = example("database")
    cls = database.Database

    class Web(GenServer):
        async def init(self):
            self.node.services.setup("db", database.connect)

    class Provider(cls):
        async def init(self):
            self.node.services.advertise("db", self.ref)

    async def connection():
        (service,) = (await sim.nodes["web"].services.ready())["db"]
        return service.info

    web = await sim.start("web", actors={"web": Web}, disk=True)
    await sim.start("db1", actors={"db": Provider}, seeds=[web.address], disk=True)
    await (await connection()).call(cls.put, "ann", "tea")
    if event == ROLL:
        await sim.stop("web")
        await sim.restart("web")
    assert await (await connection()).call(cls.count) == 2

    await (sim.stop if event == ROLL else sim.crash)("db1")
    await sim.restart("db1")
    await trio.sleep(5)
    assert await (await connection()).call(cls.count) == 1  # only the schema


@both_events
@one_seed
async def test_the_service_counts_anew_for_the_keys_of_a_node_that_has_ended(
    sim, example, event
):
    service, site = example("service"), Deployment(sim, event)
    keys = [f"key{n}" for n in range(20)]

    async def counts():
        ours, theirs = memory_stream_pair()
        await ours.send_all("".join(f"{key}\n" for key in keys).encode())
        await ours.send_eof()
        await service.answer(site.node, theirs)
        return (await ours.receive_some()).decode().splitlines()

    await site.start(actors={"tally": service.Tally})
    assert await counts() == ["1"] * len(keys)
    ended = HOSTS if event == ROLL else ["foo"]
    expected = ["1" if site.node.owner(key).id in ended else "2" for key in keys]
    await site.disturb("foo")
    await eventually(site.is_settled)
    assert await counts() == expected
