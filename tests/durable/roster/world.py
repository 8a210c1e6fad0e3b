"""Hosts of one store under overlapping faults, in which some of them cannot see the others.

Each seed begins some work on each key, plays one to three faults, checks that the hosts settle,
and waits for the work to end. A *group* is the hosts that can reach each other after the faults.
The judge needs no private part of the package. To play the seeds 0 to 199, or to tell one story:

    python -m tests.durable.roster.world 0 200
    python -m tests.durable.roster.world 17
"""

from __future__ import annotations

import logging
import sys
from collections import Counter
from contextlib import contextmanager, suppress
from functools import partial

import trio

from clusterkit.errors import ClusterError
from clusterkit.metrics import Metrics
from clusterkit.store.tasks.record_rows import PARKED
from clusterkit.testing import simulate
from tests.durable.roster import settling
from tests.durable.roster.jobs import KeptTasks, Model, Report, Violation, job_class
from tests.durable.roster.schedule import Schedule
from tests.durable.world import insist, play_seeds
from tests.promises import OVERTIME
from tests.sim.rings import at
from tests.waiting import eventually

STORE = "jobs.db"
HOSTS, NEW_HOSTS = "abcde", "fghijklmnopqrstuvwxyz"
KEYS = 12

SETTLED = 90.0
"""Seconds after the last fault, or after the last work is due, within which all must be well."""

UNFINISHED = "ck_task", "ck_post", "ck_reminder"


class RosterWorld:
    """Plays a schedule.

    Attributes:
        members: The hosts of jobs that have started and have not been stopped, except for
            the strays and those that have started behind a firewall.
        joining: Those of them that have not seen all the others yet.
        strays: The hosts that can meet no other, through a wrong cookie or loopback.
        kinds: The kinds that each host runs.
        busy: The hosts that a fault has frozen, or is ending or starting.
        paused: Those of them that are frozen so briefly that they stay healthy.
        returns: Each host that was taken for dead, with the working hosts that it had not met.
        cuts: The sides that are cut off now.
        outages: For each host, how many faults keep the store from it.
        violations: The kind and the text of each.
    """

    def __init__(self, sim, schedule):
        self.sim, self.schedule = sim, schedule
        self.rng, self.store = sim.generator("schedule"), sim.store(STORE)
        self.members, self.strays, self.busy = set(), set(), set()
        self.joining, self.cuts, self.outages = set(), [], Counter()
        self.kinds, self.paused, self.metrics = {}, set(), Metrics()
        self.violations, self.story, self.returns = [], [], []
        self.kept = KeptTasks(self.tell, self.violations, self._has_rival)
        self.job = job_class(self.kept, hooks_remind=schedule.hooks_remind)
        self.kept.holds_callers = schedule.is_calm
        self._new_hosts, self._expected = iter(NEW_HOSTS), {}

    def tell(self, text):
        self.story.append(f"{self.sim.now:8.3f} {text}")

    async def run(self):
        await self._form()
        due = await self._begin_work()
        async with trio.open_nursery() as nursery:
            for fault in self.schedule.faults:
                nursery.start_soon(self._play, fault)
                nursery.start_soon(self._add_newcomers, fault)
            nursery.start_soon(self._call_healthy_hosts)
        if missing := self.kinds["a"].difference(*map(self.kinds.get, self.sim.nodes)):
            await self._start(next(self._new_hosts), missing)
        self.tell(f"the faults are over; {sorted(self.sim.nodes)} run")
        await self._check_settling()
        await trio.sleep_until(due)
        if await self._expect("progress", self._unfinished_work):
            await self._check_effects()
        await self._expect("meet", self._hosts_apart)
        await self._check_idleness()

    async def _form(self):
        rng, has_seeds = self.rng, self.rng.random() < 0.5
        self.sim.network.everywhere(delay=rng.choice((0.001, 0.02)), spread=0.002)
        self.store.latency(rng.choice((0.001, 0.02)), spread=0.002)
        first, *others = HOSTS[: self.schedule.hosts]
        # A container's workers listen on loopback by default, so no later one can dial them.
        is_hidden = self.schedule.faults[0].what == "replace" and not others
        kinds = {"job", "report"} if self.schedule.mixes_kinds else {"job"}
        await self._start(
            first, kinds, **{"advertise": "127.0.0.1"} if is_hidden else {}
        )
        for name in others:
            node = await self._start(name, seeds=[at(first)] * has_seeds)
            await node.meet(at(first))
        await eventually(lambda: not self._hosts_apart())
        await trio.sleep(2)
        self.joining, self.kept.healthy = set(), set(self.members)

    async def _begin_work(self):
        """Return when the last work is due. Every other key has only tasks that keep running."""
        rng, node, seconds = self.rng, self.sim.nodes["a"], self.schedule.seconds + 8
        for key in range(KEYS):
            work = {rng.choice(("render", "ship")): seconds * rng.uniform(0.7, 1)}
            if key % 2:
                more = rng.sample(("park", "remind", "post"), rng.randint(1, 3))
                if "park" in more and rng.random() < 0.6:
                    work = {}  # a running task would keep the saga in memory
                if not work or more != ["park"]:
                    self.kept.has_stored_work.add(key)
                work |= {what: rng.uniform(4, seconds) for what in more}
            elif self.schedule.hooks_remind and key % 4:
                work = {"render": rng.uniform(4, seconds)}
                self.kept.has_stored_work.add(key)
            self._expected[key] = sorted(work)
            await node.entity(self.job, key).call(self.job.begin, work)
            self.tell(f"key {key}: { ({w: round(s, 1) for w, s in work.items()}) }")
        for key in range(4 * self.schedule.mixes_kinds):
            until = trio.current_time() + seconds * rng.uniform(0.7, 1)
            await node.entity(Report, key).call(Report.begin, until)
        return trio.current_time() + seconds

    # The faults.

    async def _play(self, fault):
        await trio.sleep(fault.begins)
        free = sorted(self.members.intersection(self.sim.nodes) - self.busy)
        if free:
            self.rng.shuffle(free)
            await getattr(self, f"_{fault.what}")(free, fault.seconds)

    async def _add_newcomers(self, fault):
        """Start hosts together, as the workers of a container or in a scale-up."""

        async def add(name):
            await trio.sleep(self.rng.uniform(0, 0.2))
            await self._start(name, actors=actors)
            if self.schedule.is_calm or self.schedule.has_callers:
                for _ in range(4):
                    await trio.sleep(self.rng.uniform(0, 0.6))
                    await self._call(name, is_far=True)

        actors = {"model": partial(Model, fault.init)} if fault.init else {}
        await trio.sleep(fault.begins + 0.05)
        async with trio.open_nursery() as nursery:
            for _ in range(fault.newcomers):
                nursery.start_soon(add, next(self._new_hosts))

    async def _unplug(self, hosts, seconds):
        """Take a host's whole network. The store and the members return in either order."""
        lag = min(self.rng.choice((0, 0.2, 1, 5, 15)), seconds / 2)
        parts = [self._cut(hosts[:1]), self._store_down(hosts[:1])]
        self.rng.shuffle(parts)
        with parts[0]:
            with parts[1]:
                await trio.sleep(seconds - lag)
            await self._last(lag, hosts[:1])

    async def _blackout(self, hosts, seconds):
        """Take the network of all hosts, and give it back at once. No other fault goes with it.

        No host is healthy then. But none has died, so a stricter check lets none take another's task.
        """
        self.tell("all hosts lose their network")
        self.kept.kind = "blackout"
        self.sim.partition(*([name] for name in hosts))
        self.store.down(silent=True)
        await trio.sleep(seconds)
        self.tell("the network is back")
        self.sim.heal()
        self.store.up()

    async def _partition(self, hosts, seconds):
        side = hosts[: self.rng.randint(1, max(1, len(hosts) // 2))]
        with self._cut(side):
            await self._last(seconds, side)

    async def _firewall(self, hosts, seconds):
        """Part some running hosts from the others, for good."""
        side = hosts[: self.rng.randint(1, max(1, len(hosts) // 2))]
        self._begin_cut(side)
        await self._last(seconds, side)

    async def _behind_firewall(self, _hosts, seconds):
        """Start hosts that reach the store and each other, but never the other hosts."""
        side = [next(self._new_hosts) for _ in range(self.rng.randint(1, 3))]
        self._begin_cut(side)
        async with trio.open_nursery() as nursery:
            for name in side:
                nursery.start_soon(partial(self._start, name, is_member=False))
        await self._last(seconds, side)

    async def _loopback(self, _hosts, seconds):
        """Start a host that listens only on loopback, on a machine of its own."""
        self.strays.add(name := next(self._new_hosts))
        await self._start(name, is_member=False, advertise="127.0.0.1")
        await self._last(seconds, [name])

    async def _outage(self, hosts, seconds):
        is_total = self.rng.random() < 0.4
        with self._store_down([*HOSTS, *NEW_HOSTS] if is_total else hosts[:1]):
            await trio.sleep(seconds)

    async def _no_seeds(self, _hosts, _seconds):
        await self._start(next(self._new_hosts))

    async def _scale_up(self, _hosts, _seconds):
        """Do nothing, so that the fault's newcomers start beside healthy hosts."""

    async def _bad_seed(self, _hosts, _seconds):
        await self._start(next(self._new_hosts), seeds=[at("nowhere")])

    async def _stray(self, hosts, seconds):
        """Start a host with a wrong cookie. It runs on while the work has to end."""
        name, seeds = next(self._new_hosts), [at(hosts[0])] * self.rng.randint(0, 1)
        self.strays.add(name)
        await self._start(name, is_member=False, seeds=seeds, cookie=f"{name}'s typo")
        await self._last(seconds, [name])

    async def _freeze(self, hosts, seconds):
        with self._taken(hosts[0], "is frozen"):
            self.sim.pause(hosts[0])
            await trio.sleep(seconds)
            self.sim.resume(hosts[0])
            self._note_return(hosts[:1])

    async def _pause(self, hosts, _seconds):
        """Freeze a host for less than `dead_after`. A stricter check lets it keep its tasks."""
        self.paused.add(hosts[0])
        self.kept.has_paused.add(hosts[0])
        with self._taken(hosts[0], "pauses"):
            self.sim.pause(hosts[0])
            await trio.sleep(self.rng.uniform(2, 2.5))
            self.sim.resume(hosts[0])
        self.paused.remove(hosts[0])

    async def _kill(self, hosts, seconds, *, may_return=True):
        silent = self.rng.random() < 0.6
        with self._taken(hosts[0], "loses its power" if silent else "is killed"):
            await self.sim.crash(hosts[0], silent=silent)
            if may_return and self.rng.random() < 0.6:
                await trio.sleep(seconds)
                await self._restart(hosts[0])

    async def _stop(self, hosts, _seconds):
        with self._taken(hosts[0], "shuts down"):
            await self.sim.stop(hosts[0])
            self.members.remove(hosts[0])

    async def _wipe(self, hosts, seconds):
        """Kill all hosts for good, beside a stray. That one has to end their work."""
        await self._stray(hosts, min(seconds, 10))
        for name in hosts:
            if name in self.sim.nodes and name not in self.busy:
                await self._kill([name], 0, may_return=False)

    async def _replace(self, hosts, _seconds):
        """Kill the container of all hosts. The fault's newcomers are its successor."""
        for name in hosts:
            with self._taken(name, "loses its power"):
                await self.sim.crash(name, silent=True)
                self.members.remove(name)

    # Their parts.

    async def _start(self, name, kinds=None, *, is_member=True, **options):
        choices = [{"job"}, {"job", "report"}, {"job", "report"}, {"report"}]
        drawn = self.rng.choice(choices) if self.schedule.mixes_kinds else {"job"}
        kinds = self.kinds[name] = kinds or drawn
        self.tell(f"{name} starts with {sorted(kinds)} and {options}")
        if is_member and "job" in kinds:
            self.members.add(name)
        entities = [self.job if kind == "job" else Report for kind in sorted(kinds)]
        options |= {"entities": entities, "middleware": [self.metrics]}
        options |= {"store": STORE, "rfactor": 16}
        start = partial(self.sim.start, name, disk=self.rng.random() < 0.5, **options)
        return await self._begin(name, start)

    async def _restart(self, name):
        self.tell(f"{name} starts again")
        await self._begin(name, partial(self.sim.restart, name))

    async def _begin(self, name, start):
        self.busy.add(name)
        node = await insist(start)
        self.busy.remove(name)
        if name in self.members:
            self.joining.add(name)
        sees_workers = not self.cuts or self.kept.healthy & {*self._side(name)}
        self.kept.begin_life(name, is_healthy=name in self.members and sees_workers)
        self._note_health()
        return node

    @contextmanager
    def _taken(self, name, text):
        self.tell(f"{name} {text}")
        self.busy.add(name)
        self._note_health()
        yield
        self.busy.discard(name)
        self.tell(f"{name} {'runs' if name in self.sim.nodes else 'is gone'}")

    @contextmanager
    def _cut(self, side):
        self._begin_cut(side)
        yield
        self.tell(f"{side} have the network again")
        self.cuts.remove(side)
        self._part()

    def _begin_cut(self, side):
        self.tell(f"{side} are cut off")
        self.cuts.append(side)
        self._part()

    def _part(self):
        sides = {self._side(name) for name in (*HOSTS, *NEW_HOSTS)}
        self.sim.partition(*sorted(sides))
        self._note_health()

    def _side(self, name):
        return tuple(
            other
            for other in (*HOSTS, *NEW_HOSTS)
            if all((other in cut) == (name in cut) for cut in self.cuts)
        )

    def _group_of(self, name):
        return (name,) if name in self.strays else (*self._side(name), "and no strays")

    @contextmanager
    def _store_down(self, names):
        silent = self.rng.random() < 0.6
        self.tell(f"the store {'hangs for' if silent else 'refuses'} {names}")
        self.outages.update(names)
        for name in names:
            self.store.down(name, silent=silent)
        self._note_health()
        yield
        self.tell(f"the store is back for {names}")
        self.outages.subtract(names)
        for name in names:
            if not self.outages[name]:
                self.store.up(name)
        self._note_return(names)

    def _note_return(self, names):
        """Note each of these hosts that working hosts outside its ring have taken for dead."""
        works = settling.working(self.store)
        workers = {name for name in works if "job" in works[name]}
        for name in sorted(self.sim.nodes.keys() & names - works.keys()):
            if successors := workers - self._ring_of(name):
                self.returns.append((name, successors))

    def _has_rival(self, name):
        """Return whether a host is on one side of a return, and has not met the other side."""
        ring = self._ring_of(name)
        self.returns = [r for r in self.returns if not r[1] & self._ring_of(r[0])]
        return any((one in ring) != bool(others & ring) for one, others in self.returns)

    def _ring_of(self, name):
        node = self.sim.nodes.get(name)
        return {member.id for member in node.members.all()} if node else set()

    def _note_health(self):
        """Take out of the healthy hosts those that miss the store or a majority now.

        The promise counts working hosts. So a host that is still joining counts on no side.
        """
        running = self.members.intersection(self.sim.nodes)
        seen = {name: settling.seen_by(self.sim.nodes[name]) for name in running}
        self.joining -= {name for name in running if running <= seen[name]}
        awake, voters = running - (self.busy - self.paused), self.members - self.joining
        self.kept.healthy &= {
            name
            for name in awake
            if not self.outages[name]
            and (
                2 * len(voters.intersection(awake, self._side(name))) > len(voters)
                or self.schedule.is_calm
            )
        }

    # Callers.

    async def _last(self, seconds, side):
        """Let a fault last. Meanwhile callers may use the hosts that it has parted."""
        with trio.move_on_after(seconds):
            for _ in range(2 * self.schedule.has_callers):
                await trio.sleep(self.rng.uniform(0, seconds / 2))
                await self._call(self.rng.choice(side), is_far=True)
            await trio.sleep_forever()

    async def _call_healthy_hosts(self):
        """Use the healthy hosts, which must disturb nothing."""
        for _ in range(4):
            await trio.sleep(self.rng.uniform(0, self.schedule.seconds / 4))
            parked = f"select 1 from ck_task where state = '{PARKED}'"
            self.kept.counts["parked sagas seen"] += len(self.store.execute(parked))
            if self.kept.healthy:
                name = self.rng.choice(sorted(self.kept.healthy))
                await self._call(name, is_far=False)

    async def _call(self, name, *, is_far):
        is_up = name in self.sim.nodes and name not in self.busy
        if not is_up or "job" not in self.kinds[name]:
            return
        node, key = self.sim.nodes[name], self.rng.randrange(KEYS)
        self.tell(f"a caller on {name} uses key {key}")
        with suppress(ClusterError), trio.move_on_after(6):
            if is_far:
                self.kept.note_far_caller(node.owner(str(key), kind="job").id, key)
            await node.entity(self.job, key).call(self.job.look, is_far)

    # The checks at the end.

    async def _expect(self, kind, complaint):
        """Wait until there is nothing to complain of; return whether that has happened."""
        with suppress(trio.TooSlowError):
            return await eventually(lambda: not complaint(), SETTLED + OVERTIME)
        self.violations.append(Violation(kind, complaint()))
        return False

    def _unfinished_work(self):
        left = {
            table: keys
            for table in UNFINISHED
            if (keys := self.store.execute(f"select * from {table}"))
        }
        return left and f"this work does not end: {left}"

    def _hosts_apart(self):
        return settling.hosts_apart(self.sim.nodes, self.kinds, self._group_of)

    async def _check_settling(self):
        def complaint():
            known = nodes, self.kinds, self._group_of, self.store, self.metrics
            return self._hosts_apart() or settling.wrong_workers(*known)

        nodes = self.sim.nodes
        if text := await settling.complaint_after_faults(complaint):
            self.violations.append(Violation("settle", text))

    async def _check_effects(self):
        self.kept.healthy.clear()
        node = self.sim.nodes[min(n for n in self.sim.nodes if "job" in self.kinds[n])]
        for key, expected in self._expected.items():
            ended = await insist(node.entity(self.job, key).call, self.job.look, False)
            if sorted(ended) != expected:
                text = f"key {key} has ended {ended}, and not {expected}"
                self.violations.append(Violation("once", text))

    async def _check_idleness(self):
        """Stop all groups but one, whose hosts must then write nothing."""
        first, *others = sorted(self.sim.nodes)
        for name in others:
            if self._group_of(name) != self._group_of(first):
                await self.sim.stop(name)
        query, before = "select key, version from ck_state where kind = '_host'", None
        for _ in range(int(SETTLED + OVERTIME) // 3):
            if before == (before := self.store.execute(query)):
                return
            await trio.sleep(3)
        self.violations.append(Violation("idle", f"the rows keep changing: {before}"))


class Warnings(logging.Handler):
    """Tells when a host begins to wait, and what else the nodes warn of."""

    def __init__(self, tell):
        super().__init__(logging.WARNING)
        self._tell = tell

    def emit(self, record):
        self._tell(f"    {record.getMessage():.150}")


def play(schedule):
    """Return the violations, some counts, and the story."""
    worlds, logger = [], logging.getLogger("clusterkit")

    async def main(sim):
        worlds.append(world := RosterWorld(sim, schedule))
        logger.addHandler(handler := Warnings(world.tell))
        try:
            await world.run()
        except Exception as error:
            error.add_note("\n".join(world.story))
            raise
        finally:
            logger.removeHandler(handler)

    simulate(main, seed=schedule.seed, limit=10_000)
    [world] = worlds
    counts = world.kept.counts + Counter({kind for kind, _ in world.violations})
    lines = [repr(schedule), *world.story, *map(": ".join, world.violations)]
    return world.violations, counts, "\n".join(lines)


if __name__ == "__main__":
    seeds = map(int, sys.argv[1:])
    sys.exit(play_seeds(lambda seed: play(Schedule.drawn(seed)), *seeds))
