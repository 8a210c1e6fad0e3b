"""An entity whose durable task runs any function of a test, on trio or on asyncio."""

import asyncio  # noqa: TID251
import json
from dataclasses import dataclass, field

import pytest
import trio

import clusterkit
from clusterkit import Log, aio, call, task
from clusterkit.sagas import repairs
from clusterkit.store.tasks.step_rows import parse_id, parse_step
from clusterkit.testing import simulated

once = simulated(seeds=[0])
on_both_loops = pytest.mark.parametrize("loop", ["trio", "asyncio"])

STORE = "app.db"
IDLE = 4
DAY = 86_400


@dataclass
class Facts:
    items: list[int] = field(default_factory=list)
    count: int = 0


class Saga:
    """The class of the entity, and what its task, steps and hook have seen."""

    def __init__(self, script, loop="trio", *, secret=False, is_saga=False, **options):
        self.script, self.loop = script, loop
        self.attempts, self.calls, self.ends = [], [], []
        self.sleep = trio.sleep if loop == "trio" else asyncio.sleep
        base = (clusterkit if loop == "trio" else aio).DurableEntity
        saga = self
        mark = clusterkit.saga(**options) if is_saga else task(durable=True, **options)

        class Order(base[Facts], kind="order"):
            __clusterkit_secret__ = secret
            idle = IDLE
            history = Log(str)

            @call
            async def begin(self, key=""):
                await self.work[key].start()

            @call
            async def cancel(self):
                await self.work.cancel()

            @call
            async def cancel_and_reject(self):
                await self.work.cancel()
                await saga.sleep(2)
                raise clusterkit.Rejected

            @call
            def add(self, item):
                self.state.items.append(item)

            @call
            def note(self, line):
                self.history.append(line)

            @call
            def show(self):
                return self.work.running, self.state.items, self.state.count

            @call
            def remove(self):
                self.delete()

            @call
            def crash(self):
                raise ValueError

            @mark
            async def work(self, run):
                saga.attempts.append(run.attempt)
                return await saga.script(self, run)

            @work.ended
            def ended(self, run):
                saga.ends.append(run)

        self.cls = Order

    async def start(self, sim, *, begins=True):
        self.sim, self.store = sim, sim.store(STORE)
        self.node = await sim.start("a", entities=[self.cls], store=STORE)
        if begins:
            await self.call("begin")

    async def call(self, event, *args, key="k"):
        return await self.node.entity(self.cls, key).call(
            getattr(self.cls, event), *args
        )

    async def effect(self, name: str) -> str:
        self.calls.append(name)
        return name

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

    async def end(self, within=30):
        """Return the run that the hook gets, once the store has no row of the task."""
        with trio.fail_after(within):
            while not self.ends or self.records():
                await trio.sleep(0.1)
        assert not self.steps()
        assert not self.alarms()
        return self.ends.pop()

    async def parked(self):
        await trio.sleep(IDLE * 1.5 + 1)
        assert {state for _, state in self.records()} == {"parked"}
        assert not self.node._runtime.registry.tasks

    async def repair(self, action):
        [(id_,)] = self.store.execute("select id from ck_task")
        return await repairs.request(self.node._runtime, "order/k", action, id_, 5)

    def records(self):
        return self.store.execute("select name, state from ck_task order by key, id")

    def steps(self):
        rows = self.store.execute("select id, data from ck_answer where id like 's%'")
        return {parse_id(id_)[1]: parse_step(data) for id_, data in rows}

    def alarms(self):
        """Return the seconds until each alarm."""
        rows = self.store.execute(
            "select due from ck_reminder where kind = 'order/tasks'"
        )
        return [due / 1e6 - self.sim.wall() for (due,) in rows]

    def row(self):
        """Return the revision and the stored state."""
        query = "select version, value from ck_state where kind = 'order'"
        [(version, value)] = self.store.execute(query)
        return version, value and json.loads(value)["state"]


def events(caplog, *names):
    return [r for r in caplog.records if getattr(r, "event", None) in names]
