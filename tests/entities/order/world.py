"""One sender's casts and calls to one entity run in the order of sending, through moves.

    python -m tests.entities.order.world 0 200

The senders are a member without these entities, a client, short-lived clients, and every
host, also while it shuts down.
"""

from __future__ import annotations

import logging
import sys
from contextlib import suppress
from functools import partial
from itertools import count
from math import inf

import trio

from clusterkit import Config, create_client
from clusterkit.errors import ClusterError, MailboxFull, NodeDown, StoreDown
from clusterkit.runtime.faults import cause_type
from clusterkit.testing import simulate
from tests.durable.world import play_seeds
from tests.entities.order.actors import (
    TICK,
    AsyncioRelay,
    DurableRelay,
    Idle,
    door_class,
)
from tests.entities.order.judge import History, violations_of
from tests.entities.order.schedule import draw
from tests.promises import STRICT

KEYS = [f"k{n}" for n in range(5)]
QUIET_KEYS = [f"quiet{n}" for n in range(4)]
"""Only their timers start these entities after a move."""
STORE = "db"


class World:
    """Plays a schedule. Its methods below `Moves` are the moves that a schedule names."""

    def __init__(self, sim, schedule):
        self.sim, self.schedule, self.rng = sim, schedule, sim.generator("order")
        self.history, self.stalls = History(), {}
        self.door = door_class(schedule, self.history, self.stalls)
        self.options = {"middleware": [Idle()] if schedule.has_middleware else []}
        self.hosts, self.machines = [], ["web", "client", "script"]
        self.names, self.lives = (f"h{n}" for n in count()), count()
        self.senders = {}  # by host
        self.stopping, self.ended = set(), set()  # senders
        self.busy, self.is_over = trio.Event(), False  # senders rest between two moves
        self.store_is_back_at = -inf

    async def run(self):
        await self.start_cluster()
        async with trio.open_nursery() as self.nursery:
            for name in self.hosts:
                self.enlist(name)
            self.nursery.start_soon(self.send, self.web, "web")
            self.nursery.start_soon(self.as_client)
            self.nursery.start_soon(self.as_scripts)
            if self.schedule.entities == "concurrent":
                self.nursery.start_soon(self.keep_exporting)
            for move in self.schedule.moves:
                if len(self.hosts) < 2:  # or the entities would have no host to move to
                    await self.join()
                    await trio.sleep(1)
                await self.begin_load()
                await getattr(self, move)()
                if self.schedule.family != "overlap":
                    await self.let_move_end()
            if self.schedule.family == "overlap":
                await self.let_move_end()
            self.is_over = True
            self.busy.set()
        await self.until_handled()
        if self.schedule.has_timers:
            await self.note_silent_keys()
        if STRICT:
            self.note_leaks()

    async def start_cluster(self):
        config = Config(window_records=self.schedule.window)
        options = {"actors": {"relay": AsyncioRelay}, "config": config, **self.options}
        if self.schedule.way == "durable_entity":
            options |= {"entities": [DurableRelay], "store": STORE}
        self.web = await self.sim.start("web", **options)
        self.slow_down("web", ["client", "script"])
        for _ in range(self.schedule.hosts):
            await self.start_host()
        await trio.sleep(2)
        if self.schedule.has_timers:
            for key in QUIET_KEYS:
                await self.deliver(self.web, "call", key, "web", 0)

    async def begin_load(self):
        self.busy.set()
        await trio.sleep(self.rng.choice([0.01, 0.1, 0.3]))
        if self.schedule.backlog:
            self.stalls.update(dict.fromkeys(KEYS[:2], self.schedule.stall))
            for key in KEYS[:2]:
                self.nursery.start_soon(self.pile_up, key)
            await trio.sleep(0.1)
        if self.schedule.outage:
            await self.until_store_is_back()
            self.store_is_back_at = trio.current_time() + self.schedule.outage
            self.sim.store(STORE).down()
            self.nursery.start_soon(self.end_outage)

    async def end_outage(self):
        await trio.sleep_until(self.store_is_back_at)
        self.sim.store(STORE).up()

    async def until_store_is_back(self):
        """Wait for the end of an outage, since no host can start during one."""
        if trio.current_time() <= self.store_is_back_at:
            await trio.sleep_until(self.store_is_back_at + 0.01)

    async def let_move_end(self):
        await trio.sleep(0.7 + self.schedule.stall)
        self.busy = trio.Event()
        await self.until_handled()

    async def until_handled(self):
        for _ in range(40):
            await trio.sleep(1)
            if not self.history.missing():
                return

    async def note_silent_keys(self):
        self.history.ticked_at.clear()
        with trio.move_on_after(20):
            while not {*QUIET_KEYS} <= {*self.history.ticked_at}:
                await trio.sleep(TICK)
        self.history.silent = sorted({*QUIET_KEYS} - {*self.history.ticked_at})

    def note_leaks(self):
        for node in self.sim.nodes.values():
            order = node._runtime.router.order
            kept = [order.blocks, order._free, order._asks, order._count, order._bytes]
            if forwarded := getattr(node._runtime.entities, "forwarded", None):
                kept += forwarded.under_way, forwarded._due_by, forwarded._awaited_since
            if any(kept) or not order.is_calm:
                self.history.leaks.append(f"{node.name} keeps {kept}")

    # Senders.

    async def send(self, node, name, rounds=None):
        rng, numbers, schedule = self.sim.generator(name), count(), self.schedule
        way = schedule.way if name == "web" else "cast"
        for _ in count() if rounds is None else range(rounds):
            await self.busy.wait()
            if self.is_over or name in self.ended:
                return
            key, lot = rng.choice(KEYS), rng.random()
            try:
                for _ in range(schedule.burst if lot < 0.04 else 1):
                    await self.deliver(node, way, key, name, next(numbers))
                if lot > 0.9:
                    await self.deliver(node, "call", key, name, next(numbers))
            except ClusterError as error:
                if not self.has_cause(name, error):
                    self.history.errors.append(f"{name} to {key}: {error!r}")
            await trio.sleep(rng.uniform(0, 0.05))

    async def deliver(self, node, way, key, name, number):
        """Send a message, and note it unless it is refused."""
        target, put = f"door/{key}", (name, number)
        try:
            if way == "call":
                await node.call(target, "ask", *put, timeout=30)
            elif way == "cast_nowait":
                node.cast_nowait(target, "put", *put)
            elif way == "cast":
                await node.cast(target, "put", *put)
            else:
                relay = "relay" if way == "asyncio_actor" else "relay/r"
                await node.call(relay, "relay", target, *put, timeout=30)
        except MailboxFull:
            if way not in ("call", "cast_nowait") or not self.may_be_full():
                raise
        else:
            self.history.accepted[name, key].append(number)

    def may_be_full(self):
        return self.schedule.mailbox < max(1000, 2 * self.schedule.backlog)

    def has_cause(self, name, error):
        if self.schedule.outage and cause_type(error) == StoreDown.__name__:
            return True
        is_away = name in self.stopping or self.schedule.family == "overlap"
        return is_away and isinstance(error, NodeDown)

    async def pile_up(self, key):
        """Send the backlog of a key, and go on through the move."""
        backlog, send = self.schedule.backlog, partial(self.deliver, self.web, "cast")
        for number in range(backlog + 60):
            await send(key, "pile", number)
            if number >= backlog:
                await trio.sleep(0.03)

    def client(self, name, machine):
        options = {"cookie": "simulated", "platform": self.sim.platform(machine)}
        return create_client(name, nodes=[self.web.address], **options, **self.options)

    async def as_client(self):
        async with self.client("client", "client") as client:
            await self.send(client, "client")

    async def as_scripts(self):
        while not self.is_over:
            name = f"script{next(self.lives)}"
            async with self.client(name, "script") as client:
                await self.send(client, name, rounds=15)

    async def keep_exporting(self):
        while not self.is_over:
            self.nursery.start_soon(self.export, self.rng.choice(KEYS))
            await trio.sleep(0.2)
            await self.busy.wait()

    async def export(self, key):
        with suppress(ClusterError):  # other worlds judge these calls
            await self.web.call(f"door/{key}", "export")

    def enlist(self, host):
        self.senders[host] = name = f"{host}.{next(self.lives)}"
        self.nursery.start_soon(self.send, self.sim.nodes[host], name)

    # Hosts.

    def slow_down(self, name, others):
        for other in others:
            if seconds := self.rng.choice(self.schedule.delays):
                self.sim.delay(name, other, seconds)

    async def start_host(self):
        await self.until_store_is_back()
        self.slow_down(name := next(self.names), self.machines)
        self.machines.append(name)
        await self.sim.start(
            name,
            entities=[self.door],
            store=None if self.schedule.entities == "plain" else STORE,
            seeds=[self.web.address],
            disk=self.rng.random() < 0.6,
            **self.options,
        )
        self.hosts.append(name)
        return name

    async def end(self, host):
        """Stop a host, whose own sender goes on for a moment."""

        async def end_sender(sender):
            await trio.sleep(self.rng.choice([0, 0.05, 0.15]))
            self.ended.add(sender)

        self.stopping.add(self.senders[host])
        self.nursery.start_soon(end_sender, self.senders[host])
        await self.sim.stop(host)

    async def start_again(self, host):
        await self.until_store_is_back()
        await self.sim.restart(host)
        self.enlist(host)

    def choose_host(self):
        """Return the owner of a key with a backlog, so that it moves."""
        owner = self.web.owner(KEYS[0], kind="door").id
        return owner if owner in self.hosts else self.rng.choice(self.hosts)

    # Moves.

    async def join(self):
        self.enlist(await self.start_host())

    async def restart(self):
        await self.end(host := self.choose_host())
        await trio.sleep(self.rng.choice([0, 0.3]))
        await self.start_again(host)
        await trio.sleep(0.3)  # until it is ready

    async def stop(self, *, leaves=False):
        self.hosts.remove(host := self.choose_host())
        if leaves:
            self.ended.add(self.senders[host])  # alone, the host would own every key
            self.stopping.add(self.senders[host])
            await self.sim.nodes[host].gossip.leave()
        await self.end(host)

    async def leave(self):
        await self.stop(leaves=True)

    async def offline(self, seconds=None):
        node = self.sim.nodes[self.choose_host()]
        node.set_online(False)
        await trio.sleep(seconds or 1.5 + 2 * self.schedule.stall)
        node.set_online(True)

    async def weight(self):
        info = self.sim.nodes[self.choose_host()].info
        if self.web.gossip.is_member(info.id):
            await self.web.gossip.update(info, self.rng.choice([1, 16, 300]))

    async def flap(self):
        await self.offline(self.rng.choice([0.02, 0.2]))

    async def restart_all(self):
        async with trio.open_nursery() as nursery:
            for host in self.hosts:
                nursery.start_soon(self.end, host)
                await trio.sleep(self.rng.choice([0, 0.05]))
        for host in self.hosts:
            await self.start_again(host)
        await trio.sleep(0.3)

    async def replace(self):
        """Let one host join while another one stops."""
        self.hosts.remove(host := self.choose_host())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.join)
            await trio.sleep(self.rng.choice([0, 0.02, 0.1]))
            await self.end(host)
        await trio.sleep(0.3)

    async def bounce(self):
        """Stop a host as soon as it has joined."""
        await self.start_host()
        await trio.sleep(self.rng.choice([0.03, 0.1, 0.2]))
        await self.sim.stop(self.hosts.pop())


def play(seed, *, only_moves=False):
    """Return the violations of a seed, its counts, and a text that explains them."""
    schedule, worlds = draw(seed, only_moves=only_moves), []

    async def main(sim):
        worlds.append(World(sim, schedule))
        await worlds[0].run()

    simulate(main, seed=seed)
    violations = violations_of(worlds[0].history, schedule)
    lines = [str(schedule), *(f"  {kind}: {text}" for kind, text in violations[:8])]
    return violations, worlds[0].history.counts(), "\n".join(lines)


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    sys.exit(play_seeds(play, *map(int, sys.argv[1:])))
