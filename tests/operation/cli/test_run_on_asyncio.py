"""`run` with actors on asyncio: signals and exit statuses are those of other actors."""

import signal

import pytest

from tests.signals import insist

ACTORS = """
import asyncio
from clusterkit import aio

class Slow(aio.GenServer):
    async def init(self):
        try:
            print("in init", flush=True)
            await asyncio.Future()
        finally:
            await asyncio.sleep(0)
            print("cancelled", flush=True)

class Stubborn(aio.GenServer):
    async def terminate(self, reason):
        await asyncio.sleep(0.001)
        print("in terminate", flush=True)
        await asyncio.Future()

class Deaf(aio.GenServer):
    async def terminate(self, reason):
        print("in terminate", flush=True)
        while True:
            try:
                await asyncio.Future()
            except asyncio.CancelledError:
                pass

class Late(aio.GenServer):
    async def init(self):
        await asyncio.sleep(0)
        raise OSError(111, "Connection refused")
"""


@pytest.fixture
def run(process, home, monkeypatch):
    monkeypatch.chdir(home)
    monkeypatch.setenv("CLUSTERKIT_CONFIG_DRAIN_TIMEOUT", "100")
    (home / "mine.py").write_text(ACTORS)
    return lambda name: process("run", "foo", "--port", 0, f"--actor=a=mine:{name}")


def test_sigterm_cancels_an_init(run):
    with run("Slow") as foo:
        assert foo.read_line() == "in init"
        foo.signal(signal.SIGTERM)
        assert foo.read_line() == "cancelled"
        ran = foo.wait()
    assert ran.status == 0
    assert "Traceback" not in ran.err


@pytest.mark.parametrize("actor", ["Stubborn", "Deaf"])
def test_ctrl_c_runs_terminate_and_a_second_one_ends_it(run, actor):
    with run(actor) as foo:
        assert foo.read_line().startswith("ready")
        foo.signal(signal.SIGINT)
        assert foo.read_line() == "in terminate"
        insist(foo.popen, signal.SIGINT)
        ran = foo.wait()
    assert ran.status == 1
    assert "Traceback" not in ran.err


def test_a_failed_init_shows_only_the_lines_of_the_user(run):
    with run("Late") as foo:
        ran = foo.wait()
    first, place, line = ran.err.splitlines()
    assert (ran.status, "Connection refused" in first) == (1, True)
    assert place.endswith("in init")
    assert line.strip() == 'raise OSError(111, "Connection refused")'
