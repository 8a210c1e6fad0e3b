"""Leases on SQLite, when processes have different monotonic clocks."""

import os
import shutil
import sqlite3
import subprocess
import sys
import time
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path

import pytest
import trio

from clusterkit.errors import LockTimeout
from clusterkit.store.sqlite import lease_clock
from clusterkit.store.sweep import sweep
from tests.store.nodes import node_with

HOUR = 3_600_000_000
OWN_CLOCK = ["unshare", "--user", "--map-root-user", "--time", "--fork", "--kill-child"]


async def is_free(node, name):
    try:
        async with node.lock(name, timeout=0):
            return True
    except LockTimeout:
        return False


async def contend(url):
    """Hold one lock, sweep, and print whether another is free; end with the input."""
    async with node_with(url, "inner") as node, node.lock("inner", ttl=600):
        await sweep(node.store.database())
        os.write(1, b"%r" % await is_free(node, "outer"))
        await trio.lowlevel.wait_readable(0)


async def kill(process):
    process.kill()  # unshare ignores SIGTERM


@asynccontextmanager
async def contender(url, seconds):
    command = [*OWN_CLOCK, f"--monotonic={seconds}"]
    if not shutil.which("unshare") or subprocess.call([*command, "true"]):  # noqa: ASYNC221
        pytest.skip("this user cannot make a time namespace")
    command += [sys.executable, "-m", "tests.store.test_lease_clock", url]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    run = partial(trio.run_process, command, cwd=Path(__file__).parents[2], **pipes)
    async with trio.open_nursery() as nursery:
        process = await nursery.start(partial(run, deliver_cancel=kill))
        yield (await process.stdout.receive_some()).decode()
        await process.stdin.aclose()


@pytest.mark.parametrize("seconds", [3600, -20])
async def test_a_process_in_a_time_namespace_takes_no_held_lock(sqlite_url, seconds):
    url = f"sqlite:///{sqlite_url}?prefix=shop_"
    async with (
        node_with(url) as node,
        node.lock("outer", ttl=600),
        contender(url, seconds) as was_free,
    ):
        assert (was_free, await is_free(node, "inner")) == ("False", False)


async def test_a_lock_that_was_first_taken_in_a_time_namespace_holds(sqlite_url):
    async with node_with(sqlite_url) as node:
        async with contender(sqlite_url, 3600) as was_free:
            await sweep(node.store.database())
            assert (was_free, await is_free(node, "inner")) == ("True", False)
        assert await is_free(node, "inner")


def execute(path, sql, *values):
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        return connection.execute(sql, values).fetchall()


def claim(path, name, left):
    """Add a claim of 10 minutes that ends so long after the machine's time."""
    expires = lease_clock.MachineClock().now() + left
    row = f"lock/{name}", HOUR // 6, expires
    execute(path, "insert into ck_claim values (?, 1, 'x old', 1, ?, ?)", *row)


@pytest.mark.parametrize("offset", [0, HOUR, -HOUR])
async def test_leases_count_by_the_offset_that_an_older_node_has_stored(
    sqlite_url, offset
):
    async with node_with(sqlite_url) as node:
        sql = "insert into ck_state values ('_clock', '', 1, ?, x'c0')"
        execute(sqlite_url, sql, offset)
        claim(sqlite_url, "old", offset + HOUR // 6)
        await sweep(node.store.database())
        assert not await is_free(node, "old")
        async with node.lock("new", ttl=600):
            sql = "select expires from ck_claim where name = 'lock/new'"
            [(expires,)] = execute(sqlite_url, sql)
            assert 0 < expires - offset - lease_clock.MachineClock().now() <= HOUR // 6


@pytest.mark.parametrize("offset", [HOUR, -HOUR])
async def test_locks_and_sweeps_do_not_move_the_clock_of_a_limits_leases(
    sqlite_url, monkeypatch, offset
):
    monkeypatch.setattr(lease_clock, "_namespace_offset", lambda: offset * 1000)
    async with node_with(sqlite_url) as node:
        database, clock = node.store.database(), lease_clock.MachineClock()
        before = clock.now()
        assert await is_free(node, "any")
        await sweep(database)
        [(now,)] = await database.read("select {now}")
        assert before <= now <= clock.now()


@pytest.mark.parametrize("left", [-1, 100 * HOUR], ids=["expired", "before a reboot"])
async def test_a_dead_claim_holds_nothing(sqlite_url, left):
    async with node_with(sqlite_url) as node:
        claim(sqlite_url, "old", left)
        assert await is_free(node, "old")


def test_the_clock_follows_a_process_into_another_namespace(monkeypatch):
    clock, real = lease_clock.MachineClock(), time.clock_gettime_ns
    before, offset = clock.now(), (lease_clock._namespace_offset() or 0) // 1000 + HOUR
    with monkeypatch.context() as moved:
        ahead = {time.CLOCK_MONOTONIC: HOUR * 1000, time.CLOCK_REALTIME: 0}
        moved.setattr(time, "clock_gettime_ns", lambda it: real(it) + ahead[it])
        moved.setattr(lease_clock, "_namespace_offset", lambda: offset * 1000)
        assert before - 1 <= clock.now() < before + HOUR


if __name__ == "__main__":
    trio.run(contend, sys.argv[1])
