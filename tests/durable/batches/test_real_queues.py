"""Drawn pauses and priorities on PostgreSQL, while real hosts die, freeze and restart."""

import signal
import time
from contextlib import nullcontext
from functools import partial
from itertools import pairwise
from math import inf
from random import Random

import pytest
import trio

from tests.durable.hosts import Hosts, until_hosted_by
from tests.durable.promised import BATCHES
from tests.durable.workshop import FileLog
from tests.durable.world import insist
from tests.promises import STRICT, judge
from tests.waiting import eventually

from .audit import LIMIT_ROWS, PAUSE_ROWS, ROWS, Audit
from .endpoints import SECRET, switch
from .jobs import LIMITS, PLAIN
from .journal import PostgresJournal
from .queue_audit import check_queues
from .queues import Queues, Sender

pytestmark = pytest.mark.timeout(900)

NAMES = ("one", "two", "three")
PROBES = [str(number) for number in range(60)]
SECONDS, PART, WAVES, PATIENCE = 60, 10, 18, 300

APP = """
from pathlib import Path
from tests.durable.batches.endpoints import endpoint_classes
from tests.durable.workshop import FileLog

Endpoint, Vault = endpoint_classes(FileLog(Path("runs")), on_asyncio={})
"""


class RealWorld:
    """The seed decides the requests and the faults, but not what each fault meets."""

    def __init__(self, folder, hosts, seed):
        self.hosts, self.rng, self.story = hosts, Random(f"{seed}/real queues"), []
        self.client_of_queues = self.journal = None
        (folder / "app.py").write_text(APP.format(seed % 2 == 1))
        (folder / "runs").touch()
        self.log = FileLog(folder / "runs")
        services = ["single", *self.rng.sample(list(LIMITS), 2)]
        self.sender = Sender(
            self, Queues.draw(self.rng, services, SECONDS, waves=WAVES)
        )

    def tell(self, text):
        self.story.append(f"{time.time():.3f} {text}")

    def node_for(self, _way):
        return nullcontext(self.client_of_queues)

    async def start(self, host):
        await self.hosts.start(host, "app:Endpoint", "app:Vault")
        self.tell(f"{host} runs")

    async def until_whole(self):
        await until_hosted_by(self.client_of_queues, "endpoint", PROBES, NAMES)

    async def play(self):
        """Each fault has its own part of the requests, however long a host takes to start."""
        faults = self.rng.sample(["kill", "freeze", "restart"] * 2, SECONDS // PART)
        bounds = [*range(0, SECONDS, PART), inf]
        for fault, (begins, ends) in zip(faults, pairwise(bounds), strict=True):
            await self.until_whole()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.sender.play, begins, ends)
                await self.aim(fault, begins)

    async def aim(self, fault, begins):
        """Begin a fault just after a change is sent, on the host of its endpoint."""
        changes = [one for one in self.sender.queues.changes if one[0] >= begins]
        at, change = self.rng.choice(changes[:8])
        kind = "vault" if change.owner == SECRET else "endpoint"
        host = self.client_of_queues.owner(change.owner, kind=kind).id
        await trio.sleep(at - begins + self.rng.uniform(0, 0.03))
        self.tell(f"{fault} {host}")
        await getattr(self, fault)(host)

    async def kill(self, host):
        await self.hosts.end(host, signal.SIGKILL)
        await self.start(host)

    async def freeze(self, host):
        self.hosts.send(host, signal.SIGSTOP)
        await trio.sleep(self.rng.choice([1, 7, 17]))
        self.hosts.send(host, signal.SIGCONT)

    async def restart(self, host):
        await self.hosts.end(host)
        await self.start(host)


@pytest.mark.release  # its only case takes two minutes; CI has the simulated world
async def test_pauses_and_priorities_hold_through_faults(tmp_path, postgres, sim_seed):
    postgres.execute(f"create database {(database := postgres.fresh_name())}")
    execute = partial(postgres.execute, database=database)
    rows = partial(execute, f"{ROWS} union all {LIMIT_ROWS} union all {PAUSE_ROWS}")
    with Hosts(tmp_path, postgres.url(database)) as hosts:
        world = RealWorld(tmp_path, hosts, sim_seed)
        for name in NAMES:
            await world.start(name)
        async with hosts.client() as world.client_of_queues:
            await world.until_whole()
            for pauses in True, False:  # the tables exist from here on
                await insist(switch, world.client_of_queues, PLAIN, pauses)
            world.journal = PostgresJournal(execute)
            await world.play()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(world.sender.release)
                nursery.cancel_scope.relative_deadline = PATIENCE
                await eventually(lambda: not rows(), 2 * PATIENCE)
                nursery.cancel_scope.cancel()
    world.journal.latest()
    audit = Audit(world.sender.queues.jobs, world.log.runs())
    check_queues(audit, world.sender, world.journal.commits)
    audit.check_rows(rows())
    print(dict(audit.counts))  # noqa: T201
    judge(audit.violations, BATCHES, "\n".join(world.story))
    if STRICT:
        assert audit.counts["held back"]
        assert audit.counts["by priority"]
