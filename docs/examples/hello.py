"""Two nodes in one process: one calls an actor on the other."""

from __future__ import annotations

import trio

from clusterkit import Config, GenServer, call, cast, create_cluster


class Counter(GenServer):
    value = 0

    @call
    async def add(self, n: int) -> int:
        self.value += n
        return self.value

    @cast
    async def reset(self, value: int) -> None:
        self.value = value


async def main() -> None:
    config = Config(check_arguments=True)  # refuse "2" where the handler says int
    async with (
        create_cluster("foo", port=0, cookie="monster", config=config) as foo,
        create_cluster("bar", port=0, cookie="monster", config=config) as bar,
    ):
        await bar.start("counter", Counter)
        await foo.meet(bar.address)  # now both are members of one ring
        counter = foo.ref(Counter, "counter", at="bar")
        await counter.cast(Counter.reset, 40)
        print("the counter says", await counter.call(Counter.add, 2))
        print("user:42 belongs to", foo.owner("user:42").id)


trio.run(main)
