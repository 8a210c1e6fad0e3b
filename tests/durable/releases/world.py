"""The shops and offices on three simulated hosts, through a bad release and its rollback.

A supervisor restarts each host that dies. Random faults and a spike surround the deploy. The
bad release then lasts for up to a day, most of which the clocks skip. Nobody repairs anything.

To play seeds and count what they have checked, or to tell the story of one:

    python -m tests.durable.releases.world 0 200
    python -m tests.durable.releases.world 17
"""

from __future__ import annotations

import json
import sys
from contextlib import suppress
from dataclasses import dataclass, field, replace
from math import inf
from random import Random

import trio

from clusterkit.errors import ClusterError
from clusterkit.testing import simulate
from tests.durable.audit import Fault
from tests.durable.spikes import Spike
from tests.durable.workshop import Log
from tests.durable.world import CLIENTS, FAULTS, HOSTS, World, insist, play_seeds
from tests.promises import STRICT

from .audit import LONG, Audit
from .office_audit import OfficeAudit
from .offices import OFFICE_PLACES, OFFICE_WAYS, SHAPES, Bank, Clerk, office_class
from .shops import PLACES, Work, shop_class, with_flaws

HOUR, DAY = 3600, 86_400

WAYS = (
    "order", "order", "counted", "plain", "payroll", "split", "approval", "posts", "reminder",
)  # fmt: skip

OTHER_FAULTS = (*sorted({*FAULTS} - {"store_clock", "wrong_clock"}), "slow_handler")
"""The store's clock stays right, since it says whether a post precedes a deadline."""

CULPRITS = (
    ("order", False), ("posts", False), ("order", True), ("reminder", False),
    ("plain", True), ("payroll", True), ("approval", False), ("counted", False),
    ("wages", True), ("queue", False), ("wages", False),
)  # fmt: skip
"""The ways of single culprits, each with whether its step has a limit."""

FROZEN = 16.0
"""Seconds for which a flaw blocks its host. A restart takes less."""

AFTER_DEATH = 12.0
"""Seconds after a restart in which no time is skipped, so that the hosts find their work."""

BOOKS = """
select value from ck_state where kind in ('shop', 'office') and value is not null"""
ROWS = """
select key, 'task', name, state from ck_task
union all select key, 'post', tries, error from ck_post
union all select key, 'reminder', name, '' from ck_reminder where every <> -1"""

BACK_UP = (
    "create table backup as select * from ck_post",
    """create trigger back_up after insert on ck_post
    when new.key like 'queue %' and not instr(new.data, cast('_child_' as blob)) begin
      insert into backup select * from ck_post where (key, id) = (new.key, new.id);
    end""",
)
RESTORE = (
    "drop trigger back_up",
    "delete from ck_state where kind = 'office'",
    "delete from ck_answer where kind = 'office'",
    "delete from ck_task_outcome where kind = 'office'",
    "insert into ck_post select * from backup",
)
"""These return the offices to a moment at which the queued runs were only stored posts."""


@dataclass(frozen=True)
class Schedule:
    """What a seed decides in advance; see also the schedule of the bank."""

    seed: int
    works: tuple[Work, ...] = field(repr=False)
    lasts: float = LONG
    """Seconds of the bad release after the other faults."""
    deploys_at: float | None = None
    """Seconds until the bad release is deployed; None if the hosts begin with it."""
    max_tasks: int | None = None
    faults: tuple[str, ...] = ()
    on_asyncio: bool = False
    latency: float = 0.03
    call_timeout: float = 5.0
    store_timeout: float = 4.5
    is_harsh: bool = False
    seconds: float = 0.0
    settled: float = 60.0
    """Seconds for which the spike waits for its own tasks."""
    spike: Spike | None = None
    restores: bool = False
    """Whether a restore lets the queued runs begin again, after their end."""

    @classmethod
    def draw(cls, seed, *, seconds=15):
        """Of each three seeds, one has a single culprit amid a backlog."""
        rng = Random(f"{seed}/releases")
        planner, spike = Planner(rng, seconds), Spike.draw(seed, seconds)
        faults = rng.sample(OTHER_FAULTS, rng.choice([0, 0, 2, 4]))
        if seed % 3 == 0:
            way, is_limited = CULPRITS[seed // 3 % len(CULPRITS)]
            planner.backlog(way, is_limited=is_limited, is_calm=not (faults or spike))
            options = {
                "max_tasks": rng.choice([2, 3]),
                "lasts": rng.choice([LONG, DAY]),
            }
            if way == "approval":  # its deadline stops each skip after a minute
                options["lasts"] = LONG
            spike, flaws = spike and replace(spike, max_tasks=None), []
        else:
            flaws = ["kills"] if seed % 3 == 1 else ["typo", "slip", "swaps"]
            planner.release(flaws, rng.choice(["", "", "", "kills", "blocks"]))
            options = {"deploys_at": rng.uniform(0, seconds / 3)}
            options["lasts"] = rng.choice(
                [0, 900, HOUR, LONG if seed % 3 == 1 else HOUR]
            )
            if any(work.way == "approval" and work.flaw for work in planner.works):
                options["lasts"] = min(options["lasts"], HOUR)  # as above
        planner.offices(Random(f"{seed}/offices"), flaws)
        return cls(
            seed,
            tuple(planner.works),
            faults=tuple(sorted(faults)),
            on_asyncio=rng.random() < 0.5,
            latency=rng.choice([0.002, 0.03, 0.1]),
            call_timeout=rng.choice([1, 5]),
            is_harsh=rng.random() < 0.5,
            seconds=seconds,
            spike=spike,
            restores=seed % 4 == 1,
            **options,
        )


class Planner:
    """Draws work that shares a few shops, and is ordered within `seconds`."""

    def __init__(self, rng, seconds):
        self.rng, self.seconds, self.works = rng, seconds, []

    def add(self, way, flaw="", **fields):
        rng, places = self.rng, PLACES.get(flaw, PLACES["slip"]).get(way, [""])
        if way in OFFICE_WAYS:
            places = OFFICE_PLACES[: -1 if flaw == "slip" else None]
            shape = rng.choice(SHAPES) * (way == "wages")
            fields |= {"shape": shape, "waits": rng.uniform(0, 8)}
        work = Work(
            len(self.works),
            way,
            f"s{rng.randrange(8)}",
            flaw,
            rng.choice(places) if flaw else "",
            seconds=rng.choice([0, 0, 0.3, 1, 1 if flaw else 3, 3 if flaw else 8]),
            is_limited=flaw == "blocks" or rng.random() < 0.3,
            names_errors=flaw == "slip" or rng.random() < 0.5,
            at=rng.uniform(0, self.seconds),
        )
        self.works.append(work := work._replace(**fields))
        return work

    def add_sound(self, way, **fields):
        is_declined = way in {"order", "payroll"} and self.rng.random() < 0.3
        self.add(way, "declined" * is_declined, **fields)

    def release(self, flaws, rare_flaw):
        """Draw each way, and let the flaws hit a few works, mostly after the deploy."""
        for way in WAYS:
            self.add_sound(way)
        for flaw in filter(None, [*flaws, *flaws, *flaws[:1], rare_flaw]):
            at = self.seconds * self.rng.uniform(0.3, 1) * (flaw != "swaps")
            self.add(self.rng.choice(sorted(PLACES[flaw])), flaw, at=at)

    def offices(self, rng, flaws):
        """Draw two payrolls and a queue, from a random stream of their own."""
        self.rng, flawed = rng, rng.randrange(3)
        for n, way in enumerate(["wages", "wages", "queue"]):
            flaw = rng.choice(flaws) if flaws and n == flawed else ""
            self.add(
                way, flaw.replace("swaps", "typo"), seconds=rng.choice([0.3, 1, 2])
            )

    def backlog(self, way, *, is_limited, is_calm):
        """Draw a burst with one culprit in its middle, and perhaps a task at risk beside it."""
        for n in range(24):
            self.add_sound(self.rng.choice(WAYS[:4] if n % 4 else WAYS), at=n / 20)
        culprit = self.add(way, "kills", is_limited=is_limited, at=0.6)
        if is_calm and way in {"order", "posts"} and not is_limited:
            fields = {
                "place": "ship",
                "seconds": 0,
                "is_limited": False,
                "at": HOUR / 2,
            }
            self.add("counted_plain", "unlucky", key=culprit.key, **fields)


class ReleaseWorld(World):
    """Plays one schedule.

    Attributes:
        is_bad: Whether a host that starts now gets the bad release.
    """

    tempo = 3.0

    def __init__(self, sim, schedule):
        settings = {"max_tasks": schedule.max_tasks} if schedule.max_tasks else {}
        super().__init__(sim, schedule, schedule.spike, **settings)
        self.log, self.shop, self.office = Log(lambda: sim.now), None, None
        self.is_bad = schedule.deploys_at is None
        is_undisturbed = not (schedule.faults or schedule.spike)
        self.audit = Audit(schedule.works, self.log, is_undisturbed=is_undisturbed)
        self.bank, self.clerks = Bank(lambda: self.age), {}
        self.offices = OfficeAudit(self.audit, self.bank, self.clerks, self.story)
        self.began, self.awake_until = sim.wall(), 0.0
        self.supervisor, self.skipping = None, trio.CancelScope()

    def options(self):
        flawed = with_flaws(self.log, self, is_bad=self.is_bad)
        self.office = office_class(
            flawed, self.bank, on_asyncio=self.schedule.on_asyncio
        )
        self.shop = shop_class(
            flawed,
            self.log,
            is_bad=self.is_bad,
            on_asyncio=self.schedule.on_asyncio,
            set_aside=not any(
                work.flaw == "slip" and work.way in {"posts", "approval"}
                for work in self.schedule.works
            ),
        )
        return {"entities": [self.shop, self.office]}

    async def started(self, node):
        self.stay_awake(AFTER_DEATH)

    async def operate(self, node, caller, rng):
        """The schedule has all requests."""

    def some_entity(self):
        work = self.rng.choice(self.schedule.works)
        if work.way in OFFICE_WAYS:
            return "office", f"{work.way} {work.number}"
        return "shop", work.key

    def tell(self, text):
        super().tell(f"({self.age:.0f}) {text}")

    @property
    def age(self):
        """The seconds since the start, with the skipped ones."""
        return self.sim.wall() - self.began

    async def order(self, work):
        if work.way in OFFICE_WAYS:
            clerk = Clerk(self.office, work, [*self.clients.values()])
            self.clerks[work] = clerk
            await clerk.order()
            self.tell(f"{work} is ordered")
            return
        key = f"sender {work.number}" if work.way == "posts" else work.key
        ref = self.clients[self.rng.choice(CLIENTS)].entity(self.shop, key)
        await insist(
            ref.idempotent(f"work {work.number}").post, self.shop.begin, work.plan
        )
        self.tell(f"{work} is ordered")

    # What the flaws do to a host.

    def kill(self, run):
        return self._hit(run, "kills", self._restart)

    def freeze(self, run):
        return self._hit(run, "blocks", self._thaw)

    def _hit(self, run, how, effect):
        """Take the host of a run, unless another fault has it."""
        if run.host not in self.free:
            return False
        self.free.remove(run.host)
        self.stay_awake()
        self.calm_since = max(self.calm_since, self.sim.now + FROZEN)
        run.how = how
        self.tell(f"{run.part} of work {run.number} {how} {run.host}")
        self.faults.append(fault := Fault(how, self.sim.now, number=run.number))
        self.supervisor.start_soon(effect, run.host, fault)
        return True

    async def _restart(self, host, fault):
        await self.sim.crash(host)
        await trio.sleep(self.rng.choice([0.1, 1, 3]))
        await self.start(host)
        self._end(fault)

    async def _thaw(self, host, fault):
        """The peers take its entities over, unless they stand still, too."""
        peers = self.free.copy() if fault.number % 2 == 0 else []
        self.free[:] = [name for name in self.free if name not in peers]
        for name in host, *peers:
            self.sim.pause(name)
        await trio.sleep(FROZEN)
        for name in host, *peers:
            self.sim.resume(name)
            self.free.append(name)
        self._end(fault)

    def _end(self, fault):
        fault.ended = self.sim.now
        self.calm_since = max(self.calm_since, self.sim.now)

    async def slow_handler(self):
        kind, key = self.some_entity()
        self.tell(f"{key} gets a slow call")
        with suppress(ClusterError):
            await self.clients["c0"].call(f"{kind}/{key}", "dawdle", self.pick(3, 20))

    # The passing of time.

    def stay_awake(self, seconds=0.0):
        """End a skip, since sleeps and restarts do not follow it."""
        self.awake_until = max(self.awake_until, self.sim.now + seconds)
        self.skipping.cancel()

    def _is_busy(self):
        works = self.schedule.works
        return (
            len(self.free) < len(HOSTS)
            or self.sim.now < self.awake_until
            or any(r.ended == inf and works[r.number].seconds for r in self.log.runs())
        )

    async def live(self, until, is_over):
        """Let time pass until an `age`, or until `is_over()`."""
        began = self.age
        while self.age < until and not is_over():
            await trio.sleep(1)
            if not self._is_busy():
                step = min(max(60, (self.age - began) / 4), max(until - self.age, 0))
                with trio.CancelScope() as self.skipping:
                    await self.sim.skip(step)

    async def release(self, *, is_bad):
        self.tell("the bad release is deployed" if is_bad else "the rollback begins")
        self.is_bad = is_bad
        self.faults.append(fault := Fault("deploy", self.sim.now))
        await self.deploy()
        self._end(fault)

    async def begin(self):
        """Order the early work, and deploy the bad release amid the other faults."""

        async def after(seconds, function, *args, **options):
            await trio.sleep(seconds)
            await function(*args, **options)

        async def deploy():
            await after(self.schedule.deploys_at, self.release, is_bad=True)

        async with trio.open_nursery() as nursery:
            for work in self.schedule.works:
                if work.at <= 60:
                    nursery.start_soon(after, work.at, self.order, work)
            if not self.is_bad:
                nursery.start_soon(deploy)
            await self.play_faults()

    async def endure(self):
        """Let the bad release last, and order the late work. Too much harm ends it early."""
        audit, end = self.audit, self.age + self.schedule.lasts

        def is_harmful():
            return bool(audit.violations) or not audit.check_harm(self.age)

        for work in self.schedule.works:
            if work.at > 60:
                await self.live(work.at, is_harmful)
                await self.order(work)
        await self.live(end, is_harmful)
        is_long = self.schedule.lasts >= (LONG if audit.culprits else HOUR)
        if is_long and not is_harmful():
            audit.check_before_rollback(self.journals())
            self.offices.check_before_rollback(self.journals())

    def journals(self):
        books = [json.loads(bytes(value)) for (value,) in self.store.execute(BOOKS)]
        return [book["state"]["journal"] for book in books]

    async def restore(self):
        self.tell("the offices are restored")
        for host in HOSTS:
            await self.stop(host)
        self.free.clear()
        for statement in RESTORE:
            self.store.execute(statement)
        for host in HOSTS:
            await self.start(host)
        for clerk in self.clerks.values():
            await clerk.cancel_run()
        await self.live(self.age + HOUR, lambda: not self.store.execute(ROWS))
        self.offices.check_restored(self.store.execute(ROWS))

    async def run(self):
        """Return the `Audit`. Held work is tried within three times the time held."""
        async with trio.open_nursery() as self.supervisor, self.running():
            restores = self.schedule.restores and STRICT
            for statement in BACK_UP if restores else ():
                self.store.execute(statement)
            await self.begin()
            await self.endure()
            if any(work.flaw for work in self.schedule.works):
                await self.release(is_bad=False)
            await self.live(
                4 * self.age + 2 * HOUR, lambda: not self.store.execute(ROWS)
            )
            self.tell("the audit begins")
            self.audit.check_end(self.journals(), self.store.execute(ROWS))
            for clerk in self.clerks.values():
                await clerk.fetch_results()
            self.offices.check_end(self.journals())
            if restores and not self.audit.violations:
                await self.restore()
        self.overload.add_to(self.audit)
        return self.audit


def play(schedule):
    """Return the broken promises of a schedule, its counts, and a text that explains it."""
    results = []

    async def main(sim):
        world = ReleaseWorld(sim, schedule)
        with world.telling():
            audit = await world.run()
        results.extend([audit.violations, audit.counts])
        results.append(world.explain(audit.violations, __spec__.name))

    simulate(main, seed=schedule.seed, limit=20_000)
    return results


if __name__ == "__main__":
    sys.exit(
        play_seeds(lambda seed: play(Schedule.draw(seed)), *map(int, sys.argv[1:]))
    )
