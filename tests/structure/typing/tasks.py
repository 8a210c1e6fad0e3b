"""What the type checker knows of tasks; never run.

Each expected error is marked; `warn_unused_ignores` makes a missing one fail.
"""

from __future__ import annotations

from typing import assert_type

from clusterkit import ActorRef, GenServer, TaskRun, aio, call, task


class Crawler(GenServer):
    @task
    async def fetch(self, run: TaskRun, url: str, *, depth: int = 0) -> str:
        async with run.turn():
            return url * depth

    @fetch.ended
    def fetched(self, run: TaskRun) -> None:
        assert_type(run.key, str)

    @call
    async def begin(self) -> None:
        await self.fetch.start("a", depth=1)
        await self.fetch["key"].start("a")
        await self.fetch.cancel()
        assert_type(self.fetch["key"].running, bool)
        assert_type(self.fetch.keys, tuple[str, ...])
        self.fetched(TaskRun("fetch"))
        await self.fetch.start(1)  # type: ignore[arg-type]
        await self.fetch["key"].start()  # type: ignore[call-arg]
        await self.fetch[1.5].cancel()  # type: ignore[index]
        await self.fetch("a")  # type: ignore[operator]


class Deeper(Crawler):
    @task
    async def fetch(self, run: TaskRun, url: str, *, depth: int = 0) -> str:
        return str(await Crawler.fetch(self, run, url, depth=depth + 1))

    @fetch.ended  # type: ignore[type-var]
    def wrong(self, run: int) -> None: ...


class Export(aio.Entity, kind="export"):
    @task(grace=60)
    async def write(self, run: TaskRun, rows: list[int]) -> None: ...

    @write.ended
    async def written(self, run: TaskRun) -> None:
        await self.write.start([1])
        await self.write.start(["1"])  # type: ignore[list-item]

    @task  # type: ignore[arg-type]
    def plain(self, run: TaskRun) -> None: ...


async def a_task_is_no_handler(ref: ActorRef[Crawler]) -> None:
    await ref.call(Crawler.fetch, "a")  # type: ignore[arg-type]
