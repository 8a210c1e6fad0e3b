"""Plays a program on the three hosts and two clients of `tests/durable/world.py`, with its faults."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from functools import cache, partial
from types import SimpleNamespace

import trio

from clusterkit import Log, Rejected, call
from clusterkit.errors import ClusterError
from clusterkit.inspection.tasks import listing, queries
from tests.durable import world as cluster
from tests.durable.audit import Fault
from tests.durable.bank import Broken
from tests.durable.checkouts import Ledger
from tests.durable.trials import Trials
from tests.promises import OVERTIME

from . import world
from .commits import Commits
from .programs import IMPLIED, TROUBLES, kind_of

TRIAL_SECONDS = 20.0


def play(program):
    """Play a program with or without a storm; return its journal."""
    return world.play(program, StormWorld if program.storm else world.World)


@cache
def storm_class(base, kind):
    """Return the class whose updates and tries also write to a log and a ledger."""

    class Stormy(base, kind=kind):
        history = Log(str)

        @call
        def crash(self):
            raise Broken

        def parts_of(self, run):
            self.world.commits.runs[kind, self.key] = run
            self.reach("top", run)
            has_more = self.world.weather.versions[self.node.name] % 2 == 0
            return (*[IMPLIED["added"]] * has_more, *super().parts_of(run))

        def reach(self, place, name):
            world, program = self.world, self.world.program
            run = name if place in ("top", "hook") else program.runs_around(name)[0]
            if place == "hook":
                self.note("ran", name, self.message_id, run=run)
            places = world.places.get(world.weather.versions[self.node.name], ())
            if place in places and program.node(run).kind != "task":
                self.note("met bug", name, place, run=run)
                raise NameError("a bad release")
            if place == "condition":
                self.meet_trouble(name)

        def meet_trouble(self, name):
            """Let an update or a condition fail after it has made its change."""
            self.world.tries[name] += 1
            deeds = TROUBLES[self.world.program.trouble_of(name)]
            if (deed := deeds[: self.world.tries[name]][-1]) != "acts":
                raise Rejected(name) if deed == "refuses" else OSError(name)

        def ledger(self, name):
            return self.node.entity(Ledger, self.world.program.runs_around(name)[0])

        async def add(self, name: str) -> int:
            self.note("ran", name, self.message_id)
            number = super().add(name)
            self.history.append(name)
            await self.ledger(name).post(Ledger.enter, name)
            self.meet_trouble(name)
            return number

        async def book(self, prefix, name):
            keyed = self.ledger(name).idempotent(self.message_id)
            await keyed.call(Ledger.enter, f"{prefix}try {name}")

    return Stormy


class Weather(cluster.World):
    """The hosts, the clients and the faults. The program decides when each fault begins."""

    def __init__(self, sim, stage):
        program, self.stage, self.target = stage.program, stage, None
        schedule = SimpleNamespace(
            **vars(program.storm),
            latency=program.latency,
            on_asyncio=program.loop == "asyncio",
            store_timeout=4.5,
        )
        super().__init__(sim, schedule, program.storm.spike)
        self.trials, self.calm_since = Trials(self), 0

    def options(self):
        """Each even release has one more step, and has turned the tasks into sagas."""
        drawn = self.stage.entities(is_converted=self.version % 2 == 0)
        return {"entities": [*drawn, Ledger, *self.trials.entities]}

    async def started(self, node):
        """A host needs no work of its own."""

    async def operate(self, node, caller, rng):
        """The program makes all requests."""

    def some_entity(self):
        return self.target

    def tell(self, text):
        super().tell(text)
        if not text.startswith(" "):  # a log line would hide a program's silence
            self.stage.note("told", value=text)

    async def play_faults(self):
        """The trials go on for as long as this takes."""
        await trio.sleep(TRIAL_SECONDS)
        self.is_over = True

    async def strike(self, name, cause):
        """Run a fault, unless one of its kind still lasts."""
        if name not in self.lasting:
            self.lasting.add(name)
            self.faults.append(Fault(name, self.sim.now))
            self.calm_since = float("inf")
            self.stage.note("fault", value=name)
            await cause()
            self.stage.note("mended")
            self.lasting.remove(name)
            if not self.lasting:
                self.calm_since = self.sim.now

    async def kill(self, host):
        if host in self.free:
            self.free.remove(host)
            await self.sim.crash(host, silent=self.rng.random() < 0.2)
            await self.last(f"{host} is dead", 0.01, 1)
            await self.start(host)

    async def freeze(self, host):
        """The others take over meanwhile."""
        if host in self.free:
            self.free.remove(host)
            self.sim.pause(host)
            await self.last(f"{host} is frozen", 20)
            self.sim.resume(host)
            self.free.append(host)

    async def fast_clock(self):
        """The store's clock is ahead for so long that the hosts believe it."""
        self.store.set_clock(self.store_ahead + 7200)
        await self.last("the clock of the store is two hours ahead", 50)
        self.store.set_clock(self.store_ahead)

    async def split(self):
        """A long partition, with a client on each side."""
        await self.divide([self.victim(), cluster.CLIENTS[1]], seconds=(30, 60))


class StormWorld(world.World):
    """One play of a program in a storm.

    Attributes:
        places: By the version of a bad release, where it raises.
        tries: By name, how often an update or a condition has made its change.
    """

    def __init__(self, sim, journal):
        super().__init__(sim, journal)
        self.weather, self.commits = Weather(sim, self), Commits(self)
        self.store, self.places, self.tries = self.weather.store, {}, Counter()
        self.silence = self.program.storm.settled + OVERTIME
        self._note_commit, set_clock = self.commits.note, self.store.set_clock

        def set_and_note(ahead):
            self.note("clock", value=ahead)
            set_clock(ahead)

        self.store.set_clock = set_and_note

    def class_of(self, node, **options):
        kind = kind_of(node.kind, queue=node.queue)
        is_converted = options.get("is_converted", False) and node.kind == "task"
        return storm_class(super().class_of(node, is_converted=is_converted), kind)

    def note(self, event, run="", *args, host="", **fields):
        writers = self.commits.writers[self.program.entity_of(run)] if run else ()
        if host in writers and host != writers[-1]:
            self.journal.stale.add(len(self.journal.entries))
        super().note(event, run, *args, host=host, **fields)

    async def run(self):
        weather, found = self.weather, SimpleNamespace(violations=[], counts=Counter())
        with weather.telling():
            async with weather.running():
                await trio.sleep(
                    1
                )  # an entity may move until the hosts know each other
                if weather.schedule.trials:
                    self._begin(weather.trials.play_faults)
                if weather.schedule.spike:
                    self._begin(self._overload)
                await self._play()
                if not self.journal.leftovers:
                    await self._read_books()
        weather.overload.add_to(weather.trials.add_to(found))
        self.journal.beside = [(v.promise, v.text) for v in found.violations]

    async def _read_books(self):
        client = self.weather.clients["c0"]
        for cls, key in self._addresses():
            read = client.entity(cls, key).read
            entries = await cluster.insist(read, cls.history, limit=1000)
            self.journal.logs.append([entry.value for entry in entries])
        for run in self.journal.runs():
            self.journal.books[run] = await self._call(Ledger, run, Ledger.lines)

    async def _overload(self):
        await self._is_posted.wait()
        self.note("fault", value="spike")
        await self.weather.overload.play()
        self.note("mended")

    def hosts(self):
        return [self.sim.nodes[host] for host in self.weather.free]

    def _callers(self):
        return self.weather.clients.values()

    def _note_facts(self, run, boxes):
        for box in boxes:
            self.note("put", run, box.replace("/", "."))

    async def _strike(self, fault, run, host):
        self.weather.target = self.program.entity_of(run)
        if fault.kind == "bad release":
            cause = partial(self._release, fault)
        elif fault.kind == "bad call":
            cause = partial(self._crash_handler, *self.address(run))
        elif fault.kind in ("kill", "freeze"):
            cause = partial(getattr(self.weather, fault.kind), host)
        else:
            cause = getattr(self.weather, fault.kind)
        await self.weather.strike(fault.kind, cause)

    async def _crash_handler(self, cls, key):
        with suppress(ClusterError):
            await self.weather.clients["c0"].entity(cls, key).call(cls.crash)

    async def _release(self, fault):
        """Deploy bugs, and roll them back once `tasks --failed` shows the runs that they stop."""
        weather = self.weather
        self.note("bug")
        self.places[version := weather.version + 1] = fault.places
        await weather.deploy()
        await trio.sleep(fault.seconds)
        listed = set()
        with trio.move_on_after(self.silence / 2):
            while self._stopped() - listed and weather.version == version:
                listed |= await self._listed()
                await trio.sleep(1)
        for run in sorted(self._stopped() - listed) * (weather.version == version):
            self.note("unlisted", run, run)
        await weather.deploy()

    def _stopped(self):
        """Return the runs that have neither stored a step nor ended since they met a bug."""
        events = "met bug", "stored", "hook", "removed"
        last = {e.run: e.event for e in self.journal.entries if e.event in events}
        return {run for run, event in last.items() if event == "met bug"}

    async def _listed(self):
        listed = set()
        for run in sorted(self._stopped()):
            kind, key = self.program.entity_of(run)
            which = queries.TaskFilter(kind, key, only_failed=True)
            for host in self.weather.free[:1]:
                read = self.sim.nodes[host].store.database().read_in_background
                with suppress(ClusterError), trio.move_on_after(5):
                    tasks = await read(
                        partial(listing.select, which, ("", "", 0), 100, str)
                    )
                    if any("NameError" in str(task["step"]) for task in tasks):
                        listed.add(run)
        return listed
