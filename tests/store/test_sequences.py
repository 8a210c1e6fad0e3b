"""Logical replication copies no sequence. Posts keep their order all the same."""

import re
import subprocess

import pytest
import trio

from clusterkit import DurableEntity, Log, blocking, call
from clusterkit.errors import StoreError
from clusterkit.store.location import parse_location
from clusterkit.store.setup.check import check
from clusterkit.store.setup.sequences import PROBES
from tests.store.nodes import node_with
from tests.store.postgres import Postgres
from tests.waiting import until

ARRIVED = []
REMOVAL = f"""insert into ck_log_removal (due, kind, key, name, generation, first, last)
select {2**62}, 'ledger', 'a', 'lines', 1, 1, 1 from generate_series(1, 20)"""


class Ledger(DurableEntity[int], kind="ledger"):
    @call
    def book(self, number: int) -> None:
        ARRIVED.append(number)


class Diary(DurableEntity[int], kind="diary"):
    """Its host prepares all tables, and lets the ledger's posts wait."""

    lines = Log(int)


@pytest.fixture(scope="module")
def server(postgres_server):
    with Postgres(postgres_server.programs) as server:
        server.execute("alter system set wal_level = logical")
        server.execute("alter system set wal_retrieve_retry_interval = 20")
        server.execute("create role app login")
        server.restart()
        yield server


async def start(url):
    async with node_with(url, entities=[Diary]):
        pass


async def post(server, database, *numbers):
    def insert(number):
        with server.connect(database) as db, db.transaction():
            blocking.using(db).entity(Ledger, "a").post(Ledger.book, number)

    for number in numbers:
        await trio.to_thread.run_sync(insert, number)


def copy_tables(server, old, new):
    dump = subprocess.check_output([server.programs / "pg_dump", "-s", server.url(old)])
    subprocess.check_output(
        [server.programs / "psql", "-qX", server.url(new)], input=dump
    )


@pytest.fixture
async def moved(server):
    """The name of a database that has got the posts 1 to 3 by replication."""
    old, new = server.fresh_name(), server.fresh_name()
    for name in old, new:
        server.execute(f"create database {name}")
    await start(server.url(old))
    server.execute("grant all on all tables in schema public to app", old)
    server.execute(f"select setval('ck_post_id_seq', 100); {REMOVAL}", old)
    await post(server, old, 1, 2, 3)
    await start(server.url(old, "app"))  # a sound sequence needs no right
    copy_tables(server, old, new)
    server.execute("create publication move for all tables", old)
    server.execute(
        f"select pg_create_logical_replication_slot('{new}', 'pgoutput')", old
    )
    source = f"connection '{server.url(old)}' publication move"
    server.execute(
        f"create subscription {new} {source} with (create_slot = false)", new
    )
    copying = "select 1 from pg_subscription_rel where srsubstate not in ('s', 'r')"
    await until(lambda: not server.execute(copying, new))
    server.execute(f"drop subscription {new}", new)
    return new


@pytest.mark.parametrize(
    ("user", "early", "refused"),
    [("postgres", [], []), ("app", [], [*PROBES]), ("postgres", [4, 5], ["post"])],
)
async def test_a_host_sets_the_sequences_or_names_the_remedy(
    server, moved, user, early, refused
):
    sequences = server.execute("select sequencename from pg_sequences", moved)
    assert {*sequences} == {(f"ck_{table}_id_seq",) for table in PROBES}
    url = server.url(moved, user)
    await post(server, moved, *early)
    values = "select last_value from pg_sequences order by sequencename"
    before = server.execute(values, moved)
    report = await check(parse_location(url), 60)
    assert ("is behind" in str(report)) == bool(early)
    if early:
        with pytest.raises(StoreError, match="is behind"):
            await start(url)
    assert server.execute(values, moved) == before
    for table in refused:
        with pytest.raises(StoreError, match=f"ck_{table}_id_seq is behind") as caught:
            await start(url)
        server.execute(re.search("`(.*)`", str(caught.value))[1], moved)
    await start(url)
    await post(server, moved, 6)
    server.execute(REMOVAL, moved)
    assert server.execute("select count(*) from ck_log_removal", moved) == [(40,)]
    assert server.execute("select distinct kind from ck_post", moved) == [("ledger",)]
    ARRIVED.clear()
    async with node_with(url, entities=[Ledger]):
        await until(lambda: len(ARRIVED) == 4 + len(early))
    assert [1, 2, 3, *early, 6] == ARRIVED


@pytest.mark.parametrize("user", ["postgres", "app"])
async def test_a_sound_sequence_passes_while_the_app_posts(server, moved, user):
    async def keep_posting():
        while True:
            await post(server, moved, 4)

    await start(server.url(moved))
    server.execute("alter table ck_post alter id restart with 500", moved)
    await start(server.url(moved, user))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_posting)
        for _ in range(5):
            await start(server.url(moved, user))
        nursery.cancel_scope.cancel()
    assert server.execute("select count(*) from ck_post where id < 500", moved) == [
        (3,)
    ]
