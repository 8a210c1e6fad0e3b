"""A member calls a node stopped when it has really ended, and neither before nor later."""

import gc
import os
import signal
import socket
import subprocess
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio
import trio.testing

from clusterkit.events import LinkDown
from clusterkit.net.lifelines import wait_closed
from tests.certificates import files
from tests.integration.nodes import COOKIE, end_seen_by, linked, running
from tests.waiting import until

HERE = Path(__file__).parent
ROOT = HERE.parent.parent
RUN = ["-m", "clusterkit", "run", "baz", "-p", "0", "--actor", "w=slow_ends:Worker"]
PATIENT = {"dead_after": 60, "down_after": 120}


@pytest.fixture
def baz_beside(tmp_path):
    @asynccontextmanager
    async def start(*words, **options):
        """Yield the node foo and the process of baz, whose last argument is foo's address."""
        env = os.environ | {
            "PYTHONPATH": f"{ROOT}{os.pathsep}{tmp_path}",
            "XDG_STATE_HOME": str(tmp_path),
            "CLUSTERKIT_COOKIE": COOKIE,
            "CLUSTERKIT_CONFIG_DRAIN_TIMEOUT": "1",
        }
        (tmp_path / "slow_ends.py").write_text((HERE / "slow_ends.py").read_text())
        async with running("foo", config=PATIENT, **options) as foo:
            baz = await trio.lowlevel.open_process(
                [sys.executable, *map(str, words), foo.address],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                env=env,
                cwd=tmp_path,
                start_new_session=True,
            )
            try:
                await until(lambda: foo.gossip.is_member("baz") or baz.poll())
                yield foo, baz
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(baz.pid, signal.SIGKILL)
                with trio.CancelScope(shield=True):
                    await baz.wait()
                    await baz.stdin.aclose()
                    await baz.stdout.aclose()

    return start


async def linger(foo, baz, work, actor="w"):
    """Shut baz down, and wait until only this work of it is left."""
    await foo.cast(f"{actor}@baz", work)
    await foo.call("_node@baz", "actors")  # the cast has arrived
    async with foo.events(LinkDown) as events:
        baz.terminate()
        with trio.fail_after(60):
            assert (await anext(events)).peer == "baz"
            printed = b""
            while b"lingering" not in printed:
                printed += (data := await baz.stdout.receive_some())
                assert data
    await trio.testing.wait_all_tasks_blocked()
    assert end_seen_by(foo) == "ending"


async def finish(foo, baz):
    await baz.stdin.send_all(b"\n")
    await until(lambda: end_seen_by(foo) == "stopped")


@pytest.mark.parametrize(
    ("work", "options"),
    [
        ("cleanup", "--on-exit leave"),
        ("cleanup", "--store shop.db"),
        ("thread", ""),
        ("child", ""),
    ],
)
async def test_a_node_of_the_command_is_ending_until_it_exits(
    baz_beside, work, options
):
    async with baz_beside(*RUN, *options.split(), "--meet") as (foo, baz):
        await linger(foo, baz, work)
        await finish(foo, baz)
        assert await baz.wait() == 0


async def test_the_thread_of_a_cut_asyncio_handler_counts(baz_beside):
    actor = "--actor", "a=slow_ends:AioWorker"
    async with baz_beside(*RUN, *actor, "--meet") as (foo, baz):
        await linger(foo, baz, "thread", "a")
        await finish(foo, baz)


async def test_with_tls_a_node_that_is_killed_after_its_bye_has_stopped(baz_beside):
    tls = files("baz")
    options = "--tls-cert", tls.certificate, "--tls-key", tls.key, "--tls-ca", tls.ca
    async with baz_beside(*RUN, *options, "--meet", tls=files("foo")) as (foo, baz):
        await linger(foo, baz, "cleanup")
        baz.kill()
        await until(lambda: end_seen_by(foo) == "stopped")


@pytest.mark.parametrize("work", ["cleanup", "awaited_thread"])
async def test_an_embedded_node_ends_with_its_block(baz_beside, work):
    async with baz_beside("slow_ends.py") as (foo, baz):
        await linger(foo, baz, work)
        await finish(foo, baz)
        assert baz.poll() is None


async def test_the_next_run_connects_while_the_last_one_is_ending():
    async with running("foo") as foo, running("baz", seeds=[foo.address]) as old:
        await until(lambda: foo.gossip.is_member("baz"))
        await old.shutdown()
        async with running("baz", port=old.port, seeds=[foo.address]) as new:
            await new.kernel.connect(foo.address)
            assert await foo.call("sink@baz", "add", 1) == 1
            assert end_seen_by(foo) == "ending"


async def test_no_socket_stays_open_whichever_node_ends_first():
    def sockets():
        objects = (o for o in gc.get_objects() if type(o) is socket.socket)
        return {sock for sock in objects if sock.fileno() >= 0}

    before = sockets()
    async with linked() as (a, b):
        await b.shutdown()
        await until(lambda: not a.kernel.is_connected("b"))
        assert end_seen_by(a) == "ending"
        held = sockets() - before
    assert len(held) == 3  # a's listener, and both ends of the lifeline
    assert [sock.fileno() for sock in held] == [-1] * 3


async def test_no_socket_is_held_for_a_member_without_the_flag_rows():
    async with linked() as (a, b):
        b.kernel.peers["a"].connection.session.peer_reads_rows = False
        await b.shutdown()
        await until(lambda: not a.kernel.is_connected("b"))
        assert not b._runtime.departures.lifelines._held


async def test_a_peer_that_ceases_to_answer_has_not_ended():
    class Silent(socket.socket):
        def recv(self, *_):
            raise TimeoutError

    with Silent() as sock:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(trio.socket, "from_stdlib_socket", lambda sock: sock)
            assert not await wait_closed(sock)
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
