"""A pool, singletons and timers go through joins, restarts, kills and partitions.

    python -m tests.entities.dispatch.world 0 200

A member without these classes and a client call the pool, and set and cancel timers.
The hosts call the pool, too.
Nobody ever sends a singleton a message, except once on a channel at the end.
"""

from __future__ import annotations

import logging
import sys
from contextlib import suppress
from itertools import count

import trio

from clusterkit import create_client
from clusterkit.errors import ClusterError
from clusterkit.testing import simulate
from tests.durable.world import play_seeds
from tests.entities.dispatch.actors import (
    SINGLETONS,
    offer_class,
    singleton_class,
    worker_class,
)
from tests.entities.dispatch.judge import RECOVERY, Call, Fault, History, violations_of
from tests.entities.dispatch.schedule import draw
from tests.promises import OVERTIME

OFFERS = [f"offer{n}" for n in range(8)]
DELAYS = 0.01, 0.3, 1.0, 4.0, 12.0
PATIENCE = 30


class World:
    """Plays a schedule. Its methods below `Events` are the events that a schedule names."""

    def __init__(self, sim, schedule):
        self.sim, self.schedule, self.rng = sim, schedule, sim.generator("dispatch")
        clock, began = trio.lowlevel.current_clock(), trio.current_time()
        self.history = History(lambda: clock.current_time() - began)
        makers = worker_class, singleton_class, offer_class
        self.classes = [make(schedule, self.history) for make in makers]
        self.solver, _, self.offer = self.classes
        self.hosts, self.names, self.numbers = [], count(), count()
        self.is_over, self.story = False, []
        self.callers = {}  # by host, the cancel scope of its calls

    def tell(self, text):
        self.story.append(f"{self.history.now():7.2f} {text}")

    async def run(self):
        self.sim.network.everywhere(delay=self.schedule.delay)
        self.web = await self.sim.start("web")
        options = {"cookie": "simulated", "platform": self.sim.platform("client")}
        async with (
            create_client("client", nodes=[self.web.address], **options) as client,
            trio.open_nursery() as self.nursery,
        ):
            for _ in range(self.schedule.hosts):
                await self.join()
            await trio.sleep(2)
            for sender in self.web, client:
                self.nursery.start_soon(self.keep_calling, sender)
                self.nursery.start_soon(self.keep_offering, sender)
            for event in self.schedule.events:
                await self.play(event)
            await trio.sleep(1)
            self.is_over = True
        await self.check_at_rest()

    async def play(self, event):
        if len(self.hosts) < 2:  # or the states would have no host to move to
            await self.join()
        await trio.sleep(self.rng.choice([0.5, 1, 3]))
        if self.schedule.has_bugs:
            key, end = self.rng.choice(SINGLETONS), self.rng.choice(["crash", "exit"])
            self.history.next_tick[key] = end
            await trio.sleep(self.rng.uniform(0, 1))
        await getattr(self, event)()

    async def check_at_rest(self):
        await trio.sleep(RECOVERY + max(DELAYS) + OVERTIME / 20)
        self.history.at_rest = self.history.now()
        await self.web.channels.send("news", "hello")
        await self.occupy_all_workers()

    async def occupy_all_workers(self):
        """Give each worker a long call, from senders that know nothing of each other."""
        senders = [*self.sim.nodes.values()]
        workers = len(self.hosts) * self.schedule.per_host
        numbers = [next(self.numbers) for _ in range(workers)]
        async with trio.open_nursery() as nursery:
            for number in numbers:
                sender = self.rng.choice(senders)
                nursery.start_soon(self.request, sender, number, 5.0, False)
            await trio.sleep(2)
            self.history.idle_workers = sum(n not in self.history.runs for n in numbers)

    # Load.

    async def keep_calling(self, sender):
        """Call in bursts, at about half the capacity of one host."""
        rng, schedule = self.sim.generator(f"calls of {sender.name}"), self.schedule
        while not self.is_over:
            durations = rng.choices(
                [0, 0.01, schedule.seconds], k=rng.choice([1, 1, 6])
            )
            for seconds in durations:
                is_bad = schedule.has_bugs and rng.random() < 0.1
                number = next(self.numbers)
                self.nursery.start_soon(self.request, sender, number, seconds, is_bad)
            pause = 4 * sum(durations) / schedule.per_host
            await trio.sleep(pause + rng.uniform(0, 0.3))

    async def keep_calling_from(self, node, scope):
        """Make quick calls from a host, until it begins to end."""
        rng = self.sim.generator(f"calls of {node.name}")
        with scope:
            while not self.is_over:
                await self.request(node, next(self.numbers), 0.01, False)
                await trio.sleep(rng.uniform(0, 1))

    async def request(self, sender, number, seconds, is_bad):
        pool, began = sender.pool(self.solver).within(PATIENCE), self.history.now()
        try:
            answer = await pool.call(self.solver.solve, number, seconds, is_bad)
        except ClusterError as error:
            answer = error
        self.history.calls.append(
            Call(number, is_bad, began, self.history.now(), answer)
        )

    async def keep_offering(self, sender):
        rng = self.sim.generator(f"offers of {sender.name}")
        while not self.is_over:
            offer = sender.entity(self.offer, rng.choice(OFFERS)).within(PATIENCE)
            is_bad = self.schedule.has_bugs and rng.random() < 0.1
            accept_after = rng.choice([None, None, rng.choice(DELAYS)])
            arguments = offer, rng.choice(DELAYS), is_bad, accept_after
            self.nursery.start_soon(self.make_offer, *arguments)
            await trio.sleep(rng.uniform(0, 0.6))

    async def make_offer(self, offer, seconds, is_bad, accept_after):
        number = next(self.numbers)
        with suppress(ClusterError):  # the judge goes by what the handlers have noted
            await offer.call(self.offer.make, number, seconds, is_bad)
            if accept_after is not None:
                await trio.sleep(accept_after)
                await offer.call(self.offer.accept, number)

    # Hosts.

    def owner(self, key):
        return self.web.owner(key, kind="meter" if key in SINGLETONS else "offer").id

    def choose_host(self):
        """Return the owner of a singleton, so that one moves."""
        owner = self.owner(self.rng.choice(SINGLETONS))
        return owner if owner in self.hosts else self.rng.choice(self.hosts)

    async def until_hosting(self, host):
        """Wait until the running nodes give keys to a host, as a deploy waits for readiness."""

        def is_known(node):
            return any(node.owner(n, kind="offer").id == host for n in range(100))

        with trio.fail_after(60 + OVERTIME):
            while True:
                with suppress(ClusterError):  # a node knows no host yet
                    if all(map(is_known, self.sim.nodes.values())):
                        return
                await trio.sleep(0.1)

    async def enlist(self, host):
        await self.until_hosting(host)
        scope = self.callers[host] = trio.CancelScope()
        self.nursery.start_soon(self.keep_calling_from, self.sim.nodes[host], scope)

    def dismiss(self, host):
        if scope := self.callers.pop(host, None):
            scope.cancel()

    async def start_host(self, seeds, *, is_alone=False):
        self.hosts.append(host := f"h{next(self.names)}")
        self.tell(f"{host} starts with the seeds {seeds}")
        if is_alone:
            self.history.loners.add(host)
        await self.sim.start(
            host,
            entities=self.classes,
            store=self.schedule.store,
            seeds=seeds,
            disk=self.rng.random() < 0.6 or not seeds,  # or it would restart alone
        )
        return host

    async def end(self, host):
        self.tell(f"{host} stops")
        self.dismiss(host)
        await self.sim.stop(host)

    async def start_again(self, host):
        self.tell(f"{host} starts again")
        await self.sim.restart(host)
        await self.enlist(host)

    def begin_fault(self, kind, spared=()):
        self.history.faults.append(Fault(kind, self.history.now(), frozenset(spared)))

    async def end_fault(self):
        self.history.faults[-1].ended = self.history.now()
        await trio.sleep(self.rng.choice([2, RECOVERY]))

    # Events.

    async def join(self):
        await self.enlist(await self.start_host([self.web.address]))

    async def meet(self):
        """Start a host without seeds. Without a store it has singletons of its own at first."""
        if self.schedule.store:
            await self.enlist(await self.start_host([]))
            return
        host = await self.start_host([], is_alone=True)
        await trio.sleep(self.rng.choice([0.1, 2]))
        self.history.loners.remove(host)
        await self.sim.nodes[host].meet(self.web.address)
        await self.enlist(host)

    async def replace(self):
        """Let one host join while another one stops."""
        self.hosts.remove(host := self.choose_host())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.join)
            await trio.sleep(self.rng.choice([0, 0.02, 0.1]))
            await self.end(host)

    async def bounce(self):
        """Stop a host as soon as it has joined."""
        await self.start_host([self.web.address])
        await trio.sleep(self.rng.choice([0.03, 0.1, 0.3]))
        await self.end(self.hosts.pop())

    async def restart(self):
        await self.end(host := self.choose_host())
        await trio.sleep(self.rng.choice([0, 0.3, 2]))
        await self.start_again(host)

    async def roll(self):
        for host in self.hosts:
            await self.end(host)
            await self.start_again(host)

    async def stop(self):
        self.hosts.remove(host := self.choose_host())
        await self.end(host)

    async def leave(self):
        self.hosts.remove(host := self.choose_host())
        self.tell(f"{host} leaves")
        self.dismiss(host)
        await self.sim.nodes[host].gossip.leave()
        await self.end(host)

    async def offline(self):
        node = self.sim.nodes[host := self.choose_host()]
        self.tell(f"{host} goes offline")
        node.set_online(False)
        await trio.sleep(self.rng.choice([0.2, 2]))
        self.tell(f"{host} goes online")
        node.set_online(True)
        await self.until_hosting(host)

    async def kill(self, *, silent=False):
        await trio.sleep(3)  # so that each key runs on its owner
        host = self.choose_host()
        self.tell(f"{host} is killed, silent={silent}")
        self.begin_fault(
            "kill", [k for k in OFFERS + SINGLETONS if self.owner(k) != host]
        )
        self.dismiss(host)
        await self.sim.crash(host, silent=silent)
        await trio.sleep(self.rng.choice([0, 1, 12]))
        if self.rng.random() < 0.7:
            await self.start_again(host)
        else:
            self.hosts.remove(host)
        await self.end_fault()

    async def power_off(self):
        await self.kill(silent=True)

    async def kill_in_stop(self):
        """Kill a host while it hands its entities over."""
        host = self.choose_host()
        self.begin_fault("kill")
        self.dismiss(host)
        self.tell(f"{host} stops, and is killed meanwhile")
        with trio.move_on_after(self.rng.choice([0.005, 0.03, 0.1, 0.25])):
            await self.sim.stop(host)
        if host in self.sim.nodes:
            await self.sim.crash(host)
        await self.start_again(host)
        await self.end_fault()

    async def split_in_join(self):
        """Cut a new host off while entities move to it."""
        await self.join()
        await trio.sleep(self.rng.choice([0, 0.01, 0.05]))
        await self.partition(self.hosts[-1])

    async def partition(self, host=None):
        host = host or self.choose_host()
        self.tell(f"{host} is cut off")
        self.begin_fault("partition")
        self.sim.partition([host], ["client", *sorted({*self.sim.nodes} - {host})])
        await trio.sleep(self.rng.choice([1, 6, 15]))
        self.tell("the network heals")
        self.sim.heal()
        await self.until_hosting(host)
        await self.end_fault()


def play(seed):
    """Return the violations of a seed, its counts, and a text that explains them."""
    schedule, worlds = draw(seed), []

    async def main(sim):
        worlds.append(World(sim, schedule))
        await worlds[0].run()

    simulate(main, seed=seed)
    history = worlds[0].history
    violations = violations_of(history, SINGLETONS)
    broken = [f"  {kind}: {text}" for kind, text in violations[:6]]
    lines = [str(schedule), *worlds[0].story, *broken]
    return violations, history.counts(), "\n".join(lines)


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    sys.exit(play_seeds(play, *map(int, sys.argv[1:])))
