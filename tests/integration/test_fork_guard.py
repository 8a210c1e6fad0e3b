"""A forked child process cannot send with its parent's node: each attempt raises."""

import subprocess
import sys

PROGRAM = """
import os, trio
from clusterkit import GenServer, call, create_cluster, stream
from clusterkit.errors import ClusterError

class Far(GenServer):
    @stream
    async def both(self, s):
        async for message in s:
            await s.send(message)

class Forks(GenServer):
    @call
    async def fork(self):
        far, caller = self.node.ref(Far, "far", at="b"), self.caller
        watch = self.monitor("far@b")
        async with far.stream(Far.both) as open_stream:
            await open_stream.send(1)
            pid = os.fork()
            if pid == 0:
                try:
                    await self.try_all(far, caller, watch, open_stream)
                finally:
                    os._exit(1)
            assert os.waitpid(pid, 0)[1] == 0
            await open_stream.send(2)
            assert [await anext(open_stream), await anext(open_stream)] == [1, 2]
        return "answered"

    async def try_all(self, far, caller, watch, open_stream):
        ways = {
            "call": lambda: self.node.call("far@b", "x"),
            "cast": lambda: self.node.cast("far@b", "x"),
            "cast_nowait": lambda: self.node.cast_nowait("far@b", "x"),
            "local cast": lambda: self.node.cast("forks", "x"),
            "new stream": lambda: far.stream(Far.both).__aenter__(),
            "message in a stream": lambda: open_stream.send(3),
            "end of a stream": lambda: open_stream.end(),
            "reply": lambda: caller.reply("from the child"),
            "monitor": lambda: self.monitor("far@b"),
            "monitor of a node": lambda: self.monitor_node("b"),
            "end of a monitor": lambda: self.demonitor(watch),
            "published state": lambda: self.node.state.set("x", 1),
            "channel": lambda: self.node.channels.send("x", 1),
            "ping": lambda: self.node.ping("b"),
            "start": lambda: self.node.start("x", Far),
            "shutdown": lambda: self.node.shutdown(),
        }
        sent = []
        for name, attempt in ways.items():
            try:
                made = attempt()
                if hasattr(made, "send"):
                    made.send(None)  # runs it, without the event loop
                sent.append(name)
            except ClusterError as error:
                if "belongs to the parent process" not in str(error):
                    sent.append(f"{name}: {error}")
            except BaseException as error:
                sent.append(f"{name}: {error!r}")
        print(*sent, sep="\\n", flush=True)
        os._exit(bool(sent))

async def main():
    async with (
        create_cluster("b", port=0, cookie="c", actors={"far": Far}) as b,
        create_cluster("a", port=0, cookie="c", actors={"forks": Forks}) as a,
    ):
        await a.meet(b.address)
        assert await b.call("forks@a", "fork") == "answered"

trio.run(main)
"""


def test_a_forked_child_cannot_send_in_any_way():
    # In a separate process, because threads of pytest do not survive a fork.
    done = subprocess.run(
        [sys.executable, "-W", "ignore", "-c", PROGRAM],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
