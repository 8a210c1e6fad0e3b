"""Processes that are killed, frozen and forked; a file that is full or moved away."""

import fcntl
import random
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from clusterkit.errors import StoreDown
from tests.store.nodes import ROUNDS, node_with

ROOT = Path(__file__).parents[2]
PROGRAM = [sys.executable, "-m", "tests.store.programs"]
OWN_MOUNTS = ["unshare", "--user", "--map-root-user", "--mount", "--"]


def killed_savers(url, names):
    """Return the acknowledged keys of each process, by the name of its table."""
    savers = {}
    with ExitStack() as stack:
        for name in names:
            command = [*PROGRAM, "save_forever", url, name]
            savers[name] = stack.enter_context(
                subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=ROOT)
            )
            stack.callback(savers[name].kill)
        printed = {
            name: [next(saver.stdout) for _ in range(random.randint(1, 500))]
            for name, saver in savers.items()
        }
        for name, saver in savers.items():
            saver.kill()
            printed[name] += saver.stdout
    return {name: set(map(str.strip, lines)) for name, lines in printed.items()}


@pytest.mark.timeout(120 + 10 * ROUNDS)
async def test_killed_processes_lose_no_acknowledged_save(sqlite_url):
    acknowledged = {}
    for n in range(ROUNDS or 1):
        acknowledged |= killed_savers(sqlite_url, [f"a{n}", f"b{n}"])
    async with node_with(sqlite_url) as node:
        for name, keys in acknowledged.items():
            assert keys <= {key async for key in node.store.table(name)}
        assert await node.store.database().read("pragma integrity_check") == [("ok",)]


def test_a_full_disk_loses_nothing_and_a_read_only_one_is_refused(tmp_path):
    trial = [*OWN_MOUNTS, "mount", "-t", "tmpfs", "tmpfs", tmp_path]
    if not shutil.which("unshare") or subprocess.call(trial):
        pytest.skip("this user cannot mount a tmpfs")
    subprocess.run([*OWN_MOUNTS, *PROGRAM, "fill", tmp_path], check=True, cwd=ROOT)


def test_a_forked_child_and_its_parent_both_keep_their_saves(store_url):
    subprocess.run([*PROGRAM, "fork", store_url], check=True, cwd=ROOT, timeout=90)


async def test_a_save_behind_a_frozen_writer_is_given_up_for_good(sqlite_url):
    async with node_with(sqlite_url) as node:
        with Path(f"{sqlite_url}-turn").open() as turn:  # noqa: ASYNC230
            fcntl.flock(turn, fcntl.LOCK_EX)
            assert await node.store.load("k", "a") == (0, None)
            node.store.database().timeout = 0.05
            for _ in range(3):
                with pytest.raises(StoreDown) as caught:
                    await node.store.save("k", "a", 0, 1)
                assert caught.value.outcome == "not done"
        node.store.database().timeout = 30
        await node.store.save("k", "a", 0, 2)


async def test_no_save_into_a_moved_file_is_acknowledged(tmp_path):
    file, away = tmp_path / "app.db", tmp_path / "away.db"
    async with node_with(file) as node:
        database = node.store.database()
        version = await node.store.save("k", "a", 0, 1)
        database.timeout = 0.1
        while file.exists():
            with pytest.raises(StoreDown):
                await database.transact(lambda _: file.rename(away))
        file.touch()
        with pytest.raises(StoreDown):
            await node.store.save("k", "a", version, 2)
        away.replace(file)
        database.timeout = 30
        await node.store.save("k", "a", version, 3)
