"""Messages within one node on asyncio, compared with async-pykka.

    on_asyncio.py clusterkit|async-pykka    prints the µs of CPU for one message of each case

The handlers are `async def`, and the node runs in the program's loop. An actor sends the calls
and casts, which carry a tiny dict. The program itself calls the entities, which add a number to
their state.

async-pykka copies no message, and its calls have no timeout. It has no entities, so a dict
of actors stands in for them. A figure is the least of a few rounds.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - this measures it
import gc
import sys
from dataclasses import dataclass, field
from functools import partial
from importlib.metadata import version
from itertools import cycle, islice
from time import process_time

import measure
from measure import PAYLOAD

ROUNDS, MESSAGES = 5, measure.scaled(5_000)
KEYS = [f"user:{number}" for number in range(512)]
BURST = 256
"""Casts after which async-pykka's sender yields, since its mailboxes have no limit."""


@dataclass
class Account:
    total: int = 0
    owner: str = "ann"
    tags: list[str] = field(default_factory=lambda: ["new", "sale"])


async def times_of(send, add):
    """Time each case.

    Args:
        send: Takes a case's name and a count. It lets an actor send that many messages, and
            returns how many have arrived.
        add: Takes a key, and calls its entity.
    """

    async def to_entities(count):
        totals = [await add(key) for key in islice(cycle(KEYS), count)]
        return sum(total > 0 for total in totals)

    cases = {name: partial(send, name) for name in ("call", "relay", "cast")}
    cases["entity"] = to_entities
    await to_entities(len(KEYS))  # starts them
    gc.freeze()
    seconds = {name: [] for name in cases}
    for _ in range(ROUNDS):
        for name, case in cases.items():
            began = process_time()
            if await case(MESSAGES) != MESSAGES:
                raise AssertionError(f"the case {name} has lost messages")
            seconds[name].append(process_time() - began)
    return {f"aio_{name}": min(each) / MESSAGES * 1e6 for name, each in seconds.items()}


async def on_clusterkit():
    from clusterkit import aio, call, cast

    class Worker(aio.GenServer):
        count = 0

        def __init__(self, following):
            self.following = following

        @call
        async def echo(self, value):
            self.count += 1
            return value

        @call
        async def relay(self, value):
            self.count += 1
            return await self.following.call(Worker.echo, value)

        @cast
        async def note(self, value):
            self.count += 1

        @call
        async def take_count(self):
            count, self.count = self.count, 0
            return count

        @call
        async def send(self, case, count):
            to = self.following
            send = to.cast if case == "cast" else to.call
            handlers = {"call": Worker.echo, "relay": Worker.relay, "cast": Worker.note}
            for _ in range(count):
                await send(handlers[case], PAYLOAD)
            return await to.call(Worker.take_count)

    class Wallet(aio.StatefulEntity[Account], kind="wallet"):
        @call
        async def add(self, amount: int) -> int:
            self.state.total += amount
            return self.state.total

    options = {"port": 0, "cookie": measure.COOKIE, "run_in": "loop"}
    async with aio.create_cluster("a", entities=[Wallet], **options) as node:
        first = None
        for _ in range(3):
            first = (await node.start(None, Worker, first)).within(600)
        return await times_of(
            partial(first.call, Worker.send),
            lambda key: node.entity(Wallet, key).call(Wallet.add, 1),
        )


async def on_async_pykka():
    from async_pykka import ActorRegistry, AsyncioActor

    class Worker(AsyncioActor):
        count = 0

        def __init__(self, following):
            super().__init__()
            self.following = following

        async def on_receive(self, message):
            kind, value = message
            if kind == "take_count":
                count, self.count = self.count, 0
                return count
            if kind == "send":
                return await self.send(*value)
            self.count += 1
            if kind == "relay":
                return await self.following.ask(("call", value))
            return value

        async def send(self, case, count):
            to, message = self.following, (case, PAYLOAD)
            for number in range(count):
                if case != "cast":
                    await to.ask(message)
                    continue
                to.tell(message)
                if not number % BURST:
                    await asyncio.sleep(0)
            return await to.ask(("take_count", None))

    class Wallet(AsyncioActor):
        def __init__(self):
            super().__init__()
            self.state = Account()

        async def on_receive(self, message):
            self.state.total += message
            return self.state.total

    first = Worker.start(Worker.start(Worker.start(None)))
    wallets = {key: Wallet.start() for key in KEYS}
    times = await times_of(
        lambda *job: first.ask(("send", job)), lambda key: wallets[key].ask(1)
    )
    await ActorRegistry.stop_all()
    return times | {"version": version("async-pykka")}


if __name__ == "__main__":
    program = {"clusterkit": on_clusterkit, "async-pykka": on_async_pykka}[sys.argv[1]]
    measure.emit(asyncio.run(program()))
