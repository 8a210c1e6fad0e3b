"""A shopping cart that survives `kill -9` of its node, twice.

An argument names the store: a file or a PostgreSQL URL. By default it is a temporary file.
"""

import sys
from functools import partial
from tempfile import TemporaryDirectory

import trio

from clusterkit import StatefulEntity, call, create_cluster
from clusterkit.errors import NodeDown
from clusterkit.events import HostsChanged

cluster = partial(create_cluster, port=0, cookie="monster")


class Cart(StatefulEntity[dict[str, int]], kind="cart"):
    @call
    async def put(self, item: str, n: int) -> dict[str, int]:
        self.state[item] = n
        await self.save()
        return self.state


async def host(name: str, seed: str, store: str) -> None:
    async with cluster(name, seeds=[seed], entities=[Cart], store=store) as node:
        await node.serve_forever()


async def shop(store: str) -> None:
    async with cluster("web") as web, trio.open_nursery() as nursery:
        processes = {}
        async with web.events(HostsChanged) as events:
            for name in ("foo", "bar", "baz"):
                command = [sys.executable, __file__, name, web.address, store]
                run = partial(trio.run_process, command, check=False)
                processes[name] = await nursery.start(run)
            async for event in events:
                if isinstance(event, HostsChanged) and len(event.hosts) == 3:
                    break

        cart = web.entity(Cart, "alice@example.com").within(30)
        print(await cart.call(Cart.put, "tea", 1))
        for item in ("milk", "sugar"):
            owner = web.owner("alice@example.com", kind="cart").id
            processes[owner].kill()
            await processes[owner].wait()
            print("killed", owner)
            try:
                print(await cart.call(Cart.put, item, 1))
            except NodeDown:  # it went to the dead process; `put` may safely run twice
                print(await cart.call(Cart.put, item, 1))
        nursery.cancel_scope.cancel()


if __name__ == "__main__":
    if len(sys.argv) == 4:
        trio.run(host, sys.argv[1], sys.argv[2], sys.argv[3])
    else:
        with TemporaryDirectory() as folder:
            trio.run(shop, sys.argv[1] if sys.argv[1:] else f"{folder}/shop.db")
