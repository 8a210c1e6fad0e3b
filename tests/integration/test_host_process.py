"""A node works in a process that other libraries have patched, and takes off its own patches."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

MODES = "plain", "tick", "real_asyncio"


def run(name, *args):
    command = [sys.executable, Path(__file__).with_name(f"{name}_program.py"), *args]
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=100, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.parametrize(
    ("front", "store"),
    [
        ("loop", "sqlite"),
        ("trio", "sqlite"),
        ("blocking", "sqlite"),
        ("thread", "sqlite"),
        ("uvloop", "postgres"),
    ],
)
def test_calls_sagas_and_timeouts_work_under_freezegun(front, store, request):
    assert run("frozen", front, request.getfixturevalue(f"{store}_url")) == [
        f"{moment} {mode}" for moment in ("before", "after") for mode in MODES
    ]


def test_timers_work_if_freezegun_is_imported_after_the_start():
    assert run("late_freeze") == ["frozen", "beside", "alone", "thawed"]


@pytest.mark.parametrize(
    ("package", "front"),
    [
        ("nest_asyncio2", "loop"),
        ("nest_asyncio2", "blocking"),
        ("nest_asyncio", "loop"),
    ],
)
def test_a_nested_loop_works_or_gets_the_remedy(package, front, sqlite_url):
    if package == "nest_asyncio" and sys.version_info >= (3, 12):
        pytest.skip("it does not know the tasks of this Python")
    *answers, end = run("nested", package, front, sqlite_url)
    assert (len(answers), end) == (16, "ended")
    assert {*answers} == {"done", "refused"}
    assert {*answers[12:]} == {"done"}
    if front == "loop":  # only a loop that holds up the node cannot wait for it
        assert {answers[0], answers[4], *answers[8:]} == {"done"}
        assert answers[5] == ("refused" if sys.version_info >= (3, 12) else "done")


IN_BOTH = {
    "BaseDatabaseWrapper.ensure_connection",
    "BaseDatabaseWrapper._prepare_cursor",
    "CacheHandler.create_connection",
    "ConnectionHandler.create_connection",
    "trio._threads.start_thread_soon",
}
PATCHES = {
    "trio": {*IN_BOTH, "SystemClock.current_time"},
    "loop": {
        *IN_BOTH,
        "AsyncIOBackend.run_sync_in_worker_thread",
        "logger.filter",
        "loop.call_at",
        "loop.call_later",
        "loop.run_in_executor",
        "hooks",
    },
}
if sys.version_info < (3, 12, 6):
    PATCHES["loop"].add("asyncio.futures._convert_future_exc")


@pytest.mark.parametrize("front", PATCHES)
def test_each_patch_ends_with_the_last_node(front, tmp_path):
    seen = json.loads(*run("overlapping", front, tmp_path))
    assert {*seen["both"]} == {*seen["second"]} == {"gc", *PATCHES[front]}
    assert seen["none"] == []
