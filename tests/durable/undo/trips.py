"""A saga with `undo=True` that runs any function of a test, and the services that it calls."""

import asyncio  # noqa: TID251

import trio

import clusterkit
from clusterkit import Rejected, Undo, aio, call, saga
from clusterkit.sagas import repairs

IDLE = 4


class Trip:
    """The key `p` runs `script(entity, run)`, and each other key `child(entity, run)`.

    Attributes:
        seen: The effects so far: `a` for an act, and `-a` for its undo.
        undone: What each undo has got, by name.
        troubles: By effect, what each of its next tries does first: it raises an error, or
            waits for some seconds.
        ends: The run that the hook of each key has got.
    """

    def __init__(self, sim, loop="asyncio"):
        self.sim, self.loop, self.script, self.child = sim, loop, None, None
        self.seen, self.undone, self.troubles, self.ends = [], {}, {}, {}
        self.sleep = trio.sleep if loop == "trio" else asyncio.sleep
        trip = self

        class Job(
            (clusterkit if loop == "trio" else aio).DurableEntity[int], kind="job"
        ):
            idle = IDLE

            @saga(public=True, undo=True)
            async def work(self, run) -> int | str | None:
                return await (trip.script if self.key == "p" else trip.child)(self, run)

            @saga(public=True)
            async def plain(self, run) -> None:
                return await trip.script(self, run)

            @work.ended
            def ended(self, run):
                trip.ends[self.key] = run

            async def act(self, name: str) -> str:
                await trip.effect(name)
                return name.upper()

            async def revert(self, step: Undo[str], name: str, /) -> None:
                trip.undone[name] = step
                await trip.effect(f"-{name}")

            async def revert_child(self, step: Undo[int | str | None]) -> None:
                await trip.effect("-child")

            def book(self, run, name, **options):
                return run.step(name, self.act, name, undo=self.revert, **options)

            def ship(self, run, name="ship", **options):
                return run.step(name, self.act, name, final=True, **options)

            def start_child(self, run, key="c"):
                ref = self.node.entity(Job, key)
                return run.child(key, ref, Job.work, undo=self.revert_child)

            @call
            async def cancel(self):
                await self.work.cancel()

            @call
            def count(self):
                self.state += 1

        self.cls = Job

    async def effect(self, name):
        if troubles := self.troubles.get(name):
            if isinstance(trouble := troubles.pop(0), Exception):
                raise trouble
            await self.sleep(trouble)
        self.seen.append(name)

    async def begin(self, script, child=None, task="work"):
        self.script, self.child = script, child
        self.node = await self.sim.start("a", entities=[self.cls], store="db")
        await self.node.entity(self.cls, "p").post(getattr(self.cls, task))

    async def call(self, event):
        await self.node.entity(self.cls, "p").call(getattr(self.cls, event))

    async def together(self, *functions):
        if self.loop == "trio":
            async with trio.open_nursery() as nursery:
                for function in functions:
                    nursery.start_soon(function)
        else:
            async with asyncio.TaskGroup() as group:
                for function in functions:
                    group.create_task(function())

    async def kill(self):
        await self.sim.crash("a")
        self.node = await self.sim.restart("a")

    async def cancel_as_operator(self):
        [(id_,)] = self.rows("select id from ck_task where key = 'p'")
        return await repairs.request(self.node._runtime, "job/p", "cancel", id_, 5)

    def rows(self, sql):
        return self.sim.store("db").execute(sql)

    async def end(self, within=300):
        """Return the run that the hook of `p` gets, once the store has no task or step."""
        with trio.fail_after(within):
            while "p" not in self.ends or self.rows("select 1 from ck_task"):
                await trio.sleep(0.5)
        assert not self.rows("select id from ck_answer where id like 's%'")
        return self.ends["p"]


def refuse():
    raise Rejected("no")
