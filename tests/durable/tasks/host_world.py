"""Durable tasks with `attempts=1`, while members are removed, cut off and restarted.

Each round starts tasks on all hosts, plays one fault, and then lets the tasks end. So the
judge knows which hosts were lost while a task ran: a task that never ran on one must not
give up. The workshops have overlapping faults, and cannot tell that.
"""

from __future__ import annotations

from collections import defaultdict

import trio

from clusterkit import Config, DurableEntity, TaskRun, call, task
from tests.durable.promised import ATTEMPTS, STARTS_AGAIN
from tests.durable.world import insist
from tests.promises import OVERTIME, Promise
from tests.sim.partial_mesh import DOZEN, PARTIAL, PARTITIONS, DeathJudge, until_partial
from tests.sim.rings import at
from tests.waiting import eventually

STORE = "reports.db"
ROUNDS, TASKS = 2, 16
FAULTS = "remove", "remove", "partition", "partition", "crash", "deploy", "pause"

ALIVE = Promise("nodes-agree")


def report_class(world):
    class Report(DurableEntity[str], kind="report"):
        @call
        async def begin(self) -> None:
            await self.render.start()

        @task(durable=True, attempts=1)
        async def render(self, run: TaskRun) -> None:
            world.ran_on[self.key].append(self.node.name)
            await world.may_end.wait()

        @render.ended
        def rendered(self, run: TaskRun) -> None:
            self.state = repr(run.error) if run.error else "done"

        @call
        def outcome(self) -> str:
            return self.state

    return Report


class HostWorld:
    """Hosts of one store, and two members that host nothing.

    Attributes:
        seed: The member that all others join. It gives the commands, and has no faults.
        web: The other member that hosts nothing.
        removed: The hosts that run outside the ring.
        lost: The members that the fault of this round has taken without a handover.
        ran_on: For each key, the hosts on which its task has started.
    """

    def __init__(self, sim, *, is_partial):
        self.sim, self.rng = sim, sim.generator("schedule")
        self.is_partial, self.store = is_partial, sim.store(STORE)
        self.names = self.rng.sample(DOZEN, len(DOZEN) if is_partial else 6)
        self.seed, self.web, *self.hosts = self.names
        self.removed, self.lost, self.story = set(), set(), []
        self.ran_on, self.may_end = defaultdict(list), trio.Event()
        self.report, self.deaths = report_class(self), DeathJudge(sim, self.names)

    async def run(self):
        await self._form()
        async with trio.open_nursery() as nursery:
            await self.deaths.watch(nursery)
            try:
                for number in range(ROUNDS):
                    await self._round([f"{number}.{n}" for n in range(TASKS)])
                self.deaths.judge()
            except Exception as error:
                error.add_note("\n".join(self.story))
                raise
            nursery.cancel_scope.cancel()

    async def _form(self):
        self.sim.network.everywhere(delay=self.rng.choice((0.001, 0.02)), spread=0.002)
        self.store.latency(self.rng.choice((0.001, 0.02)), spread=0.002)
        hosting = {"entities": [self.report], "store": STORE}
        for name in self.names:
            await self.sim.start(
                name,
                seeds=[] if name == self.seed else [at(self.seed)],
                config=PARTIAL if self.is_partial else Config(),
                disk=self.rng.random() < 0.5,
                rfactor=16,
                **(hosting if name in self.hosts else {}),
            )
        await self._until_all_are_alive()

    async def _round(self, keys):
        self.lost, self.may_end = set(), trio.Event()
        refs = {key: self.sim.nodes[self.seed].entity(self.report, key) for key in keys}
        for ref in refs.values():
            await insist(ref.idempotent("once").call, self.report.begin)
        with STARTS_AGAIN:
            await self._until(lambda: all(self.ran_on[key] for key in keys))
        if self.is_partial:
            await until_partial(self.sim)
        await self._disturb()
        self.may_end.set()
        with STARTS_AGAIN:
            await self._until(lambda: not self.store.execute("select 1 from ck_task"))
        for key, ref in refs.items():
            outcome, hosts = (
                await insist(ref.call, self.report.outcome),
                self.ran_on[key],
            )
            may_give_up = not self.lost.isdisjoint(hosts)
            with ATTEMPTS:
                assert outcome == "done" or (may_give_up and "TaskGaveUp" in outcome), (
                    f"the task of {key} ran on {hosts}, and ended with {outcome}"
                )

    async def _disturb(self):
        host = self.rng.choice([h for h in self.hosts if h not in self.removed])
        await getattr(self, f"_{self.rng.choice(FAULTS)}")(host)
        await self._until_all_are_alive()
        for name in sorted(self.removed):
            if self.rng.random() < 0.6:
                await self._deploy(name)
                self.removed.remove(name)
                await self._until_all_are_alive()
        await self._last("the tasks go on", 1, 8)

    # The faults.

    async def _remove(self, host):
        """Remove a host that goes on running. With `force`, it hands nothing over."""
        if force := self.rng.random() < 0.5:
            self.lost.add(host)
        self.removed.add(host)
        await self.sim.nodes[self.seed].gossip.remove(host, force=force)
        await self._last(f"{host} is removed with {force=}, and runs", 0.1, 6, 20)

    async def _partition(self, host):
        """Cut off a host, the member that hosts nothing, or both. The store stays in reach."""
        side = self.rng.choice(([self.web], [host], [self.web, host]))
        self._lose(*side)
        self.sim.partition(side)
        await self._last(f"{side} are cut off", *PARTITIONS)
        self.sim.heal()

    async def _crash(self, host):
        self._lose(host)
        await self.sim.crash(host, silent=self.rng.random() < 0.5)
        await self._last(f"{host} is dead", 0.1, 10)
        await self.sim.restart(host)

    async def _pause(self, host):
        self._lose(host)
        self.sim.pause(host)
        await self._last(f"{host} is paused", 3, 15)
        self.sim.resume(host)

    async def _deploy(self, host):
        self.deaths.healthy.discard(host)
        await self.sim.stop(host)
        await self._last(f"{host} is shut down", 0.1, 3)
        await self.sim.restart(host)

    def _lose(self, *names):
        self.lost.update(names)
        self.deaths.healthy -= self.lost

    # Waiting.

    async def _last(self, text, *choices):
        seconds = self.rng.choice(choices)
        self.story.append(f"{self.sim.now:8.3f} {text} for {seconds} s")
        await trio.sleep(seconds)

    async def _until_all_are_alive(self):
        def alive_for(name):
            members = self.sim.nodes[name].members.all()
            return {member.id for member in members if member.state == "alive"}

        ring = set(self.names) - self.removed
        with ALIVE:
            await self._until(lambda: all(alive_for(name) == ring for name in ring))

    async def _until(self, condition):
        await eventually(condition, 120 + OVERTIME)
