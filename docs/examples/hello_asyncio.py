import asyncio

from clusterkit import aio, call, cast


class Counter(aio.GenServer):
    value = 0

    @call
    async def add(self, n: int) -> int:
        await asyncio.sleep(0.01)  # or asyncpg, SQLAlchemy, httpx
        self.value += n
        return self.value

    @cast
    async def reset(self, value: int) -> None:
        self.value = value


async def main() -> None:
    async with (
        aio.create_cluster("foo", port=0, cookie="monster") as foo,
        aio.create_cluster(
            "bar", port=0, cookie="monster", actors={"counter": Counter}
        ) as bar,
    ):
        await foo.meet(bar.address)
        counter = foo.ref(Counter, "counter", at="bar")
        await counter.cast(Counter.reset, 40)
        print("the counter says", await counter.call(Counter.add, 2))


if __name__ == "__main__":
    asyncio.run(main())
