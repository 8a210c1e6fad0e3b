"""A supervised clerk needs a store, and goes on after the store's outage."""

from __future__ import annotations

from functools import partial

import trio

from clusterkit import GenServer, Supervisor, call, create_cluster
from clusterkit.errors import CallError


class Store(GenServer):
    """Saves values on a server."""

    intensity = (3, 5.0, 1.0)  # after three restarts pause for up to a second

    def __init__(self, port: int) -> None:
        self.port = port

    async def init(self) -> None:
        self.server = await trio.open_tcp_stream("127.0.0.1", self.port)

    @call
    async def save(self, value: str) -> str:
        await self.server.send_all(value.encode())
        answer = await self.server.receive_some()
        if not answer:
            raise ConnectionError("the server has gone")
        return answer.decode()


class Clerk(GenServer):
    @call
    async def work(self, order: str) -> None:
        while True:
            try:
                return print(order, await self.node.call("store", "save", order))
            except CallError:
                await trio.sleep(0.1)  # the store restarts; the order is not lost


class Shop(Supervisor):
    """Starts the store before the clerk, and ends it after the clerk."""

    def __init__(self, port: int) -> None:
        self.port = port

    async def init(self) -> None:
        await self.start_child("store", Store, self.port)
        await self.start_child("clerk", Clerk)


async def answer(stream: trio.SocketStream) -> None:
    async for _ in stream:
        await stream.send_all(b"saved")


async def main() -> None:
    serve = partial(trio.serve_tcp, answer, host="127.0.0.1")
    async with create_cluster("foo", port=0, cookie="monster") as node:
        async with trio.open_nursery() as server:
            (listener,) = await server.start(serve, 0)
            port = listener.socket.getsockname()[1]
            await node.start("shop", Shop, port)
            await node.call("clerk", "work", "tea")
            server.cancel_scope.cancel()
        print("the server is away")
        async with trio.open_nursery() as customers, trio.open_nursery() as server:
            customers.start_soon(node.call, "clerk", "work", "milk")
            await trio.sleep(1)
            await server.start(serve, port)
            await node.stop("clerk")  # it works on what is queued first
            server.cancel_scope.cancel()


if __name__ == "__main__":
    trio.run(main)
