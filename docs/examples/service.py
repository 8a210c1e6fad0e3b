"""A TCP service with an embedded node.

A client sends keys, one per line. The service answers how often it has seen each.

Each count is in the memory of the node that owns its key, and nothing hands it over. So a
count starts again when that node stops or is killed, or when the key gets another owner.
To keep the counts, use a durable entity for each key.
"""

from __future__ import annotations

import os
import signal
from functools import partial

import trio

from clusterkit import ClusterNode, GenServer, call, create_cluster
from clusterkit.errors import ClusterError


class Tally(GenServer):
    def __init__(self) -> None:
        self.seen: dict[str, int] = {}

    @call
    async def count(self, key: str) -> int:
        self.seen[key] = self.seen.get(key, 0) + 1
        return self.seen[key]

    async def terminate(self, reason: str) -> None:
        print("tally:", self.seen, reason)


async def answer(node: ClusterNode, client: trio.SocketStream) -> None:
    """Serve one client; report errors of the cluster as answers."""
    async for chunk in client:
        for key in chunk.decode().split():
            try:
                tally = node.ref(Tally, "tally", at=node.owner(key).id)
                reply = str(await tally.call(Tally.count, key))
            except ClusterError as error:
                reply = f"sorry: {error}"
            await client.send_all(f"{reply}\n".encode())


async def visit(listener: trio.SocketListener) -> None:
    """Act as a client, then send SIGTERM as an operator would."""
    _, port = listener.socket.getsockname()
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        for key in ("apple", "pear", "apple"):
            await stream.send_all(f"{key}\n".encode())
            print(key, (await stream.receive_some()).decode().strip())
    os.kill(os.getpid(), signal.SIGTERM)


async def main() -> None:
    async with (
        create_cluster("foo", port=0, cookie="secret", actors={"tally": Tally}) as node,
        trio.open_nursery() as nursery,
    ):
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, partial(answer, node), [listener])
        nursery.start_soon(visit, listener)
        await node.serve_forever()  # until SIGTERM or SIGINT
        nursery.cancel_scope.cancel()  # stop our own tasks
    print("stopped")


if __name__ == "__main__":
    trio.run(main)
