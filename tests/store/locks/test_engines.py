"""Locks, semaphores and jobs on real SQLite and PostgreSQL."""

import re
import signal
import subprocess
import sys
from contextlib import asynccontextmanager

import pytest
import trio

from clusterkit.errors import LockLost, LockTimeout, SizeDiffers
from clusterkit.locks import queue_sql
from clusterkit.locks.terms import lock_options
from clusterkit.store.sweep import sweep
from tests.docs.checkouts import ROOT, run_python
from tests.marks import also_pooled
from tests.promises import Promise
from tests.store.locks.holder_process import FENCED, write
from tests.store.locks.holders import holding, is_free, take, waiting
from tests.store.nodes import ROUNDS, node_with, together
from tests.waiting import until


@Promise("lock-is-exclusive")
@Promise("lock-waiters-in-order")
@also_pooled
async def test_readers_share_and_do_not_pass_a_waiting_writer(store_url):
    async with node_with(store_url) as a, node_with(store_url, "b") as b:
        name = "a/b @'%\n鍵".ljust(1022)
        readers = [await holding(n, n.lock(name, shared=True)) for n in (a, b)]
        assert not await is_free(a, name)
        writer = await waiting(b, b.lock(name))
        late = await waiting(a, a.lock(name, shared=True))
        status = await a.lock(name).status()
        assert [h.token for h in status.holders] == [r.grant.token for r in readers]
        assert [(w.node, w.shared) for w in status.waiters] == [
            ("b", False),
            ("a", True),
        ]
        for reader in readers:
            assert writer.grant is None
            await reader.leave()
        await writer.granted.wait()
        assert late.grant is None
        await writer.leave()
        await late.leave()
        assert readers[1].grant.token < writer.grant.token < late.grant.token


@Promise("lock-is-exclusive")
async def test_a_semaphore_has_one_size_while_it_is_in_use(store_url):
    async with node_with(store_url) as node:
        gpu = node.semaphore("x", size=2, timeout=0)
        holders = [await holding(node, gpu) for _ in range(2)]
        with pytest.raises(LockTimeout):
            await take(gpu)
        with pytest.raises(SizeDiffers, match="size 2, not 3"):
            await take(node.semaphore("x", size=3))
        assert await is_free(node, "x")
        status = await gpu.status()
        assert (status.size, len(status.holders), status.waiters) == (2, 2, ())
        for holder in holders:
            await holder.leave()
        status = await gpu.status()
        assert (status.size, status.holders) == (None, ())
        await take(node.semaphore("x", size=3, timeout=0))


@Promise("lock-is-exclusive")
@Promise("fencing-token-grows")
@also_pooled
async def test_contending_writers_never_overlap(store_url):
    tokens = []

    async def work(node):
        for _ in range(3 + 20 * ROUNDS):
            async with node.lock("x") as grant:
                tokens.append(grant.token)
                await trio.sleep(0.002)
                assert tokens[-1] == grant.token

    async with node_with(store_url) as a, node_with(store_url, "b") as b:
        assert await together(*map(work, (a, a, b, b))) == [None] * 4
    assert tokens == sorted(set(tokens))


async def sql(node, statement):
    return await node.store.database().transact(lambda t: t.execute(statement))


@Promise("lock-is-exclusive")
@pytest.mark.parametrize("left", [900_000, 20_000, 0])
async def test_a_claim_counts_until_its_last_moment(store_url, left):
    def take_over(transaction):
        queue_sql.join(options, queue_sql.Owner("1", "a"), (), transaction)
        ends = "update ck_claim set expires = {now} + :left returning expires"
        [(expires,)] = transaction.execute(ends, left=left)
        place = queue_sql.join(options, queue_sql.Owner("2", "b"), (), transaction)
        [(now,)] = transaction.execute("select {now}")
        return place.is_granted, now >= expires

    options = lock_options("x", 30, 0, shared=False, reentrant=False)
    async with node_with(store_url) as node:
        is_granted, is_over = await node.store.database().transact(take_over)
    assert is_over if is_granted else left


@Promise("lock-is-exclusive")
@pytest.mark.parametrize("size", [None, 2], ids=["lock", "semaphore"])
async def test_a_place_is_taken_until_its_lease_ends_by_the_store(store_url, size):
    async with node_with(store_url) as node:
        lock = node.semaphore("x", size=size) if size else node.lock("x")
        [(asked,)] = await sql(node, "select {now}")
        for _ in range(size or 1):
            await holding(node, lock)
        for expires, now in await sql(node, "select expires, {now} from ck_claim"):
            assert asked <= expires - 30_000_000 <= now
        # The first holder has died, and its lease is nearly over.
        [(expires,)] = await sql(
            node,
            """update ck_claim set owner = 'f b', expires = {now} + 150000
            where ticket = (select min(ticket) from ck_claim) returning expires""",
        )
        await holding(node, lock)
        [(now,)] = await sql(node, "select {now}")
        assert now >= expires
        await sweep(node.store.database())
        assert len((await lock.status()).holders) == (size or 1)
        assert (await waiting(node, lock)).grant is None


@Promise("lock-waiters-in-order")
async def test_nodes_enter_in_their_order(store_url):
    async with (
        node_with(store_url) as a,
        node_with(store_url, "b") as b,
        node_with(store_url, "c") as c,
    ):
        line = [await holding(b, b.lock("x"))]
        line += [await waiting(node, node.lock("x")) for node in (c, a, b)]
        while line:
            await until(lambda: any(one.grant for one in line))
            assert [one for one in line if one.grant] == line[:1]
            await line.pop(0).leave()


@Promise("fencing-token-grows")
async def test_tokens_grow_without_the_row_and_after_a_clock_that_was_ahead(store_url):
    async with node_with(store_url) as node:
        tokens = [await take(node.lock("x")) for _ in range(2)]
        await sql(node, "delete from ck_lock")  # as the sweep does
        tokens.append(await take(node.lock("x")))
        ahead = "update ck_lock set last = last + 3600000000 returning last"
        tokens += (await sql(node, ahead))[0]
        await sweep(node.store.database())
        tokens += [await take(node.lock("x")) for _ in range(2)]
    assert tokens == sorted(set(tokens))


@asynccontextmanager
async def holder_process(url, name):
    command = [sys.executable, "-m", "tests.store.locks.holder_process", url, name]
    process = await trio.lowlevel.open_process(
        command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    try:
        async with process.stdin, process.stdout:
            yield process
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()


async def test_killed_and_frozen_holders_are_replaced_and_fenced(store_url):
    def create(transaction):
        transaction.execute("create table ck_report (id {i}, fence {i}, body text)")
        transaction.execute("insert into ck_report values (1, 0, '')")

    async def strike(process, number):
        token = int(await process.stdout.receive_some())
        process.send_signal(number)
        return token

    async with (
        node_with(store_url) as node,
        holder_process(store_url, "killed") as killed,
        holder_process(store_url, "frozen") as frozen,
    ):
        await node.store.database().transact(create)
        first = await strike(killed, signal.SIGKILL)
        second = await strike(frozen, signal.SIGSTOP)
        assert await take(node.lock("killed")) > first
        async with node.lock("frozen") as grant:
            assert grant.token > second
            assert await write(node, grant.token)
            await frozen.stdin.send_all(b"\n")
            frozen.send_signal(signal.SIGCONT)
            said = b"".join([chunk async for chunk in frozen.stdout])
            assert said.split() == [b"refused", b"LockLost"]
            [holder] = (await node.lock("frozen").status()).holders
            assert holder.token == grant.token


def test_the_fence_is_that_of_the_docs():
    page = (ROOT / "docs/how-to/only-one-at-a-time.md").read_text()
    assert FENCED.replace("ck_", "") in page


@Promise("lock-is-exclusive")
async def test_a_frozen_server_cancels_the_block(postgres, postgres_url):
    async with node_with(postgres_url) as node:
        holder = await holding(node, node.lock("x", ttl=1))
        with postgres.frozen():
            await holder.over.wait()
        assert isinstance(holder.error, LockLost)
        assert await take(node.lock("x")) > holder.grant.token


@Promise("lock-is-exclusive")
async def test_a_lock_outlives_a_crash_of_the_server(postgres, postgres_url):
    async with node_with(postgres_url) as node:
        holder = await holding(node, node.lock("x"))
        await trio.to_thread.run_sync(postgres.restart, signal.SIGQUIT)
        assert not await is_free(node)
        await holder.leave()
        assert await is_free(node)


def test_the_nightly_example_sends_one_mail(store_url):
    run = run_python("docs/examples/nightly.py", store_url)
    assert (run.returncode, run.stderr) == (0, "")
    assert re.fullmatch(r"\w+ sends the mail .*\nall 3 nodes know .*\n", run.stdout)
