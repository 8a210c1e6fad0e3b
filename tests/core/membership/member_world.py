"""Random schedules of faults and commands for the members of a ring.

Nodes crash, shut down, restart, are cut off in one or both directions, leave the ring,
are removed and return, lose their disks, move to other addresses, and have their clocks
set. All the while they write keys of `node.state`.
"""

from __future__ import annotations

import trio

from clusterkit.config import Config
from clusterkit.errors import ClusterError
from clusterkit.events import (
    EventsLost,
    MemberBack,
    MemberDown,
    MemberLeft,
    MemberSuspect,
    MemberUp,
    StateDeleted,
    StateUpdated,
)
from tests.promises import OVERTIME, STRICT, Promise
from tests.property.promise_judge import AGREEMENT
from tests.sim.partial_mesh import DOZEN, PARTIAL, PARTITIONS, DeathJudge, until_partial
from tests.sim.rings import PORT, at, form, form_at_once, until

KINDS = {
    MemberUp: ("alive", {None, "left"}),
    MemberBack: ("alive", {None, "suspect", "dead", "left"}),
    MemberSuspect: ("suspect", {None, "alive", "left"}),
    MemberDown: ("dead", {None, "alive", "suspect", "left"}),
    MemberLeft: ("left", {None, "alive", "suspect", "dead"}),
}
"""The state of a member after an event, and the states in which the event may come. A
member that was removed has left. It may be in any state when it is a member again."""

STEPS = 30

ALIVE = Promise("nodes-agree")


class Subscriber:
    """Tracks the members and keys that one process of a node reports by events."""

    def __init__(self, node):
        self.node = node
        self.members = {}
        self.values = {}

    async def read(self, *, task_status):
        kinds = (*KINDS, StateUpdated, StateDeleted, EventsLost)
        async with self.node.events(*kinds) as events:
            self.members, self.values = self.seen_members(), self.seen_values()
            task_status.started()
            async for event in events:
                self.apply(event)

    def apply(self, event):
        if type(event) is StateUpdated:
            key = event.peer, event.key
            assert self.values.get(key) != event.value, event
            self.values[key] = event.value
        elif type(event) is StateDeleted:
            del self.values[event.peer, event.key]
        else:
            after, before = KINDS[type(event)]
            assert self.members.get(event.peer) in before, (self.node.name, event)
            self.members[event.peer] = after

    def judge(self):
        """Check that the events add up to what the node shows."""
        assert self.values == self.seen_values()
        shown = {name: state for name, state in self.members.items() if state != "left"}
        assert shown == self.seen_members(), (self.node.name, shown)

    def seen_members(self):
        rows = self.node.members.all()
        known = {m.id: m.state for m in rows if m.incarnation or m.state != "alive"}
        return {n: s for n, s in known.items() if n != self.node.name and s != "left"}

    def seen_values(self):
        state = self.node.state
        keys = [(peer, key) for peer in state.peers() for key in state.keys(peer)]
        return {key: state.value(*key) for key in keys}


class MemberWorld:
    """A few nodes and the schedule of what happens to them."""

    def __init__(self, sim, names="abcdef"):
        self.sim = sim
        self.names = names
        self.rng = sim.generator("schedule")
        self.subscribers = {}
        self.count = self.wipes = 0

    async def run(self):
        async with trio.open_nursery() as self.nursery:
            await self._form()
            for name in self.names:
                await self._read(name)
            await self._play()
            self._remove_faults()
            with AGREEMENT, ALIVE:
                await until(self._settled, 60 + OVERTIME)
            await trio.sleep(0.001)  # until the subscribers have read the last events
            for name in self.sim.nodes if STRICT else ():
                self.subscribers[name].judge()
            self.nursery.cancel_scope.cancel()

    async def _form(self):
        small = self.rng.random() < 0.5
        config = Config(full_mesh=5, idle_close=3.0) if small else Config()
        await form(self.sim, self.names, config=config, disk=True)

    async def _play(self):
        for _ in range(STEPS):
            await self._step()
            await trio.sleep(self.rng.choice((0.05, 0.5, 4.0)))

    async def _step(self):
        name, other = self.rng.sample(self.names, 2)
        steps = ["write"] * 6 + ["crash", "stop", "restart", "restart", "partition"]
        steps += ["heal", "heal", "wall", "leave", "remove", "insert", "meet", "meet"]
        steps += ["cut", "loss", "wipe", "move"]
        step = getattr(self, f"_{self.rng.choice(steps)}")
        if name in self.sim.nodes or step in (self._restart, self._wipe, self._move):
            await step(name, other)

    async def _write(self, name, _):
        state, key = self.sim.nodes[name].state, f"k{self.rng.randrange(3)}"
        if self.rng.random() < 0.3:
            state.delete(key)
        else:
            self.count += 1
            state.set(key, self.count, ttl=self.rng.choice((None, None, 2.0)))

    async def _crash(self, name, _):
        await self.sim.crash(name, silent=self.rng.random() < 0.5)

    async def _stop(self, name, _):
        await self.sim.stop(name)

    async def _restart(self, name, _=None, *, port=None, hours=None):
        """Restart a node, perhaps with its clock set to another time."""
        clock = type(self.sim).wall
        hours = self.rng.choice((0, 0, -3, 3)) if hours is None else hours
        self.sim.wall = lambda: clock(self.sim) + 3600 * hours
        await self.sim.restart(name, port=port)
        await self._read(name)

    async def _wipe(self, name, _):
        """Restart a node with an empty disk, and with a later clock.

        With an earlier clock the members would take it for an old incarnation, and it
        would know no member to ask.
        """
        self.wipes += 1
        if name in self.sim.nodes:
            await self.sim.crash(name)
        self.sim.disk(name).files.clear()
        await self._restart(name, hours=3 + self.wipes)

    async def _move(self, *_):
        """Restart a node at another port; always the same node."""
        await self._restart(self.names[-1], port=PORT + self.rng.randrange(4))

    async def _partition(self, *_):
        cut = self.rng.randrange(1, len(self.names))
        order = self.rng.sample(self.names, len(self.names))
        self.sim.partition(set(order[:cut]), set(order[cut:]))

    async def _heal(self, *_):
        self.sim.heal()

    async def _wall(self, name, other):
        self.sim.network.wall(name, other, up=self.rng.random() < 0.5)

    async def _cut(self, name, other):
        self.sim.cut(name, other, half_open=self.rng.random() < 0.5)

    async def _loss(self, *_):
        loss = self.rng.choice((0.0, 0.1))
        self.sim.network.everywhere(delay=0.002, spread=0.01, loss=loss)

    async def _leave(self, name, _):
        await self._command(self.sim.nodes[name].gossip.leave())

    async def _remove(self, name, other):
        await self._command(self.sim.nodes[name].gossip.remove(other))

    async def _insert(self, name, other):
        await self._command(self.sim.nodes[name].gossip.insert(at(other)))

    async def _meet(self, name, other):
        await self._command(self.sim.nodes[name].meet(at(other), timeout=2.0))

    async def _command(self, command):
        with trio.move_on_after(3):
            try:
                await command
            except ClusterError:
                return  # it is not possible now, or takes effect later

    async def _read(self, name):
        if STRICT:  # the manual does not say which event may follow which
            subscriber = self.subscribers[name] = Subscriber(self.sim.nodes[name])
            await self.nursery.start(subscriber.read)

    def _remove_faults(self):
        self.sim.heal()
        self.sim.network.everywhere()
        for name in self.names:
            for other in self.names:
                if name != other:
                    self.sim.network.wall(name, other, up=False)

    def _settled(self):
        nodes = self.sim.nodes
        return all(self._sees(node, nodes) for node in nodes.values())

    def _sees(self, node, nodes):
        """Return whether a node has the right view of all members of its ring."""
        for member in node.members.all():
            peer = nodes.get(member.id)
            knows = peer is not None and node.name in peer.ring.weights()
            if peer is None or (peer.port != member.port and not knows):
                # A node that was inserted and has moved since cannot be found.
                if member.state not in ("dead", "left"):
                    return False
            elif (
                not knows
                or member.state != "alive"
                or self._keys(node, peer.name) != self._keys(peer, peer.name)
            ):
                return False
        return True

    def _keys(self, node, name):
        return {key: node.state.value(name, key) for key in node.state.keys(name)}


class PartialMemberWorld(MemberWorld):
    """A partial mesh in which faults hit a few members, and the others must stay alive."""

    def __init__(self, sim):
        super().__init__(sim, DOZEN)
        self.exposed = self.rng.sample(self.names, 4)
        self.spared = [name for name in self.names if name not in self.exposed]
        self.deaths = DeathJudge(sim, self.names)

    async def run(self):
        await super().run()
        self.deaths.judge()

    async def _form(self):
        self.sim.network.everywhere(delay=self.rng.choice((0.001, 0.02)), spread=0.002)
        await form_at_once(self.sim, self.names, config=PARTIAL, disk=True, rfactor=8)
        await self.deaths.watch(self.nursery)
        await until_partial(self.sim)

    async def _play(self):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(super()._play)
            for _ in range(2):
                await trio.sleep(self.rng.uniform(0, 12))
                side = self.rng.sample(self.exposed, self.rng.choice((1, 1, 2, 4)))
                self.deaths.healthy -= set(side)
                self.sim.partition(side)
                await trio.sleep(self.rng.choice(PARTITIONS))
                self.sim.heal()

    async def _step(self):
        name, other = self.rng.choice(self.exposed), self.rng.choice(self.spared)
        kind = self.rng.choices(("write", "remove", "fault"), (6, 1, 1))[0]
        if name not in self.sim.nodes:
            await self._restart(name)
        elif name not in self.sim.nodes[other].ring:
            await self._return(name, other)
        elif kind == "write":
            await self._write(self.rng.choice((name, other)), None)
        elif kind == "remove":
            force = self.rng.random() < 0.5
            await self._command(self.sim.nodes[other].gossip.remove(name, force=force))
        else:
            self.deaths.healthy.discard(name)
            await self.rng.choice((self._crash, self._stop, self._cut))(name, other)

    async def _return(self, name, other):
        """Let a removed node meet the ring again, perhaps after a restart."""
        if self.rng.random() < 0.5:
            self.deaths.healthy.discard(name)
            await self._restart(name)
        await self._meet(name, other)
