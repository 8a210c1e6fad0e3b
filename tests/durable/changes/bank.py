"""Three releases of a service, with a kind for each row of the table in stored-data.md.

`RELEASE` in the environment chooses one. As a program it is a host or a web process. Each
kind keeps a number of euros, which a web process reads with `get` and sets with `put`.
"""

# ruff: noqa: T201 - the test reads its output
import json
import os
import sys
from dataclasses import dataclass

import trio

from clusterkit import (
    DurableEntity,
    Entity,
    Log,
    call,
    create_client,
    create_cluster,
    feed,
    saga,
)
from clusterkit.errors import ClusterError

RELEASE = int(os.environ["RELEASE"])
IS_NEW = RELEASE > 1
VERSION = 1 + IS_NEW


@dataclass
class Money:
    euros: int = 0
    if IS_NEW:
        note: str = ""


@dataclass
class Wallet:
    if IS_NEW:
        cents: int = 0
    else:
        euros: int = 0


@dataclass
class Movement(Wallet):
    pass


@dataclass
class Amount:
    if RELEASE < 3:
        euros: int = 0
    if IS_NEW:
        cents: int | None = None

    @classmethod
    def of(cls, euros):
        fields = {"euros": euros, "cents": 100 * euros}
        return cls(**{name: fields[name] for name in cls.__annotations__})

    def in_euros(self):
        return self.euros if getattr(self, "cents", None) is None else self.cents // 100


def to_cents(old, _):
    return {"cents": 100 * old["euros"]}


def scaled(euros):
    return 100 * euros if IS_NEW else euros


def in_euros(wallet):
    return wallet.cents // 100 if IS_NEW else wallet.euros


class Number(DurableEntity[int]):
    @call
    def store(self, euros: int) -> None:
        self.state = euros

    @call
    def euros(self) -> int:
        return self.state

    @classmethod
    async def put(cls, ref, euros):
        await ref.call(cls.store, euros)

    @classmethod
    async def get(cls, ref):
        return await ref.call(cls.euros)


async def quote(money: Money) -> Money:
    return money


class Waiting(Number):
    """Its sagas store a step, and use its result when `get` asks: perhaps after a deploy."""

    WAITING, ASKED = -1, -2

    async def finish(self, run, euros):
        await run.update("wait", self.note, self.WAITING)
        await run.until("asked", lambda: self.state == self.ASKED)
        await run.update("answer", self.note, euros)

    def note(self, state: int) -> None:
        self.state = state

    @classmethod
    async def start(cls, ref, task, argument):
        await ref.post(task, argument)
        while await ref.call(cls.euros) != cls.WAITING:
            await trio.sleep(0.01)

    @classmethod
    async def get(cls, ref):
        while (state := await ref.call(cls.euros)) < 0:
            if state == cls.WAITING:
                await ref.call(cls.store, cls.ASKED)
        return state


class AddedField(Waiting, kind="field"):
    @saga(public=True, queue=True)
    async def pay(self, run, money: Money) -> None:
        await self.finish(run, (await run.step("quote", quote, money)).euros)

    @classmethod
    async def put(cls, ref, euros):
        await cls.start(ref, cls.pay, Money(euros))


class AddedSaga(Waiting, kind="saga"):
    @saga(public=True, queue=True)
    async def pay(self, run, euros: int) -> None:
        await self.finish(run, (await run.step("quote", quote, Money(euros))).euros)

    if IS_NEW:

        @saga(public=True, queue=True)
        async def pay_at_once(self, run, euros: int) -> None:
            await self.finish(run, euros)

    @classmethod
    async def put(cls, ref, euros):
        await cls.start(ref, cls.pay_at_once if IS_NEW else cls.pay, euros)


Renamed = type("Purse" if IS_NEW else "Pocket", (Number,), {}, kind="class")


class AddedHandler(Number, kind="added"):
    if IS_NEW:

        @call
        def store(self, euros: int, cents: int = 0) -> None:
            self.state = euros + cents // 100

        @call
        def cents(self) -> int:
            return 100 * self.state

        @classmethod
        async def put(cls, ref, euros):
            await ref.call(cls.store, 0, cents=100 * euros)

        @classmethod
        async def get(cls, ref):
            return await ref.call(cls.cents) // 100


class RemovedHandler(Number, kind="removed"):
    if not IS_NEW:

        @call
        def cents(self) -> int:
            return 100 * self.state

        @classmethod
        async def get(cls, ref):
            return await ref.call(cls.cents) // 100


class RaisedVersion(DurableEntity[Wallet], kind="version", version=VERSION):
    migrate = staticmethod(to_cents)
    put = vars(Number)["put"]

    @call
    def store(self, euros: int) -> None:
        self.state = Wallet(scaled(euros))

    @call
    def wallet(self) -> Wallet:
        return self.state

    @feed
    def changes(self) -> Wallet:
        return self.state

    @classmethod
    async def get(cls, ref):
        wallet = await ref.call(cls.wallet)
        async with ref.subscribe(cls.changes) as changes:
            assert (await anext(changes)).value == wallet
        return in_euros(wallet)


class ChangedLog(Number, kind="log", version=VERSION):
    movements = Log(Movement, version=VERSION, migrate=to_cents)

    @call
    def store(self, euros: int) -> None:
        self.movements.append(Movement(scaled(euros)))

    @classmethod
    async def get(cls, ref):
        return in_euros((await ref.read(cls.movements))[-1].value)


class RenamedField(Number, kind="twice"):
    @call
    def store(self, amount: Amount) -> None:
        self.state = amount.in_euros()

    @call
    def amount(self) -> Amount:
        return Amount.of(self.state)

    @classmethod
    async def put(cls, ref, euros):
        await ref.call(cls.store, Amount.of(euros))

    @classmethod
    async def get(cls, ref):
        return (await ref.call(cls.amount)).in_euros()


class Plain(Entity, kind="durable"):
    put, get, value = vars(Number)["put"], vars(Number)["get"], 0

    @call
    async def store(self, euros: int) -> None:
        self.value = euros
        await self.save()

    @call
    def euros(self) -> int:
        return self.value

    def dump(self):
        return self.value

    def load(self, value):
        self.value = value


MadeDurable = type("Durable", (Number,), {}, kind="durable") if IS_NEW else Plain

KINDS = {
    "field": AddedField,
    "class": Renamed,
    "added": AddedHandler,
    "removed": RemovedHandler,
    "version": RaisedVersion,
    "log": ChangedLog,
    "twice": RenamedField,
    "saga": AddedSaga,
    "durable": MadeDurable,
}
globals().update({f"of_{kind}": cls for kind, cls in KINDS.items()})


async def host(name, store, state, *seeds):
    options = {"store": store, "state": state, "entities": [*KINDS.values()]}
    async with create_cluster(name, port=0, cookie="c", seeds=seeds, **options) as node:
        while len(node.members.alive()) <= len(seeds):
            await trio.sleep(0.01)
        print(node.address, flush=True)
        await trio.to_thread.run_sync(sys.stdin.readline)


async def web(name, *nodes):
    async with create_client(name, nodes=nodes, cookie="c") as client:
        print(nodes[0], flush=True)
        while line := await trio.to_thread.run_sync(sys.stdin.readline):
            verb, kind, key, *euros = json.loads(line)
            try:
                ref = client.entity(KINDS[kind], key)
                answer = await getattr(KINDS[kind], verb)(ref, *euros)
            except ClusterError as error:
                answer = repr(error)
            print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    trio.run(web if sys.argv[1].startswith("web") else host, *sys.argv[1:])
