"""`cluster-cli run --reload`, with real processes and a real watcher."""

from __future__ import annotations

import os
import shutil
import signal
import sys
from contextlib import ExitStack, asynccontextmanager, suppress
from math import inf
from subprocess import DEVNULL, PIPE, Popen

import pytest
import trio
import watchfiles

from clusterkit.cli.output.printer import Output
from clusterkit.cli.run import watcher
from clusterkit.cli.run.reloader import Reloader, TemporaryStore
from clusterkit.cli.run.settings import run_settings
from clusterkit.errors import ClusterError, StoreDown
from tests.operation.cli.workers import Run
from tests.signals import insist
from tests.waiting import TIMEOUT

APP = """
import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from clusterkit import aio, call, task

@dataclass
class Count:
    n: int = 0

class Durable(aio.DurableEntity[Count], kind="durable"):
    @call
    async def add(self) -> int:
        self.state.n += STEP
        await self.idles.start()
        return self.state.n

    @task(grace=1000)
    async def idles(self, run) -> None:
        await asyncio.Future()

class Plain(aio.Entity, kind="plain"):
    def __init__(self, step):
        self.n, self.step = 0, step

    def dump(self):
        return self.n

    def load(self, value):
        self.n = value

    @call
    async def add(self) -> int:
        self.n += self.step
        return self.n

async def kinds() -> AsyncIterator[tuple[type[Durable], partial[Plain]]]:
    yield Durable, partial(Plain, STEP)
    await asyncio.sleep(0)
    with Path("closed").open("a") as file:
        file.write(str(STEP))

STEP = """


def write(home, step):
    """Save the module with the size and time that it had, as a quick second save does."""
    (home / "app.new").write_text(f"{APP}{step}\n")
    os.utime(home / "app.new", (1e9, 1e9))
    (home / "app.new").replace(home / "app.py")


@pytest.fixture
def run(home, monkeypatch):
    monkeypatch.chdir(home)
    monkeypatch.setenv("TMPDIR", str(home))

    def kill(popen):
        with suppress(ProcessLookupError):
            os.killpg(popen.pid, signal.SIGKILL)

    with ExitStack() as stack:
        # A shell starts a background job with SIGINT ignored, which children inherit.
        before = signal.signal(signal.SIGINT, signal.default_int_handler)
        stack.callback(signal.signal, signal.SIGINT, before)

        def start(*words):
            command = [sys.executable, "-m", "clusterkit", "run", "foo", "--port", "0"]
            pipes = {"stdin": DEVNULL, "stdout": PIPE, "stderr": PIPE, "text": True}
            popen = Popen([*command, *words], **pipes, start_new_session=True)
            stack.enter_context(popen)
            stack.callback(lambda: popen.returncode is None and kill(popen))
            return Run(popen)

        yield start


@pytest.mark.parametrize("workers", [[], ["--workers", "2"]], ids=["one", "two"])
async def test_entities_keep_their_state_through_a_change(run, home, cli, workers):
    count, keys = 2 if workers else 1, ["durable/a", "plain/a", "durable/b", "plain/b"]
    write(home, 1)
    command = run("--reload", "--entity", "app:kinds", *workers)
    ready = command.ready(count)
    port = ready[0][1].rpartition(":")[2]

    async def added():
        return [(await cli("-p", port, "call", key, "add")).data for key in keys]

    assert await added() == [1] * 4
    if not workers:
        write(home, "(")
        command.logged("waiting_for_change")
    write(home, 5)
    assert command.ready(count) == ready
    assert await added() == [6] * 4

    os.killpg(command.popen.pid, signal.SIGINT)
    assert command.end() == (0, "stopped foo\n")
    log = "".join(command.log)
    assert log.count("reloading file=app.py") == (1 if workers else 2)
    assert log.count("in a temporary one") == 1
    assert ("SyntaxError" in log) is not bool(workers)
    assert (home / "closed").read_text() == "1" * count + "5" * count
    assert not list(home.glob("clusterkit-reload-*"))


def test_a_mistake_in_the_settings_waits_for_a_change_or_for_ctrl_c(run, home):
    file = home / "settings.toml"
    file.write_text('entities = ["missing:Cart"]\nseed_file = "seeds"\n')
    command = run("--reload", "--config", file)
    command.logged("give all hosts the same store")
    command.logged("there is no module missing")
    command.logged("waiting_for_change")
    (home / "new").write_text("prot = 1\n")
    (home / "new").replace(file)
    command.logged("settings.toml.*prot")
    command.logged("waiting_for_change", 2)
    os.killpg(command.popen.pid, signal.SIGINT)
    assert command.end()[0] == 0


async def test_the_temporary_store_ends_with_the_worker_of_a_killed_supervisor(
    run, home
):
    write(home, 1)
    command = run("--reload", "--entity", "app:kinds")
    command.ready(1)
    (folder,) = home.glob("clusterkit-reload-*")
    command.popen.kill()
    command.end()
    assert (home / "closed").read_text() == "1"
    with trio.fail_after(TIMEOUT):
        while folder.exists():
            await trio.sleep(0.01)


def test_no_room_for_the_temporary_store_is_an_error(tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    with pytest.raises(ClusterError, match="name a file with --store"):
        TemporaryStore()


BLOCKS = """
import sys, time
from collections.abc import Iterator
from clusterkit import aio

def block():
    print("blocks", file=sys.stderr, flush=True)
    while True:
        time.sleep(0.01)

def opening() -> Iterator[aio.GenServer]:
    yield block()

def closing() -> Iterator[aio.GenServer]:
    yield aio.GenServer()
    block()
"""


@pytest.mark.parametrize(("stage", "status"), [("opening", 130), ("closing", 1)])
def test_ctrl_c_ends_a_factory_that_blocks(run, home, stage, status):
    (home / "app.py").write_text(BLOCKS)
    command = run("--actor", f"a=app:{stage}")
    if stage == "closing":
        command.ready(1)
        command.popen.send_signal(signal.SIGINT)
    command.logged("^blocks")
    if stage == "closing":
        insist(command.popen, signal.SIGINT)
    else:
        command.popen.send_signal(signal.SIGINT)
    assert command.end() == (status, "")


async def test_a_start_is_repeated_while_the_database_is_down(
    monkeypatch, autojump_clock
):
    statuses = [StoreDown.exit_status, StoreDown.exit_status, 1]

    async def run_once(*_):
        return statuses.pop(0), {}

    monkeypatch.setattr(Reloader, "_run_once", run_once)
    values = {"name": "foo", "reload": True}
    reloader = Reloader(run_settings(values, print), values, Output())
    with trio.move_on_after(1000):
        await reloader._run_until_change()
    assert statuses == []


async def test_without_watchfiles_the_error_says_how_to_get_it(cli, monkeypatch):
    monkeypatch.setattr(watcher, "find_spec", lambda _: None)
    ran = await cli("run", "foo", "--reload")
    assert (ran.status, ran.code) == (2, "config")
    assert ran.err.endswith("-m pip install watchfiles\n")


def test_only_the_users_modules_count(tmp_path):
    project = tmp_path / ".hidden" / "project"
    (project / "env").mkdir(parents=True)
    (project / "env" / "pyvenv.cfg").touch()
    modules = ["app.py", "shop/__init__.py", "my-src/0001_größe.py"]
    others = ["app.db", "app.db-wal", "app.py~", ".app.py.swp", ".#app.py", "4913"]
    others += ["app.py.a1b2.py", "flycheck_app.py", "__pycache__/app.cpython-311.pyc"]
    others += [".venv/x.py", "env/bin/x.py", "conda/lib/site-packages/x.py"]
    others += ["node_modules/x.py"]
    for name in modules + others:
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).touch()
    (project / "loop").symlink_to(project)
    scan = watcher.ModuleScan([project])
    assert set(scan.stamps) == {project / name for name in modules}
    folders = {"", "shop", "my-src", "conda", "conda/lib"}
    assert scan.folders == {str(project.resolve() / name) for name in folders}


def test_a_named_package_counts_wherever_it_is_unless_it_is_installed(
    tmp_path, monkeypatch
):
    (tmp_path / "far_shop").mkdir()
    for name in ("far_shop/__init__.py", "far_app.py"):
        (tmp_path / name).write_text("raise SystemExit")
    monkeypatch.syspath_prepend(tmp_path)
    named = ["far_shop.carts:Cart", "far_app:Order", "trio:Cart", "missing:Cart"]
    settings = run_settings({"name": "foo", "entities": named}, print)
    assert watcher.named_paths(settings) == [
        tmp_path / "far_shop",
        tmp_path / "far_app.py",
    ]


@asynccontextmanager
async def watching(folder):
    """Yield a function that waits until the watcher has told of a file."""
    send, receive = trio.open_memory_channel(inf)

    async def told(name):
        with trio.fail_after(TIMEOUT):
            while folder / name not in await receive.receive():
                pass

    async with trio.open_nursery() as nursery:
        await nursery.start(watcher.watch, lambda: [folder], send.send_nowait)
        yield told
        nursery.cancel_scope.cancel()


async def test_the_watcher_sees_links_and_moved_folders_beside_odd_names(
    tmp_path, monkeypatch, request
):
    monkeypatch.setattr(watcher, "POLL_MS", 20)
    project, far = tmp_path / "project", tmp_path / "far"
    for folder in (project, far / "shop", project / "closed"):
        folder.mkdir(parents=True)
    (project / "closed").chmod(0)
    request.addfinalizer(lambda: (project / "closed").chmod(0o700))
    for name in ("real.txt", "shop/cart.py"):
        (far / name).touch()
    (project / "app.py").symlink_to(far / "real.txt")
    async with watching(project) as told:
        (far / "shop").rename(project / "shop")
        await told("shop/cart.py")
        with suppress(OSError):  # some file systems take only UTF-8
            (project / os.fsdecode(b"caf\xe9")).mkdir()
        (far / "real.txt").write_text("saved")
        await told("app.py")
        shutil.move(project / "shop", far)
        await told("shop/cart.py")


async def test_a_watcher_that_fails_ends_the_workers_in_good_order(
    tmp_path, monkeypatch
):
    def fails(*_, **__):
        trio.from_thread.run(started.wait)
        raise OSError("OS file watch limit reached")
        yield

    async def run_once(self, _):
        started.set()
        await self._stopping.wait()
        ended.append(self._signal)
        return 0, {}

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(watchfiles, "watch", fails)
    monkeypatch.setattr(Reloader, "_run_once", run_once)
    started, ended, values = trio.Event(), [], {"name": "foo", "reload": True}
    reloader = Reloader(run_settings(values, print), values, Output())
    await reloader._run()
    assert ended == [signal.SIGTERM]
    assert "limit reached; run it in a smaller folder" in str(reloader._error)
