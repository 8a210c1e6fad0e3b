"""What the owner of a key does for an operator: read, write, rewrite, delete and end."""

from __future__ import annotations

import logging
import sqlite3
from contextlib import closing, nullcontext, suppress
from functools import partial

import pytest
import trio

from clusterkit import Config, call, cast, create_cluster
from clusterkit.errors import (
    CallTimeout,
    ConfigError,
    DecodeError,
    NewerState,
    Rejected,
    RemoteFault,
    Stale,
    StoreDown,
)
from clusterkit.inspection.sender import ask
from clusterkit.testing import simulated
from clusterkit.testing.sim import STORE
from tests.store.nodes import node_with

from .repairs import Account, AioAccount, Cart, hosts, key_at, request, row

once = simulated(seeds=[0])
OLD = b'{"version":1,"state":{"euros":3}}'


def active(host):
    return list(host._runtime.registry.table.keys() & {"payments/ann", "cart/ann"})


@once
async def test_an_edit_is_a_turn_that_durable_tasks_survive_and_watchers_see(
    sim, caplog
):
    web, _ = await hosts(sim)
    ann = web.entity(Account, "ann")
    await ann.call(Account.add, 5)
    await ann.call(Account.plan)
    async with ann.subscribe(Account.balance) as events:
        await anext(events)
        shown = await request(web, "read")
        assert shown["data"] == row(5)
        edit = {"revision": shown["revision"], "strict": True}
        done = await request(web, "write", data=row(777123), **edit)
        with trio.fail_after(1):
            assert "777123" in repr(await anext(events))
    assert done["outcome"] == "replaced"
    latest = await request(web, "read")  # the task's next attempt is a commit, too
    assert shown["revision"] < done["revision"] <= latest["revision"]
    assert await ann.call(Account.add, 1) == 777124
    assert await ann.call(Account.is_working)
    marks = sim.store("app.db").execute(
        "select attempt, unfinished, crashes from ck_task"
    )
    assert marks == [(2, 1, 0)]
    with pytest.raises(Stale, match=f"has changed since revision {shown['revision']}"):
        await request(web, "write", data=row(9), **edit)
    [line] = [r.getMessage() for r in caplog.records if r.levelno >= logging.WARNING]
    who = "client=client-0123abcd user=root@laptop"
    assert line == f"entity_written entity=payments/ann action=write {who}"


class Doubled(Account, kind="payments", version=2):
    async def init(self) -> None:
        self.double = 2 * self.state.cents

    @call
    def both(self) -> tuple[int, int]:
        return self.state.cents, self.double


@simulated(seeds=range(3))
async def test_no_call_sees_what_init_has_derived_from_the_state_before_an_edit(sim):
    web, _ = await hosts(sim, entities=[Doubled])
    ann, seen = web.entity(Doubled, "ann"), set()
    await ann.call(Doubled.plan)

    async def read():
        while 12 not in seen:
            cents, double = await ann.call(Doubled.both)
            assert double == 2 * cents
            seen.add(cents)

    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(read)
        for cents in range(1, 13):  # more edits than the task has attempts
            await request(web, "write", data=row(cents))
    assert await ann.call(Doubled.is_working)


@once
async def test_a_row_is_checked_and_starts_no_entity(sim):
    web, a = await hosts(sim)
    for data, error, text in [
        (row("5"), DecodeError, r"not fit Account: state\.cents: .*int"),
        (row(5, version=3), NewerState, "version 3"),
        (b"{oops", DecodeError, "damaged"),
        (
            row(5, lines=[{"sku": "", "skew": 1}]),
            DecodeError,
            "Line has no field 'skew'",
        ),
    ]:
        with pytest.raises(error, match=text):
            await request(web, "write", data=data, strict=True)
    assert await request(web, "read") == {"node": "a", "revision": 0, "data": None}
    outcomes = [await request(web, "write", data=OLD, revision=0) for _ in range(2)]
    assert [one["outcome"] for one in outcomes] == ["created", "unchanged"]
    with pytest.raises(Stale, match="has a value already"):
        await request(web, "write", data=row(1), revision=0)
    await request(web, "write", data=row(1, plan="paid"))  # of a newer release
    await request(web, "write", data=row(2, plan="paid"), strict=True)
    assert (await request(web, "read"))["data"] == row(2, plan="paid")
    assert not active(a)


@once
async def test_a_row_that_cannot_be_loaded_is_read_repaired_or_deleted(sim):
    web, a = await hosts(sim)
    for key in ("ann", "bob"):
        await a.store.save_encoded("payments", key, 0, row("broken"))
    async with trio.open_nursery() as nursery:

        async def waits_for_the_repair():
            assert await web.entity(Account, "ann").call(Account.get) == 7

        nursery.start_soon(waits_for_the_repair)
        await trio.sleep(1)
        shown = await request(web, "read")
        assert shown["data"] == row("broken")
        await request(
            web, "write", data=row(7), revision=shown["revision"], strict=True
        )
    with pytest.raises(DecodeError):
        await request(web, "rewrite", "payments/bob")
    assert (await request(web, "delete", "payments/bob"))["existed"]


@once
async def test_a_rewrite_saves_only_an_outdated_row(sim):
    web, a = await hosts(sim)
    for key in ("ann", "bob"):
        await a.store.save_encoded("payments", key, 0, OLD)
    assert await web.entity(Account, "bob").call(Account.get) == 300
    for name in ("payments/ann", "payments/bob"):
        assert [await request(web, "rewrite", name) for _ in range(2)] == [True, False]
        assert (await request(web, "read", name))["data"] == row(300)
    assert not await request(web, "rewrite", "payments/nobody")
    with pytest.raises(ConfigError, match="Cart has no typed state"):
        await request(web, "rewrite", "cart/ann")


@once
async def test_a_plain_entity_saves_before_its_row_is_replaced(sim):
    web, a = await hosts(sim)
    cart = web.entity(Cart, "ann")
    await cart.call(Cart.add, 5)
    with pytest.raises(Stale):  # its last save comes first
        await request(web, "write", "cart/ann", data=a.store.encode(9), revision=0)
    assert await cart.call(Cart.add, 1) == 6
    await request(web, "write", "cart/ann", data=a.store.encode(9))
    assert await cart.call(Cart.add, 1) == 10
    with pytest.raises(DecodeError):
        await request(web, "write", "cart/ann", data=row(1))
    assert (await request(web, "delete", "cart/ann"))["existed"]
    assert await cart.call(Cart.add, 0) == 0


@once
async def test_an_entity_without_a_store_is_ended_with_its_value_or_deleted(sim):
    cart = await sim.entity(Cart, "ann", store=None)
    node = sim.nodes["cart"]
    await cart.call(Cart.add, 5)
    assert (await request(node, "end", "cart/ann"))["ended"]
    assert await cart.call(Cart.add, 1) == 6
    assert (await request(node, "delete", "cart/ann"))["existed"]
    assert await cart.call(Cart.add, 0) == 0


@pytest.mark.parametrize("by_program", [False, True])
@once
async def test_a_delete_removes_all_rows_of_the_key_and_no_others(sim, by_program):
    web, _ = await hosts(sim)
    for key in ("ann", "anna"):
        account = web.entity(Account, key)
        await account.idempotent("once").call(Account.add, 5)
        await account.call(Account.plan)
        await account.post(Account.fail)
    await trio.sleep(0.3)
    if by_program:
        assert await web.store.delete("payments", "ann")
    else:
        counts = await request(web, "delete")
        assert counts.pop("answers") >= 2
        assert counts == {"existed": True, "reminders": 1, "tasks": 1, "posts": 1}
    assert not await web.entity(Account, "ann").call(Account.is_working)
    assert await web.entity(Account, "ann").call(Account.get) == 0
    for table in (
        "reminder",
        "task",
        "post",
        "answer",
        "state where value is not null",
    ):
        found = sim.store("app.db").execute(f"select kind, key from ck_{table}")
        keys = {
            key.split("\n")[0] for kind, key in found if kind.startswith("payments")
        }
        # The numbers of open calls stay.
        assert keys == ({"ann", "anna"} if table == "answer" else {"anna"})


@once
async def test_a_kind_without_a_host_is_read_and_deleted_at_the_node_that_is_asked(sim):
    web = await sim.start("web", store="app.db")
    await web.store.save_encoded("payments", "ann", 0, row(1))
    assert (await request(web, "read"))["data"] == row(1)
    await web.store.save_encoded("payments", "bob", 0, row(1))
    assert (await request(web, "delete"))["existed"]
    assert not (await request(web, "delete"))["existed"]


@pytest.mark.parametrize(
    ("cls", "how"),
    [
        *((Account, how) for how in ("sleep", "nursery", "twice", "turn")),
        *((AioAccount, how) for how in ("sleep", "twice")),
    ],
)
@once
async def test_an_entity_that_hangs_is_ended_and_its_turn_undone(sim, cls, how):
    [ann, node] = await sim.entity(cls, "ann"), sim.nodes["payments"]
    await ann.call(cls.add, 5)

    async def hangs():
        with (
            nullcontext()
            if how == "turn"
            else pytest.raises(RemoteFault, match="has ended")
        ):
            await ann.call(cls.hang, how)

    async def waits():
        assert await ann.call(cls.add, 1) == 6

    async with trio.open_nursery() as nursery:
        nursery.start_soon(hangs)
        await trio.sleep(0.1)
        with pytest.raises(CallTimeout, match="is busy, so nothing was changed"):
            await request(node, "write", data=row(99, version=1, euros=1))
        nursery.start_soon(waits)
        handler = "stuck" if how == "turn" else "hang"
        ended = {"node": "payments", "ended": True, "handler": handler}
        assert await request(node, "end") == ended


@once
async def test_an_entity_that_hangs_is_deleted(sim):
    web, _ = await hosts(sim)
    ann = web.entity(Account, "ann")
    assert await request(web, "end") == {"node": "a", "ended": False, "handler": None}
    await ann.call(Account.add, 5)
    await ann.post(Account.hang)
    await trio.sleep(0.1)
    assert (await request(web, "delete"))["posts"] == 1
    assert await ann.call(Account.get) == 0


@pytest.mark.parametrize("operation", ["write", "end"])
@once
async def test_a_request_follows_a_key_that_its_task_holds_on_the_old_host(
    sim, operation
):
    web, _, b = await hosts(sim, "ab")
    key = key_at(web, "b")
    account, name = web.entity(Account, key), f"payments/{key}"
    await account.call(Account.plan)
    b.set_online(False)
    await trio.sleep(3)
    assert web.owner(key, kind="payments").id == "a"
    assert (await request(web, "read", name))["node"] == "b"
    assert b._runtime.registry.get(name).has_tasks()
    if operation == "end":
        assert (await request(web, "end", name))["node"] == "b"
    else:
        await request(web, "write", name, data=row(8))
        assert await account.call(Account.get) == 8
    assert await account.call(Account.is_working)


@once
async def test_a_write_whose_outcome_is_unknown_is_logged_too(sim, caplog):
    web, a = await hosts(sim, config=Config(store_timeout=1))
    sim.store("app.db").delay_commits(1, up_to=30)
    with pytest.raises(StoreDown) as raised:
        await request(web, "write", data=row(1))
    assert raised.value.outcome == "unknown"
    assert (
        "entity_written entity=payments/ann action=write outcome=unknown" in caplog.text
    )
    assert not a._runtime.registry.get("_entities").server._host.repairs


@once
async def test_a_node_that_shows_no_values_gives_no_row(sim):
    web, _ = await hosts(sim, config=Config(show_values=False))
    with pytest.raises(Rejected, match="a shows no values"):
        await request(web, "read")


async def test_the_files_of_sqlite_keep_nothing_of_a_deleted_value(tmp_path, caplog):
    def files():
        return b"".join(path.read_bytes() for path in tmp_path.iterdir())

    path = tmp_path / "app.db"
    async with create_cluster("a", port=0, cookie="test", store=path) as node:
        version = 0
        for n in (20_000, 1):  # the first takes pages of its own
            version = await node.store.save(
                "customer", "ann", version, "Elm Street" * n
            )
        with closing(sqlite3.connect(path, isolation_level=None)) as reader:
            reader.execute("begin")
            reader.execute("select * from ck_state").fetchall()
            await node.store.delete("customer", "ann")
            assert "store_log_kept" in caplog.text
            reader.execute("commit")
            await node.store.delete("customer", "ann")
            assert b"Elm Street" not in files()


async def test_an_edit_and_a_delete_on_both_engines(store_url):
    async def patiently(operation, **arguments):
        return await ask(
            node._runtime, operation, "payments/ann", arguments, timeout=60
        )

    async with node_with(store_url, entities=[Account]) as node:
        ann = node.entity(Account, "ann")
        await ann.idempotent("once").call(Account.add, 5)
        await ann.call(Account.plan)
        shown = await patiently("read")
        await patiently("write", data=row(8), revision=shown["revision"])
        assert await ann.call(Account.get) == 8
        await ann.post(Account.hang)
        counts = await patiently("delete")
        assert counts.pop("answers") >= 1
        assert counts == {"existed": True, "reminders": 1, "tasks": 1, "posts": 1}
        assert await ann.idempotent("once").call(Account.add, 6) == 6


@once
async def test_the_tasks_and_posts_of_a_deleted_entity_do_not_bring_it_back(sim):
    class Counted(Account, kind="payments", version=2):
        async def init(self):
            self.state.cents += 1

    ann = await sim.entity(Counted, "ann")
    await ann.call(Counted.plan)
    await ann.post(Counted.hang)
    await trio.sleep(0.1)
    await request(sim.nodes["payments"], "delete")
    await trio.sleep(40)
    assert (await request(sim.nodes["payments"], "read"))["data"] is None


@once
async def test_a_cast_that_arrives_during_an_edit_waits_for_it(sim):
    class Late(Account, kind="payments", version=2):
        @cast
        def give(self, n: int):
            self.state.cents += n

    ann, node = await sim.entity(Late, "ann"), sim.nodes["payments"]
    sim.store(STORE).latency(0.1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(request, node, "write", data=row(7), revision=0))
        await trio.sleep(0.05)
        await node.cast("payments/ann", "give", 1)
    assert await ann.call(Late.get) == 8


@pytest.mark.parametrize("where", ["init", "terminate", "beside", "stubborn"])
@once
async def test_a_plain_entity_is_ended_wherever_it_hangs(sim, where):
    hangs = {where}

    class Stuck(Cart, kind="cart"):
        async def init(self):
            await self.pass_by("init")

        async def terminate(self, reason):
            await self.pass_by("terminate")

        @cast(concurrent=True)
        async def beside(self):
            await self.pass_by("beside")

        @cast
        async def stubborn(self):
            while "stubborn" in hangs:
                with suppress(BaseException):
                    await trio.sleep(0.1)

        async def pass_by(self, place):
            if place in hangs:
                await trio.sleep_forever()

    cart, node = await sim.entity(Stuck, "ann"), sim.nodes["cart"]
    await cart.cast(Stuck.beside)
    await cart.cast(Stuck.stubborn)
    await trio.sleep(0.1)
    try:
        if where == "stubborn":
            with pytest.raises(
                CallTimeout, match=r"not end: its code at .*restart cart"
            ):
                await request(node, "end", "cart/ann")
        else:
            assert (await request(node, "end", "cart/ann"))["handler"] == where
    finally:
        hangs.clear()
    assert await cart.call(Stuck.add, 1) == 1
