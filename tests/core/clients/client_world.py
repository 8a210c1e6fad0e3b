"""Hosts with a store that live through a random schedule, and two clients that use them.

One client calls all the time, the other only when the cluster has settled. Then both must
reach every host at the first try. In a rolling restart no call may fail at all.
"""

from __future__ import annotations

from collections import Counter
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from itertools import count
from random import Random

import trio

from clusterkit import GenServer, call, create_client
from clusterkit.errors import CallTimeout, ClusterError, NodeDown
from clusterkit.events import StateUpdated
from clusterkit.testing.sim import PORT
from tests.core.discovery.rejoin_schedule import Schedule, Step
from tests.core.discovery.rejoin_world import SETTLED, Directory, World
from tests.entities.carts import Cart, cart, key_at
from tests.promises import OVERTIME, Promise, Stricter
from tests.sim.promised import AT_MOST_ONCE, NOT_SENT, ONLY_A_PAUSE, SAVED
from tests.sim.rings import SOON, listening

KINDS = (
    "deploy", "deploy", "restart", "kill", "power", "move", "freeze", "cut_clients",
    "stop_all", "power_all", "crash", "visit", "visit", "check",
)  # fmt: skip

KEYS = [f"key{n}" for n in range(12)]

CATCH_UP = 10.0
"""Virtual seconds after which a client that makes no calls is up to date, too."""

PROMISES = {
    "deploy": [ONLY_A_PAUSE],
    "cart": [SAVED, AT_MOST_ONCE, NOT_SENT],
    "client": [Promise("client-reconnects")],
}
"""By the kind of a fault that the world finds."""


class Here(GenServer):
    @call
    async def where(self):
        return self.node.name


@dataclass(frozen=True)
class ClientSchedule(Schedule):
    """A schedule, and what the clients are told."""

    given: str = ""
    """The nodes that the clients know at their start."""
    by_name: bool = True
    """Whether they have host names, which follow a move, or the first addresses."""

    @classmethod
    def draw(cls, seed):
        rng = Random(f"{seed}/clients")
        names = "abcd"[: rng.randint(2, 4)]
        disks = rng.choice((names, names, "", names[1:]))
        given = rng.sample(names, rng.randint(1, len(names)))
        by_name = rng.random() < 0.5
        if not by_name and disks != names:  # else the clients might forget the last one
            given.append(names[-1])
        kinds = rng.sample((*KINDS, "move_all"), rng.randint(1, 5))
        steps = [
            Step(
                rng.choice((0.0, 0.3, 3.0)),
                rng.choice(kinds),
                *rng.sample(names, 2),
                rng.choice((0.0, 0.5, 5.0, 15.0)),
            )
            for _ in range(rng.randint(1, 5))
        ]
        given = "".join(sorted(set(given)))
        return cls(seed, "named", names, disks, tuple(steps), given, by_name)


@dataclass
class User:
    """A client, and what it has received."""

    client: object
    events: list
    news: list = field(default_factory=list)

    async def take(self, message):
        self.news.append(message.value)


@dataclass
class ClientWorld(World):
    """Plays a schedule while clients use the nodes."""

    users: dict[str, User] = field(default_factory=dict)
    found: list[tuple[str, str]] = field(default_factory=list)
    fates: dict[tuple[str, int], str] = field(default_factory=dict)
    failures: list[tuple[str, str]] = field(default_factory=list)
    numbers: count = field(default_factory=count)

    async def run(self):
        await self._form()
        async with AsyncExitStack() as stack:
            for name in ("busy", "idle"):
                self.users[name] = await self._connect(stack, name)
            await self._check()
            async with trio.open_nursery() as nursery:
                for _ in range(2):
                    nursery.start_soon(self._work, self.users["busy"].client)
                for step in self.schedule.steps:
                    await trio.sleep(step.pause)
                    self.tell(f"{step} for {step.lasts} s")
                    await getattr(self, f"_{step.kind}")(step)
                await self._check()
                nursery.cancel_scope.cancel()
            await self._check_carts()
        return self.found

    async def _start(self, name):
        await self.sim.start(
            name,
            actors={"here": Here},
            entities={"cart": Cart},
            store="app.db",
            discover=[Directory(self, named=True)],
            disk=name in self.schedule.disks,
        )

    async def _connect(self, stack, name):
        ending = ".lan" if self.schedule.by_name else ""
        nodes = [f"{node}@{node}{ending}:{PORT}" for node in self.schedule.given]
        options = {"cookie": "simulated", "platform": self.sim.platform(name)}
        enter = stack.enter_async_context
        client = await enter(create_client(name, nodes=nodes, **options))
        user = User(client, await enter(listening(client, StateUpdated)))
        client.channels.join("news", user.take)
        return user

    async def _work(self, client):
        rng = self.sim.generator(f"work/{next(self.numbers)}")
        while True:
            await trio.sleep(rng.uniform(0.0, 0.3))
            item = key, number = rng.choice(KEYS), next(self.numbers)
            self.fates[item] = "unknown"
            try:
                await cart(client, key).call(Cart.buy, number)
                self.fates[item] = "done"
                if len(self.schedule.given) > 1:
                    await client.call("here", "where")
            except ClusterError as error:
                # The promise is for entities, and does not say how long their pause is.
                is_allowed = self.fates[item] == "done" or isinstance(
                    error, CallTimeout
                )
                kind = Stricter("deploy") if is_allowed else "deploy"
                self.failures.append((kind, repr(error)))
                if isinstance(error, NodeDown) and self.fates[item] != "done":
                    self.fates[item] = error.outcome

    def _may_move(self, name):
        """Without host names the clients need one node that stays where it is."""
        return self.schedule.by_name or name != self.schedule.names[-1]

    # Steps.

    async def _deploy(self, step):
        await self._check()
        self.failures.clear()
        for name in self.schedule.names:
            await self._stop(name)
            await trio.sleep(step.lasts)
            moves = name == step.name and self._may_move(name)
            await self._again(name, self._new_address(name) if moves else None)
            await self._settle()
            await trio.sleep(step.pause)
        self.found += self.failures

    async def _power(self, step):
        await self._cut_power(step.name)
        await trio.sleep(step.lasts)
        await self._again(step.name)

    async def _cut_power(self, name):
        if self.node(name) is not None:
            await self.sim.crash(name, silent=True)

    async def _visit(self, step):
        """A further host comes and goes while one is away."""
        await self._stop(step.name)
        await trio.sleep(step.lasts)
        visitor = f"visitor{next(self.numbers)}"
        await self._start(visitor)
        await trio.sleep(SOON)
        await self.sim.stop(visitor)
        await self._again(step.name)

    async def _freeze(self, step):
        if self.node(step.name) is None:
            return
        self.sim.pause(step.name)
        await trio.sleep(step.lasts)
        self.sim.resume(step.name)

    async def _cut_clients(self, step):
        """The clients miss a restart."""
        self.sim.partition(set(self.users))
        await self._restart(step)
        self.sim.heal()

    async def _stop_all(self, step):
        async with trio.open_nursery() as nursery:
            for name in self.schedule.names:
                nursery.start_soon(self._stop, name)
        await self._all_again(step)

    async def _power_all(self, step):
        for name in self.schedule.names:
            await self._cut_power(name)
        await self._all_again(step)

    async def _all_again(self, step):
        await trio.sleep(step.lasts)
        for name in self.schedule.names:
            await self._again(name)

    # What must hold.

    async def _settle(self):
        def is_settled():
            states = {m.state for n in self.up() for m in self.node(n).members.all()}
            return states == {"alive"} and not self.faults()

        meets_again = Promise("nodes-agree")
        with meets_again, trio.fail_after(SETTLED + OVERTIME):
            while not is_settled():
                await trio.sleep(0.1)

    async def _check(self, _=None):
        for name in self.schedule.names:
            if self.node(name) is None:
                await self._again(name)
        await self._settle()
        await trio.sleep(CATCH_UP)
        self.tell("check")
        deadline = self.sim.now + OVERTIME
        for name, user in self.users.items():
            while (error := await self._error_of(user)) and self.sim.now < deadline:
                await trio.sleep(CATCH_UP)
            if error:
                self.found.append(("client", f"{name}: {error!r}"))
                self.tell(f"  {name}: {error!r} {user.client.kernel.links()}")

    async def _error_of(self, user):
        try:
            with trio.fail_after(SETTLED):
                await self._check_user(user)
        except (ClusterError, AssertionError, trio.TooSlowError) as error:
            return error
        return None

    async def _check_user(self, user):
        client, nodes = user.client, [*map(self.node, self.schedule.names)]
        for node in nodes:
            assert await client.call(f"here@{node.name}", "where") == node.name
            key = key_at(node, node.name)
            assert await cart(client, key).call(Cart.where) == node.name
            assert client.owner(key, kind="cart") == node.info
            assert client.owners(key) == node.owners(key)
        assert await client.call("here", "where") == client.connected_to
        sender = next(node for node in nodes if node.name != client.connected_to)
        number = next(self.numbers)
        sender.state.set("number", number)
        await sender.channels.send("news", number)
        await trio.sleep(1.0)
        assert number in user.news
        assert StateUpdated(sender.name, "number", number) in user.events

    async def _check_carts(self):
        node = self.node(self.schedule.names[0])
        held = Counter()
        for key in KEYS:
            held.update((key, n) for n in await cart(node, key).call(Cart.get))
        allowed = {"done": {1}, "not sent": {0}, "unknown": {0, 1}}
        for item, fate in self.fates.items():
            if held[item] not in allowed[fate]:
                self.found.append(("cart", f"{item}: {fate}, {held[item]} times"))
