"""A forked child process keeps nothing of its parent's node in use."""

import subprocess
import sys

import pytest

PROGRAM = """
import os, signal, socket, sys, trio
from functools import partial
from clusterkit import create_cluster, web

class Worker:
    # A forked child that lives until the end of the `with` block.
    def __init__(self):
        wait, self.release = os.pipe()
        runs, tell = os.pipe()
        self.pid = os.fork()
        if self.pid == 0:
            os.close(self.release)
            os.write(tell, b"1")
            os.read(wait, 1)
            os._exit(0)
        os.close(wait)
        os.read(runs, 1)  # the child has dropped its copies

    def __enter__(self):
        pass

    def __exit__(self, *_):
        os.close(self.release)
        os.waitpid(self.pid, 0)

async def node_again(state):
    node = lambda port: create_cluster("a", port=port, cookie="c", state=state)
    async with node(0) as first:
        worker = Worker()
    with worker:
        async with node(first.port):
            pass

async def http_again(_):
    async with create_cluster("a", port=0, cookie="c") as node:
        async with trio.open_nursery() as nursery:
            url = await nursery.start(web.serve, web.app(node), "127.0.0.1:0")
            worker = Worker()
            nursery.cancel_scope.cancel()
        with worker:
            async with trio.open_nursery() as nursery:
                await nursery.start(web.serve, web.app(node), url.partition("//")[2])
                nursery.cancel_scope.cancel()

async def connection_ends(_):
    listener = socket.create_server(("127.0.0.1", 0))
    from clusterkit.names import Address
    from clusterkit.net.tcp import TcpTransport
    ours = await TcpTransport().connect(Address(*listener.getsockname()))
    theirs = listener.accept()[0]
    with Worker():
        ours.close()
        theirs.settimeout(20)
        assert theirs.recv(1) == b""

async def http_connection_ends(_):
    async with create_cluster("a", port=0, cookie="c") as node:
        async with trio.open_nursery() as nursery:
            serve = partial(web.serve, web.app(node), "127.0.0.1:0", grace=0.0)
            port = int((await nursery.start(serve)).rpartition(":")[2])
            client = await trio.open_tcp_stream("127.0.0.1", port)
            await client.send_all(b"GET /livez HTTP/1.1\\r\\nHost: a\\r\\n\\r\\n")
            assert (await client.receive_some()).startswith(b"HTTP/1.1 200")
            worker = Worker()
            nursery.cancel_scope.cancel()
        with worker, trio.fail_after(20):
            while await client.receive_some():
                pass

async def udp_port_again(_):
    from clusterkit.net.udp import Reach, UdpTransport
    with socket.socket(type=socket.SOCK_DGRAM) as free:
        free.bind(("", 0))
        port = free.getsockname()[1]
    ours = await UdpTransport().open(Reach(port=port, interface="127.0.0.1"))
    with Worker(), socket.socket(type=socket.SOCK_DGRAM) as again:
        ours.close()
        again.bind(("", port))  # without SO_REUSEADDR, so no copy may be open

async def sigterm_to_itself(_):
    async with create_cluster("a", port=0, cookie="c") as node:
        async with trio.open_nursery() as nursery:
            await nursery.start(node.serve_forever)
            worker = Worker()
            os.kill(worker.pid, signal.SIGTERM)  # Process.terminate of multiprocessing
            with trio.fail_after(20):
                _, status = await trio.to_thread.run_sync(
                    os.waitpid, worker.pid, 0, abandon_on_cancel=True
                )
            assert os.WTERMSIG(status) == signal.SIGTERM
            nursery.cancel_scope.cancel()

trio.run(globals()[sys.argv[1]], sys.argv[2])
"""


@pytest.mark.parametrize(
    "what",
    [
        "node_again",
        "http_again",
        "http_connection_ends",
        "connection_ends",
        "udp_port_again",
        "sigterm_to_itself",
    ],
)
def test_a_forked_child_does_not_keep(what, tmp_path):
    # In a separate process, because threads of pytest do not survive a fork.
    done = subprocess.run(
        [sys.executable, "-W", "ignore", "-c", PROGRAM, what, tmp_path / "state"],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stderr
