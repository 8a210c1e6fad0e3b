"""Logs on both engines: their SQL, the view, and users with few rights."""

import json
from functools import partial

import pytest

from clusterkit import DurableEntity, aio, call
from clusterkit.entities.reminders import repairs
from clusterkit.errors import StoreReadOnly
from clusterkit.store.dialect import Dialect
from clusterkit.store.logs.rows import PageRequest, read_heads, read_pages
from clusterkit.store.search.indexes import index_script
from clusterkit.store.setup.preparation import script
from tests.durable.diaries import Pages
from tests.durable.journals import Journal, Plain, Steps
from tests.fronts.aio.running import HERE, on_asyncio
from tests.promises import Promise
from tests.store.nodes import node_with, together

KEY = 'ключ "\\'


class AioJournal(Steps, aio.DurableEntity[Pages], kind="diary"):
    pass


@Promise("log-append-once")
@Promise("removed-data-leaves-store")
async def test_entries_are_read_hidden_and_removed(store_url):
    async with node_with(store_url, entities=[Journal]) as node:
        ref, database = node.entity(Journal, KEY), node.store.database()
        await ref.call(Journal.do, "a")
        assert await ref.call(Journal.do, "b", "delete", *"cd\0", 2) == [
            (2, "d"),
            (3, "\0"),
        ]
        assert await ref.call(Journal.numbers, {"after": 0, "limit": 1}) == [2]
        assert await ref.call(Journal.numbers, {"limit": 1}) == [3]
        query = (
            "select key, log, number, version, cast(value as text) from ck_entity_log"
        )
        assert min(await database.read(query)) == (KEY, "history", 2, 1, '"d"')

        last = repairs.FullName("diary/next", "\U0010ffff", "")
        await database.transact(partial(repairs.drop, ("", ""), last))
        await node.store.log_cleaner().clean(sweeps=True)
        rows = await database.read("select data from ck_log_entry order by number")
        assert [json.loads(data)["state"][0] for (data,) in rows] == ["d", "\ufffd"]

        assert await node.erase(Journal, KEY)
        assert await database.transact(partial(read_heads, "diary", KEY)) == {}
        await node.store.log_cleaner().clean(sweeps=False)
        assert await database.read("select 1 from ck_log_entry") == []


@Promise("log-append-once")
@Promise("removed-data-leaves-store")
async def test_turns_that_share_a_commit_append_once_and_in_order(store_url):
    async def fill(ref):
        await ref.call(Journal.add, "a")
        turns = ("b", "c"), ("x", "reject"), ("d",), ("y", "crash"), ("e", "e")
        await together(*(ref.call(Journal.do, *steps) for steps in turns))
        return await ref.call(Journal.do)

    async with node_with(store_url, entities=[Journal]) as node:
        logs = await together(*(fill(node.entity(Journal, key)) for key in "kl"))
    async with node_with(store_url, entities=[Journal]) as node:
        for key, log in zip("kl", logs, strict=True):
            ref, text = node.entity(Journal, key), "".join(value for _, value in log)
            assert ("".join(sorted(text)), "bc" in text) == ("abcdee", True)
            assert await ref.call(Journal.do, "f") == [*enumerate(text + "f", 1)]
            assert await ref.call(Journal.numbers, {"after": 2, "before": 5}) == [3, 4]
            assert await ref.call(Journal.numbers, {"before": 5, "limit": 2}) == [3, 4]
        await node.entity(Journal, "k").call(Journal.do, "delete")
        await node.entity(Journal, "l").call(Journal.do, 6)
        await node.store.log_cleaner().clean(sweeps=False)
        left = await node.store.database().read("select key, number from ck_log_entry")
        assert sorted(left) == [("l", 6), ("l", 7)]


class TwoLogs(Steps, DurableEntity[Pages], kind="diary"):
    @call
    async def extend(self, words, numbers):
        """Append to each log, and return the values of both."""
        for word in words:
            self.history.append(word)
        for number in numbers:
            self.other.append(number)
        pages = await self.history.read(), await self.other.read()
        return [[entry.value for entry in page] for page in pages]


@Promise("log-append-once")
async def test_each_log_of_an_entity_has_only_its_own_entries(store_url):
    async with node_with(store_url, entities=[TwoLogs]) as node:
        extend = partial(node.entity(TwoLogs, "k").call, TwoLogs.extend)
        assert await extend("ab", []) == [[*"ab"], []]
        assert await extend("", [1, 2, 3]) == [[*"ab"], [1, 2, 3]]
        assert await extend("c", []) == [[*"abc"], [1, 2, 3]]
        assert await extend("d", [4]) == [[*"abcd"], [1, 2, 3, 4]]
        assert await extend("", []) == [[*"abcd"], [1, 2, 3, 4]]


@Promise("log-append-once")
async def test_a_page_has_no_entry_of_another_generation(store_url):
    # Generations are random, so a deleted log may have a lower or a higher one.
    leftover = """insert into ck_log_entry (kind, key, name, generation, number, at, data)
    select kind, key, name, generation + :step, number, at, data from ck_log_entry
    where generation = (select generation from ck_log)"""
    async with node_with(store_url, entities=[Journal]) as node:
        await node.entity(Journal, "k").call(Journal.add, "a", "b")

        def read_beside_leftovers(transaction):
            for step in -1, 1:
                transaction.execute(leftover, step=step)
            request = PageRequest("diary", "k", "history", None, None, 9)
            return read_pages([request], transaction)

        [page] = await node.store.database().transact(read_beside_leftovers)
        assert [row[0] for row in page] == [1, 2]


async def test_a_page_is_bounded_in_bytes(store_url):
    async with node_with(store_url, entities=[Journal]) as node:
        ref = node.entity(Journal, "k")
        await ref.call(Journal.add, *["x" * 1_000_000] * 7)
        assert await ref.call(Journal.numbers, {}) == [3, 4, 5, 6, 7]
        assert await ref.call(Journal.numbers, {"after": 0}) == [1, 2, 3, 4, 5]
        requests = [
            PageRequest("diary", key, "history", None, None, 3) for key in "kxkk"
        ]
        pages = await node.store.database().transact(partial(read_pages, requests))
        assert [[row[0] for row in page] for page in pages] == [[5, 6, 7], []]


@on_asyncio
async def test_an_entity_on_asyncio_has_a_log(store_url):
    options = {"entities": [AioJournal], "store": store_url}
    async with aio.create_cluster("a", **HERE, **options) as node:
        ref = node.entity(AioJournal, "k")
        await ref.call(AioJournal.add, "a", "b")
        assert await ref.call(AioJournal.do, "c", 2) == [(2, "b"), (3, "c")]


async def test_a_user_who_may_create_nothing_needs_an_administrator(postgres):
    name = postgres.fresh_name()
    grant = f"grant select, insert, update, delete on all tables in schema {name} to "
    url, other = (f"{postgres.url(user=u)}&schema={name}" for u in (name, f"{name}_2"))
    async with node_with(f"{postgres.url()}&schema={name}", entities=[Plain]):
        for role in name, f"{name}_2":
            postgres.execute(
                f"create role {role} login; grant usage on schema {name} to {role}; "
                f"{grant} {role}"
            )
    with pytest.raises(StoreReadOnly, match=r"ck_log_entry.*fourth part of.*store sql"):
        async with node_with(url, entities=[Journal]):
            pass
    async with node_with(other, "b", entities=[Plain], roster=False) as plain:
        await plain.entity(Plain, "k").call(Plain.do, "delete")
        dialect = Dialect("postgresql", "ck_", name)
        postgres.execute(script(dialect).split("\n\n")[3])
        postgres.execute(index_script(dialect, [], with_logs=True))
        postgres.execute(grant + name)
        async with node_with(url, entities=[Journal]) as node:
            for key in "kl":
                await node.entity(Journal, key).call(Journal.add, "a")
            read = node.store.database().read
            assert len(await read("select 1 from ck_entity_log")) == 2
            # That host has no rights on the logs.
            await plain.entity(Plain, "k").call(Plain.do, "delete")
            await plain.erase(Plain, "l")
            for key in "kl":  # a new state does not bring the entries back
                await plain.store.save_encoded("diary", key, 0, b"{}")
                assert await node.entity(Journal, key).read(Journal.history) == []
            assert await read("select 1 from ck_entity_log") == []
            await node.store.log_cleaner().clean(sweeps=True)
            assert await read("select 1 from ck_log_entry") == []
