"""`ck_entity_log` reads only the entries asked for, also in a store of 0.3.0."""

import subprocess
import sys

import pytest
import trio

from clusterkit.store.logs.view_upgrade import is_outdated
from tests.durable.journals import Journal
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import until

OLD_HOST = """
import sys, trio
from clusterkit import Config, DurableEntity, Log, call, create_cluster

class Chat(DurableEntity[int], kind="chat"):
    history = Log(str)

    @call
    def say(self):
        self.history.append("hello")

async def main():
    options = {"port": 0, "cookie": "monster", "store": sys.argv[1], "entities": [Chat]}
    async with create_cluster("old", config=Config(store_timeout=60), **options) as node:
        await node.entity(Chat, "k").within(60).call(Chat.say)

trio.run(main)"""

LAST = """select number from ck_entity_log
where kind = 'chat' and key = 'k' and log = 'history' order by number desc limit 10"""


@pytest.fixture
def old_host(release_without_sagas):
    """Runs a host of 0.3.0, which appends one entry."""
    return lambda url: subprocess.run(
        [sys.executable, "-c", OLD_HOST, url], cwd=release_without_sagas, check=True
    )


@Promise("old-data-opens")
@Promise("neighbouring-releases-cooperate")
async def test_a_host_replaces_the_view_and_the_release_goes_on(store_url, old_host):
    old_host(store_url)
    async with node_with(store_url) as node:
        assert await node.store.database().transact(is_outdated)
    async with node_with(store_url, entities=[Journal]) as node:
        database = node.store.database()
        with trio.fail_after(60):
            while await database.transact(is_outdated):
                await trio.sleep(0.02)
        await trio.to_thread.run_sync(old_host, store_url)
        assert not await database.transact(is_outdated)
        with Promise("old-data-opens"):
            assert await database.read(LAST) == [(2,), (1,)]


async def test_a_user_without_ddl_is_told_what_to_run(postgres, old_host, caplog):
    name = postgres.fresh_name()
    old_host(f"{postgres.url()}&schema={name}")
    postgres.execute(
        f"create role {name} login; grant usage on schema {name} to {name}; "
        f"grant select, insert, update, delete on all tables in schema {name} to {name}"
    )
    url = f"{postgres.url(user=name)}&schema={name}"
    for event in ("index_not_built", "view_outdated"):
        async with node_with(url, entities=[Journal]) as node:
            database = node.store.database()
            [text] = await until(
                lambda event=event: [m for m in caplog.messages if event in m], 60
            )
            assert await database.transact(is_outdated)
            await trio.to_thread.run_sync(postgres.execute, text.split("`")[1])
            assert await database.read(LAST) == [(1,)]
            is_left = await database.transact(is_outdated)
    assert not is_left
