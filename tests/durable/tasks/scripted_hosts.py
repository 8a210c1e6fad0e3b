"""Simulated hosts of an entity whose turns and tasks follow a script."""

import json
from dataclasses import dataclass, field

import trio

from clusterkit import DurableEntity, call, task
from clusterkit.errors import Rejected
from tests.waiting import eventually

STORE = "app.db"
LONG = 1000
"""Seconds that no test waits for."""


@dataclass
class Log:
    lines: list[str] = field(default_factory=list)


class World:
    """Hosts of an entity that follows steps; and what its tasks and hooks have seen."""

    def __init__(self, sim, init=(), hook=(), attempts=3):
        self.sim, self.store = sim, sim.store(STORE)
        self.begun, self.cut, self.hooks, self.seen = [], [], [], []
        self.init, self.hook = init, hook
        world = self

        class Job(DurableEntity[Log], kind="job"):
            idle = 1

            async def init(self):
                await self.follow(world.init)

            @call
            async def do(self, *steps):
                await self.follow(steps)
                return self.work.keys

            @task(durable=True, attempts=attempts)
            async def work(self, run, *steps, note=None):
                world.begun.append((run.attempt, note))
                try:
                    await self.follow(steps, run)
                except BaseException:
                    world.cut.append(note)
                    raise
                return note

            @task
            async def light(self, run, lines):
                await trio.sleep(1)
                world.seen.append(list(lines))

            @work.ended
            @light.ended
            async def ended(self, run):
                world.hooks.append(run)
                self.state.lines.append(f"{run.outcome} {run.result}")
                await self.follow(world.hook)

            async def follow(self, steps, run=None):
                for step in steps:
                    match step:
                        case int() | float():
                            await trio.sleep(step)
                        case "reject":
                            raise Rejected("no")
                        case "crash":
                            raise ValueError(step)
                        case "delete":
                            self.delete()
                        case "cancel":
                            await self.work.cancel()
                        case "light":
                            await self.light.start(self.state.lines)
                        case "look":
                            world.seen.append((self.work.running, world.lines()))
                        case "add", line:
                            self.state.lines.append(line)
                        case "start", note, *inner:
                            await self.work.start(*inner, note=note)
                        case "start as", key, *inner:
                            await self.work[key].start(*inner, note=key)
                        case "post", *inner:
                            await self.ref.post(Job.do, *inner)
                        case "turn", *inner:
                            async with run.turn():
                                await self.follow(inner)
                        case "try", *inner:
                            try:
                                await self.follow(inner, run)
                            except Exception as error:
                                world.seen.append(error)
                        case function:
                            raise AssertionError(function)

        self.Job = Job

    async def start(self, name="a", cls=None, **options):
        seeds = [node.address for node in self.sim.nodes.values()]
        entities = [cls or self.Job]
        self.node = await self.sim.start(
            name, entities=entities, store=STORE, seeds=seeds, **options
        )
        return self

    async def do(self, *steps, key="k"):
        return list(await self.node.entity(self.Job, key).call(self.Job.do, *steps))

    async def kill_and_restart(self):
        await self.sim.crash("a")
        self.node = await self.sim.restart("a")

    def records(self, columns="state, attempt, unfinished, crashes"):
        return self.store.execute(f"select {columns} from ck_task order by key, id")

    def lines(self):
        found = self.store.execute("select value from ck_state where key = 'k'")
        return found and found[0][0] and json.loads(found[0][0])["state"]["lines"]

    def outcomes(self):
        return [run.outcome for run in self.hooks]

    def active(self):
        return sum(kind.active for kind in self.node.statistics().entities)

    async def settled(self):
        await eventually(lambda: not self.records())
