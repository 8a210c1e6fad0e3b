"""The history of classes tells a renamed field from a removed one, in tables and dumps."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import make_dataclass
from functools import partial

import pytest
import trio

from clusterkit import (
    Config,
    DurableEntity,
    Entity,
    aio,
    blocking,
    call,
    create_cluster,
    register,
)
from clusterkit.cli.entity.next_release import NextRelease
from clusterkit.errors import DecodeError, RemoteFault, StoreDown, StoreFull
from clusterkit.store.state.history_rows import CLASSES, read_history, update_history
from clusterkit.testing import simulated
from tests.fronts.aio.running import HERE, on_asyncio
from tests.store.fixtures import TOP
from tests.waiting import eventually

pytestmark = pytest.mark.usefixtures("own_names")
once = simulated(seeds=[0])
STORE = "app.db"
RENAME = "lacks 'cents', and has 'amount'.*start one node whose Wallet has neither"


def wallet(names):
    fields = [(name, int, 0) for name in f"id {names}".split()]
    return register(make_dataclass("Wallet", fields, frozen=True))


def sets_in(sim):
    return json.loads(read_history(CLASSES, sim.store(STORE)) or "{}").get("Wallet")


async def deploy(sim, first, *later):
    """Start one release after the other; the first stores 500. Return the last one's table."""
    cls = wallet(first)
    node = await sim.start("a", store=STORE)
    await node.store.table("t").set("ann", cls(1, 500))
    for names in later:
        wallet(names)
        node = await sim.restart("a")
    return node.store.table("t")


@pytest.mark.parametrize(
    "releases",
    [
        ["amount", "cents"],
        ["amount", "cents", "amount", "cents"],
        ["amount", "amount cents", "cents"],
        ["amount note", "amount", "cents"],
    ],
    ids=",".join,
)
@once
async def test_a_renamed_field_is_refused_until_a_rollback(sim, releases):
    table = await deploy(sim, *releases)
    with pytest.raises(DecodeError, match=f"table 't', key 'ann' .*{RENAME}"):
        await table.get("ann")
    wallet("amount")
    assert (await table.get("ann")).amount == 500


@pytest.mark.parametrize("between", [[""], ["", "note"], ["gift", ""]], ids=",".join)
@once
async def test_a_row_outlives_a_removal_and_an_addition(sim, between):
    table = await deploy(sim, "note", *between, "gift")
    assert vars(await table.get("ann")) == {"id": 1, "gift": 0}
    assert {*map(" ".join, sets_in(sim))} == {"gift id", "id", "id note"}


@once
async def test_a_field_that_was_added_later_is_protected(sim):
    wallet("")
    await sim.start("a", store=STORE)
    await sim.stop("a")
    table = await deploy(sim, "amount", "cents")
    with pytest.raises(DecodeError, match=RENAME):
        await table.get("ann")
    wallet("")
    await sim.start("script", store=STORE)
    cls = wallet("cents")
    assert await table.get("ann") == cls(1, 0)


@once
async def test_a_row_from_before_the_history_opens(sim):
    await deploy(sim, "note")
    sim.store(STORE).execute("delete from ck_state where kind = '_fields'")
    cls = wallet("gift")
    table = (await sim.restart("a")).store.table("t")
    assert await table.get("ann") == cls(1, 0)


@once
async def test_each_way_to_read_refuses_and_keeps_the_value(sim):
    table, old = await deploy(sim, "amount"), wallet("amount")(1, 500)
    store = sim.nodes["a"].store
    await table.add("set", old)
    await table.set_field("hash", "f", [old])
    await table.set("zoe", 1)
    await store.save("k", "ann", 0, old)
    wallet("cents")
    scan = table.items()
    for read in (
        partial(table.get, "ann"),
        partial(table.pop, "ann"),
        partial(table.setdefault, "ann", 1),
        partial(table.update, "ann", str),
        partial(table.add, "set", 1),
        partial(table.is_member, "set", 1),
        partial(table.get_field, "hash", "f"),
        partial(store.load, "k", "ann"),
        partial(anext, table.values()),
        *[partial(anext, scan)] * 3,
    ):
        with pytest.raises(DecodeError, match=RENAME):
            await read()
    assert await anext(scan) == ("zoe", 1)
    wallet("amount")
    assert (await table.get("ann")).amount == 500


@once
async def test_an_old_node_refuses_the_row_of_a_node_that_has_started_later(sim):
    table, new = await deploy(sim, "cents"), wallet("amount")
    later = await sim.start("b", store=STORE)
    await later.store.table("t").set("bob", new(2, 500))
    wallet("cents")
    with pytest.raises(DecodeError, match=RENAME):
        await table.update("bob", lambda same: same)


@once
async def test_the_remedy_needs_no_restart(sim):
    table = await deploy(sim, "amount", "cents")
    with pytest.raises(DecodeError, match=RENAME):
        await table.get("ann")
    wallet("")
    await sim.start("script", store=STORE)
    cls = wallet("cents")
    assert await table.get("ann") == cls(1, 0)


@pytest.mark.parametrize("use", ["set", "save", "get"])
@once
async def test_a_class_that_is_imported_after_the_start_is_recorded(sim, use):
    store = (await sim.start("a", store=STORE)).store
    await store.table("t").set("ann", 1)
    value = wallet("amount")()
    if use == "get":
        await store.table("t").get("ann")
        await eventually(lambda: sets_in(sim))
    elif use == "set":
        await store.table("t").set("ann", value)
    else:
        await store.save("k", "ann", 0, value)
    assert sets_in(sim) == [["amount", "id"]]


@once
async def test_a_node_starts_on_a_full_disk_and_still_checks(sim):
    await deploy(sim, "amount")
    sim.store(STORE).fill()
    cls = wallet("cents " + " ".join(f"padding{n}" for n in range(250)))
    for n in range(20):
        register(make_dataclass(f"Large{n}", list(cls.__dataclass_fields__)))
    table = (await sim.restart("a")).store.table("t")
    assert len(sets_in(sim)) == 1
    with pytest.raises(DecodeError, match=RENAME):
        await table.get("ann")
    with pytest.raises(StoreFull):
        await table.set("bob", cls())
    sim.store(STORE).heal()
    await table.set("bob", cls())
    assert len(sets_in(sim)) == 2


@once
async def test_a_failed_read_of_the_history_is_an_error(sim):
    table = await deploy(sim, "amount", "cents")
    await table.set("aaa", 1)
    scan = table.values()
    assert await anext(scan) == 1
    sim.store(STORE).down()
    with pytest.raises(StoreDown):
        await anext(scan)
    sim.store(STORE).up()
    with pytest.raises(DecodeError, match=RENAME):
        await anext(scan)


@once
async def test_saves_that_wait_for_the_history_fail_together(sim):
    async def save(key):
        with pytest.raises(StoreDown) as failure:
            await sim.nodes["a"].store.save("k", key, 0, 1)
        assert failure.value.outcome == "not done"

    await deploy(sim, "amount")
    wallet("amount fee")
    sim.store(STORE).down()
    with trio.fail_after(2 * Config().store_timeout):
        async with trio.open_nursery() as nursery:
            for key in range(10):
                nursery.start_soon(save, key)


class Account(Entity, kind="account"):
    value = None

    def dump(self):
        return self.value

    def load(self, value):
        self.value = value

    @call
    async def swap(self, value=None):
        self.value = value or self.value
        await self.save()
        return self.value


@once
async def test_an_entity_does_not_load_a_renamed_field(sim):
    async def swap(names, *values):
        cls = wallet(names)
        node = await sim.start("a", entities=[Account], store=STORE)
        try:
            value = cls(*values) if values else None
            return await node.entity(Account, "ann").call(Account.swap, value)
        finally:
            await sim.stop("a")

    await swap("amount", 1, 500)
    with pytest.raises(RemoteFault, match=RENAME):
        await swap("cents")
    assert (await swap("amount")).amount == 500
    await sim.start("script", store=STORE)
    wallet("")
    await sim.restart("script")
    assert (await swap("gift")).id == 1


@once
async def test_a_durable_entity_does_not_migrate_a_renamed_field(sim):
    class Durable(DurableEntity[int], kind="account"):
        @staticmethod
        def migrate(old, version):
            return old.cents

        @call
        def get(self) -> int:
            return self.state

    old = wallet("amount")
    await (await sim.start("a", store=STORE)).store.save("account", "ann", 0, old(1, 5))
    wallet("cents")
    node = await sim.start("b", entities=[Durable], store=STORE)
    with pytest.raises(RemoteFault, match=RENAME):
        await node.entity(Durable, "ann").within(1).call(Durable.get)


@once
async def test_a_check_of_the_next_release_follows_the_history(sim):
    await deploy(sim, "amount")
    [(row,)] = sim.store(STORE).execute("select value from ck_state where key = 'ann'")
    wallet("cents")
    check = NextRelease("account", Account)
    check.follow_classes(read_history(CLASSES, sim.store(STORE)))
    with pytest.raises(DecodeError, match=RENAME):
        check.load("ann", row)


@on_asyncio
async def test_asyncio_and_threads_get_the_error(store_url):
    old = wallet("amount")
    async with aio.create_cluster("a", **HERE, store=store_url) as node:
        await node.store.table("t").set("ann", old(1, 500))
        wallet("cents")
        with pytest.raises(DecodeError, match=RENAME):
            await anext(node.store.table("t").items())
    with blocking.create_cluster("a", **HERE, store=store_url) as node:
        with pytest.raises(DecodeError, match=RENAME):
            node.store.table("t").get("ann")


async def test_concurrent_changes_of_a_history_lose_nothing(postgres_url):
    def change(name, entries):
        if name == "first" and not calls:  # another node commits after this one's read
            trio.from_thread.run(update, "second", trio_token=token)
        calls.append(name)
        return entries | {f"{name} {turn}": []}

    async def update(name):
        work = partial(update_history, "some", partial(change, name))
        return json.loads(await nodes[name].store.database().transact(work))

    token, nodes = trio.lowlevel.current_trio_token(), {}
    async with (
        create_cluster("a", **HERE, store=postgres_url) as nodes["first"],
        create_cluster("b", **HERE, store=postgres_url) as nodes["second"],
    ):
        for turn in 1, 2:  # without a row, and with one
            calls = []
            assert len(await update("first")) == 2 * turn
            assert calls == ["second", "first", "first"]


PROGRAM = """
import enum, sys
from dataclasses import make_dataclass
from clusterkit import DurableEntity, blocking, call, errors, register

store, field, *options = sys.argv[1:]
Wallet = register(make_dataclass("Wallet", [("id", int), (field, int, 0)]))

class Plan(str, enum.Enum):
    PRO = "pro"

if options:
    register(Plan, plain=True)

class Meter(DurableEntity[list[str]], kind="meter"):
    @call
    def use(self, plan: Plan, wallet: Wallet) -> list[str]:
        self.state.append(f"{plan}")
        return self.state

try:
    with blocking.create_cluster(
        "host", port=0, cookie="test", entities=[Meter], store=store
    ) as node:
        print("ready", flush=True)
        for line in sys.stdin:
            print(eval(line), flush=True)
except errors.StoreError as error:
    print(error, flush=True)
"""


USE = "node.entity(Meter, 'ann').within(30).call(Meter.use, Plan.PRO, Wallet(1))"
TABLE = "node.store.table('t')"


@pytest.fixture
def start(store_url, tmp_path):
    """A function that runs `PROGRAM` on a release, and returns the process and its first line."""

    def start(package, *words):
        process = subprocess.Popen(
            [sys.executable, tmp_path / "program.py", store_url, *words],
            env=os.environ | {"PYTHONPATH": str(package)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        return stack.enter_context(process), process.stdout.readline()

    (tmp_path / "program.py").write_text(PROGRAM)
    with ExitStack() as stack:
        yield start


def ask(process, code):
    print(code, file=process.stdin, flush=True)
    return process.stdout.readline().strip()


def test_it_works_beside_the_previous_release(previous_release, start):
    new, _ = start(TOP, "note")
    assert ask(new, USE) == "['Plan.PRO']"
    ask(new, f"{TABLE}.set('ann', Wallet(1, 500))")
    # Without the entry `=members`, that release would refuse the store for its enum.
    old, first_line = start(previous_release, "note")
    assert first_line == "ready\n"
    assert ask(old, f"{TABLE}.get('ann').note") == "500"
    new.communicate()
    assert ask(old, USE) == "['Plan.PRO', 'Plan.PRO']"
    ask(old, f"{TABLE}.set('bob', Wallet(2, 700))")
    new, first_line = start(TOP, "note")
    assert first_line == "ready\n"
    assert ask(new, f"{TABLE}.get('bob').note") == "700"


def test_a_store_without_it_opens_once_its_enums_are_plain(
    release_without_members, start
):
    old, _ = start(release_without_members, "note")
    assert ask(old, USE) == "['pro']"
    ask(old, f"{TABLE}.set('ann', Wallet(1, 500))")
    old.communicate()
    assert "plain values for __main__.Plan" in start(TOP, "gift")[1]
    new, first_line = start(TOP, "gift", "plain")
    assert first_line == "ready\n"
    assert ask(new, f"{TABLE}.get('ann').id") == "1"
    assert ask(new, USE) == "['pro', 'pro']"
