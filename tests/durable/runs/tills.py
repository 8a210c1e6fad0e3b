"""An entity whose runs wait in lines, and the hosts that run it."""

import trio

from clusterkit import DurableEntity, Rejected, StepFailed, aio, call, cast, saga
from tests.durable.failures.releases import Release

STORE = "tills.db"


def till_class(world, base=DurableEntity, **options):
    """Return a release of the kind `till`. `world.script` runs at the top of each run."""
    options = {"public": True, "queue": True, "undo": False} | options

    class Till(base[list[int]], kind="till"):
        idle = 2

        def init(self):
            world.loads += 1

        @saga(**options)
        async def pay(self, run, n: int) -> int:
            await world.script(self, run, n)
            await run.update("book", lambda: self.state.append(n))
            return n

        @pay.ended
        async def ended(self, run):
            await world.hook(self, run)
            world.hooks.append((run.outcome, run.result))

        @call
        async def do(self, *words) -> list[int]:
            """Start for a number, cancel for a key, or do what a word says."""
            for word in words:
                match word:
                    case int():
                        await self.pay.start(word)
                    case [key, n]:
                        await self.pay[key].start(n)
                    case "delete":
                        self.delete()
                    case "refuse":
                        raise Rejected("no")
                    case _:
                        await self.pay[word].cancel()
            return self.state

        @call
        def keys(self) -> list[str]:
            return [*self.pay.keys]

        @cast
        async def add(self, n: int) -> None:
            await world.fault()
            await self.pay.start(n)

        @call
        async def send(self, to: str, count: int) -> list[str]:
            till = self.node.entity(Till, to)
            return [await till.post(Till.pay, n) for n in range(count)]

    return Till


async def nothing(*_) -> None:
    pass


async def first_waits(till, run, n):
    """Let run 0 wait until something is booked."""
    if n == 0:
        await run.until("open", lambda: till.state)


async def slow(_, run, n):
    await run.sleep("slow", 1)


class Tills(Release):
    """A host with tills. It keeps the hooks that have run, and counts the loads."""

    def __init__(self, sim, script=nothing, loop="trio"):
        super().__init__(sim)
        self.script, self.hook, self.fault = script, nothing, nothing
        self.hooks, self.loads = [], 0
        self.store = sim.store(STORE)
        self._base = aio.DurableEntity if loop == "asyncio" else DurableEntity

    async def deploy(self, cls=None, host=None, **options):
        """Start the host with another release, after an orderly end."""
        if "a" in self.sim.nodes:
            await self.sim.stop("a")
        self.cls = cls or till_class(self, self._base, **options)
        await self.sim.start("a", entities=[self.cls], store=STORE, **host or {})
        return self

    def till(self, key="k"):
        return self.node.entity(self.cls, key).within(600)

    def do(self, *words, key="k"):
        return self.till(key).call(self.cls.do, *words)

    async def post(self, *numbers, key="k"):
        """Return the keys of the runs, once they have reached their line."""
        keys = [await self.till(key).post(self.cls.pay, n) for n in numbers]
        await trio.sleep(0.2)
        return keys

    async def result(self, run="", key="k"):
        """Return the result of a run, or the type of its failure."""
        try:
            return await self.till(key).result(self.cls.pay, key=run, latest=True)
        except StepFailed as error:
            return error.type

    async def listed(self, **values):
        return (await self.tasks(**values))["tasks"]

    def count(self, table="task"):
        return self.store.execute(f"select count(*) from ck_{table}")[0][0]
