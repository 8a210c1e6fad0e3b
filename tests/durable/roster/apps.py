"""The small applications of the roster's written tests, and ways to start their hosts."""

from __future__ import annotations

from collections import Counter

import trio

from clusterkit import DurableEntity, TaskRun, call, saga, task
from clusterkit.testing import simulated
from tests.waiting import eventually

STORE = "db"
WRONG_COOKIE = "a typo"

once = simulated(seeds=[0])


class Idler(DurableEntity[int], kind="export"):
    """Its task never runs, but makes its hosts list themselves."""

    @task(durable=True)
    async def write(self, run) -> None:
        pass


class Exports:
    """A kind whose tasks run until the test lets them end. By default they have one attempt.

    Attributes:
        starts: The key and the host of each start.
        options: Those of a host in the simulator.
    """

    def __init__(self, kind="export", **task_options):
        self.starts, self.may_end = [], trio.Event()
        app = self

        class Export(DurableEntity[str], kind=kind):
            @call
            async def begin(self) -> str:
                await self.write.start()
                return self.node.name

            @task(durable=True, **{"attempts": 1} | task_options)
            async def write(self, run: TaskRun) -> None:
                app.starts.append((self.key, self.node.name))
                await app.may_end.wait()

            @write.ended
            def written(self, run: TaskRun) -> None:
                self.state = type(run.error).__name__ if run.error else "done"

            @call
            def status(self) -> str:
                return self.state

        self.cls = Export
        self.options = {"entities": [Export], "store": STORE, "rfactor": 16}

    async def begin(self, node, count=8):
        """Start a task on each of some keys; return their hosts by key."""
        cls, keys = self.cls, map(str, range(count))
        hosts = {key: await node.entity(cls, key).call(cls.begin) for key in keys}
        await eventually(lambda: len(self.starts) >= count)
        return hosts

    async def outcomes(self, node, keys):
        """Let the tasks end; return the set of their outcomes."""
        self.may_end.set()
        found = set()
        for key in keys:
            with trio.fail_after(60):
                while not (outcome := await self.status(node, key)):
                    await trio.sleep(0.05)
            found.add(outcome)
        return found

    async def status(self, node, key="other"):
        return await node.entity(self.cls, key).call(self.cls.status)

    def restarted(self):
        """Return the keys whose tasks have started more than once."""
        return {key for key, n in Counter(k for k, _ in self.starts).items() if n > 1}

    async def assert_serves(self, node, within=1.0):
        with trio.fail_after(within):
            await self.status(node)
        assert node.is_ready


class Trials:
    """A kind with a saga, whose reminders send a mail. Only one machine reaches the mail service.

    Attributes:
        mailed: The keys whose reminders have sent their mails.
    """

    def __init__(self, mailer):
        self.mailed = mailed = set()

        class Trial(DurableEntity[int], kind="trial"):
            @call
            async def begin(self, seconds: float) -> None:
                await self.remind("ends", after=seconds)

            async def handle_reminder(self, reminder) -> None:
                if self.node.host != mailer:
                    raise ConnectionError("no route to the mail service")
                mailed.add(self.key)

            @saga
            async def upgrade(self, run: TaskRun) -> None:
                """Never runs; it makes the hosts of this kind list themselves."""

            @call
            def where(self) -> str:
                return self.node.name

        self.cls = Trial
        self.options = {"entities": [Trial], "store": STORE, "rfactor": 16}

    async def begin(self, node, keys, seconds):
        for key in keys:
            await node.entity(self.cls, key).call(self.cls.begin, seconds)

    async def until_mailed(self, keys):
        await eventually(lambda: self.mailed == {*map(str, keys)}, 180)


async def start_ring(sim, names, **options):
    """Start hosts that have their elders as seeds; return them once all work."""
    sim.network.everywhere(delay=0.001)
    for name in names:
        seeds = [node.address for node in sim.nodes.values()]
        await sim.start(name, seeds=seeds, **options)
    await sim.converged()
    await trio.sleep(2)
    return [sim.nodes[name] for name in names]


def copy_rows(rows, store, table="ck_state"):
    """Replace the rows of a table, as a restore does."""
    store.execute(f"delete from {table}")
    for row in rows:
        values = {f"v{n}": value for n, value in enumerate(row)}
        store.execute(f"insert into {table} values (:{', :'.join(values)})", **values)
