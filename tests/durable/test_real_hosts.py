"""The bank on real processes and PostgreSQL, through faults and deploys.

With `-n 0 -s` each test prints the longest pause of each phase.
"""

import os
import signal
from collections import Counter
from functools import partial
from itertools import count

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit.errors import ClusterError
from tests.durable.hosts import Hosts, busy_bank, until_hosted_by
from tests.store.pgbouncer import PgBouncer
from tests.store.postgres import PORT, replicated
from tests.waiting import until

pytestmark = pytest.mark.timeout(600)

ROUNDS = int(os.environ.get("CLUSTERKIT_TEST_STORE_FAULTS", "1"))
NAMES = ("one", "two", "three")


@pytest.fixture
def database(postgres):
    """The name of a new database, so that the tables have their usual names."""
    name = postgres.fresh_name()
    postgres.execute(f"create database {name}")
    return name


def victims(names):
    """Yield a host for each round, with the others."""
    for number in range(ROUNDS):
        name = names[number % len(names)]
        yield name, set(names) - {name}


async def kill(hosts, tellers, names):
    for name, others in victims(names):
        await hosts.end(name, signal.SIGKILL)
        await tellers.are_served_by(*others)
        await hosts.start(name, "app:First")
        await tellers.are_served_by(*names)
    assert await tellers.failures("kill -9") == []


async def freeze(hosts, tellers):
    for name, others in victims(NAMES):
        hosts.send(name, signal.SIGSTOP)
        await tellers.are_served_by(*others)
        hosts.send(name, signal.SIGCONT)
        await tellers.are_served_by(*NAMES)
    await tellers.failures("SIGSTOP")


async def deploy(hosts, tellers):
    for name in NAMES:
        await hosts.end(name)
        await tellers.are_served_by(*set(NAMES) - {name})
        await hosts.start(name, "app:Second")
        await tellers.are_served_by(*NAMES)
    assert await tellers.failures("a deploy that raises the version") == []


async def test_the_books_hold_through_kills_a_freeze_a_failover_and_a_deploy(
    tmp_path, postgres
):
    with replicated(postgres.programs) as (primary, standby):
        folders = f"{primary.folder},{standby.folder}"
        url = f"postgresql://postgres@/postgres?host={folders}&port={PORT}"
        with Hosts(tmp_path, url) as hosts:
            await hosts.start_all(NAMES, "app:First")
            async with (
                hosts.client() as client,
                busy_bank(client, standby.execute) as tellers,
            ):
                await tellers.are_served_by(*NAMES)
                assert await tellers.failures("no fault") == []
                await kill(hosts, tellers, NAMES)
                await freeze(hosts, tellers)
                await run_sync(primary.stop, signal.SIGQUIT)
                await run_sync(standby.promote)
                await tellers.failures("a failover")
                await deploy(hosts, tellers)
        versions = "select distinct convert_from(value, 'UTF8')::jsonb -> 'version'"
        assert (2,) in standby.execute(
            f"{versions} from ck_state where kind = 'account'"
        )


async def test_the_books_hold_behind_a_pooler(
    tmp_path, postgres, database, pgbouncer_program
):
    names = NAMES[:2]
    query = partial(postgres.execute, database=database)
    with (
        PgBouncer(pgbouncer_program, postgres, default_pool_size=3) as pooler,
        Hosts(tmp_path, pooler.url(database)) as hosts,
    ):
        await hosts.start_all(names, "app:First")
        async with hosts.client() as client, busy_bank(client, query) as tellers:
            await tellers.are_served_by(*names)
            await kill(hosts, tellers, names)
            for _ in range(ROUNDS):
                await run_sync(pooler.stop)
                await run_sync(pooler.start)
                await tellers.go_on()
            await tellers.failures("kill -9 of the pooler")


BY_HAND = """
from clusterkit import Entity, call

class Cart(Entity):
    def __init__(self):
        self.items = []

    def dump(self):
        return self.items or None

    def load(self, value):
        self.items = list(value)

    @call
    async def buy(self, item):
        self.items.append(item)
        await self.save()
"""

DURABLE = """
from dataclasses import dataclass, field
from clusterkit import DurableEntity, call

@dataclass
class Items:
    bought: list[int] = field(default_factory=list)

class Cart(DurableEntity[Items], kind="cart"):
    @staticmethod
    def migrate(old, version):
        return {"bought": old}

    @call
    def buy(self, item):
        self.state.bought.append(item)

    @call
    def items(self):
        return self.state.bought
"""

CARTS = [f"c{number}" for number in range(30)]


class Buyer:
    """Buys each item once, and notes how often it may be in its cart."""

    def __init__(self, client):
        self.client, self.allowed = client, {}

    async def buy(self, *, task_status):
        with trio.CancelScope() as scope:
            task_status.started(scope)
            for item in count():
                cart = CARTS[item % len(CARTS)]
                self.allowed[cart, item] = {0, 1}
                try:
                    await self.client.call(f"cart/{cart}", "buy", item)
                except ClusterError as error:
                    print(repr(error))  # noqa: T201
                else:
                    self.allowed[cart, item] = {1}

    async def is_served_by(self, *names):
        await until_hosted_by(self.client, "cart", CARTS, names)
        goal = len(self.allowed) + len(CARTS) + 1
        await until(lambda: len(self.allowed) >= goal, 120)

    async def wrong_items(self):
        held = Counter()
        for cart in CARTS:
            items = await self.client.call(f"cart/{cart}", "items")
            held.update((cart, item) for item in items)
        return [
            item for item, allowed in self.allowed.items() if held[item] not in allowed
        ]


async def test_hosts_of_an_earlier_release_share_the_database_and_hand_over_their_kind(
    tmp_path, postgres, database, previous_release
):
    (tmp_path / "by_hand.py").write_text(BY_HAND)
    (tmp_path / "durable.py").write_text(DURABLE)
    query = partial(postgres.execute, database=database)
    with Hosts(tmp_path, postgres.url(database)) as hosts:
        start_old = partial(
            hosts.start, "old", "cart=by_hand:Cart", package=previous_release
        )
        await hosts.start("one", "app:First")
        await start_old()
        async with hosts.client() as client, busy_bank(client, query) as tellers:
            buyer = Buyer(client)
            async with trio.open_nursery() as nursery:
                buying = await nursery.start(buyer.buy)
                await buyer.is_served_by("old")
                await hosts.start("two", "app:First", "durable:Cart")
                await buyer.is_served_by("old", "two")
                await hosts.end("old")
                await buyer.is_served_by("two")
                buying.cancel()
            assert await buyer.wrong_items() == []

            # After a rollback the old host cannot read its rows, and must leave them alone.
            rows = "select key, value from ck_state where kind = 'cart' order by key"
            before = await run_sync(query, rows)
            await start_old()
            await until_hosted_by(client, "cart", CARTS, ["old", "two"])
            owners = {client.owner(key, kind="cart").id: key for key in CARTS}
            with pytest.raises(ClusterError):
                await client.call(f"cart/{owners['old']}", "buy", -1, timeout=1)
            await hosts.end("old", signal.SIGKILL)
            assert await run_sync(query, rows) == before
            assert await tellers.failures("beside an earlier release") == []
