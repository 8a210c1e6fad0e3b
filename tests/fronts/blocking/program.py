"""Ends a process with a node in one of several ways.

python program.py WAY SEED
"""

from __future__ import annotations

import multiprocessing
import multiprocessing.util
import os
import signal
import sys
import threading
import time

import trio

from clusterkit import GenServer, aio, blocking

OPTIONS = {"port": 0, "rfactor": 1, "cookie": os.environ["TEST_COOKIE"]}


def join(seed):
    """Start the node of this process and wait until it has met the seed."""
    node = blocking.process_node("web-{pid}", **OPTIONS, seeds=[seed])
    while len(node.members.alive()) < 2:
        time.sleep(0.01)
    return node


def tell_when_serving():
    """Print a line as soon as SIGTERM is handled."""

    def watch():
        while signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
            time.sleep(0.001)
        print("serving", flush=True)

    threading.Thread(target=watch, daemon=True).start()


def script(seed):
    join(seed)


def error(seed):
    join(seed)
    raise ValueError("an error of the program")


def interrupted(seed):
    join(seed)
    os.kill(os.getpid(), signal.SIGINT)
    time.sleep(60)


class Stubborn(GenServer):
    async def terminate(self, reason):
        print("terminating", flush=True)
        await trio.sleep_forever()


def stubborn(seed):
    node = join(seed)
    node.start("stubborn", Stubborn)
    tell_when_serving()
    node.serve_forever()


class Saver(GenServer):
    async def terminate(self, reason):
        # Not `trio.to_thread`, which may find an idle thread.
        thread = threading.Thread(target=print, args=["saved at", self.name])
        thread.start()
        thread.join()


def saving(seed):
    """End one node by `close`, and one at the exit, where Python 3.12 starts no thread."""
    closed = blocking.process_node("closed", **OPTIONS)
    closed.start("close", Saver)
    closed.close()
    join(seed).start("exit", Saver)


def terminated(seed):
    node = join(seed)
    tell_when_serving()
    node.serve_forever()


def signalled_elsewhere(seed):
    """Let another thread receive SIGTERM, so that the main thread is not woken."""
    node = join(seed)

    def signal_self():
        main = threading.main_thread().ident
        while sys._current_frames()[main].f_code.co_name != "execute":
            time.sleep(0.001)
        signal.pthread_kill(threading.get_ident(), signal.SIGTERM)

    threading.Thread(target=signal_self, daemon=True).start()
    node.serve_forever()


def forked(seed):
    node = join(seed)
    parent = node.name

    def child():
        assert node.name != parent
        assert node.call(f"_node@{seed}", "ping") == "pong"
        multiprocessing.util.Finalize(None, node.close, exitpriority=1)

    process = multiprocessing.get_context("fork").Process(target=child)
    process.start()
    process.join()
    assert process.exitcode == 0


def block_forked(seed):
    """Use the node of a parent's block in a child, which must be refused at once."""
    with blocking.create_cluster("web-{pid}", **OPTIONS, seeds=[seed]) as node:
        while len(node.members.alive()) < 2:
            time.sleep(0.01)
        pid = os.fork()
        if pid == 0:
            try:
                node.members.alive()
            except Exception as error:
                os._exit(7 if "belongs to the parent process" in str(error) else 8)
            os._exit(9)
        _, status = os.waitpid(pid, 0)
        assert os.waitstatus_to_exitcode(status) == 7


def lifespan(seed):
    import asyncio

    async def main():
        async with aio.create_cluster("web-{pid}", **OPTIONS, seeds=[seed]) as node:
            while len(await node.members.alive()) < 2:
                await asyncio.sleep(0.01)
            tell_when_serving()
            await node.serve_forever()

    asyncio.run(main())


if __name__ == "__main__":
    globals()[sys.argv[1]](sys.argv[2])
