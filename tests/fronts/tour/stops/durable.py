"""Durable entities: turns, keys, posts, logs and searches."""

from dataclasses import dataclass
from functools import partial

import pytest

from clusterkit import Config, DurableEntity, Log, Rejected, call
from clusterkit.errors import ConfigError, KeyReused
from tests.fronts.tour.fronts import until
from tests.fronts.tour.recorder import hook
from tests.fronts.tour.visit import Needs


@dataclass
class Wallet:
    owner: str
    cents: int = 0


class Account(DurableEntity[Wallet], kind="account", index=["cents"]):
    history = Log(int)

    @hook
    def initial(self):
        return Wallet(self.key)

    @call
    async def deposit(self, cents: int) -> int:
        self.state.cents += cents
        self.history.append(cents)
        if self.state.cents < 0:
            raise Rejected("overdrawn")
        return self.state.cents

    @call(read_only=True)
    def balance(self) -> int:
        return self.state.cents

    @call
    async def transfer(self, to: str, cents: int) -> None:
        await self.node.entity(Account, to).post(Account.deposit, cents)
        await self.deposit(-cents)

    @call
    async def forget(self) -> list[int]:
        self.history.trim(before=self.history.last_number)
        return [entry.value for entry in await self.history.read()]

    @call
    async def receipt(self) -> str:
        await self.committed()
        with pytest.raises(ConfigError):
            await self.save()
        return self.message_id

    @call
    async def close(self) -> None:
        self.delete()


with_accounts = partial(Needs, entities=[Account], store=True)


@with_accounts()
async def turns_and_logs(senders):
    for sender in senders:
        ann = sender.entity(Account, "ann")
        assert await ann.call(Account.deposit, 30) == 30
        with pytest.raises(Rejected, match="overdrawn"):
            await ann.call(Account.deposit, -31)
        assert await ann.call(Account.deposit, 5) == 35
        entries = await ann.read(Account.history)
        assert [(entry.number, entry.value) for entry in entries] == [(1, 30), (2, 5)]
        assert await ann.call(Account.forget) == [5]
        assert await ann.read(Account.history) == entries[1:]
        assert await ann.call(Account.receipt) != await ann.call(Account.receipt)

        await ann.call(Account.close)
        assert await ann.call(Account.balance) == 0
        assert await ann.read(Account.history) == []


@with_accounts()
async def idempotency_keys_and_posts(senders):
    for sender in senders:
        ann = sender.entity(Account, "ann")
        assert await ann.idempotent("gift").within(20).call(Account.deposit, 100) == 100
        with pytest.raises(KeyReused):
            await ann.idempotent("gift").call(Account.deposit, 200)
        await ann.idempotent("bonus").post(Account.deposit, 10)
        await ann.post(Account.deposit, 1)
    await until(lambda: ann.call(Account.balance), 112)

    with pytest.raises(Rejected):
        await ann.call(Account.transfer, "bob", 500)
    await ann.call(Account.transfer, "bob", 12)
    await until(lambda: sender.call("account/bob", "balance"), 12)


@with_accounts()
async def find_and_erase(senders):
    for sender in senders:
        await sender.call("account/ann", "deposit", 2)
        await sender.call("account/bob", "deposit", 1)
        page = await sender.find(Account, order="cents", limit=1)
        assert [found.state for found in page.items] == [Wallet("bob", 1)]
        page = await sender.find(Account, order="cents", after=page.next)
        assert ([found.key for found in page.items], page.next) == (["ann"], None)
        assert [f.key async for f in sender.find_all(Account, {"cents": 2})] == ["ann"]
        assert (await sender.keys(Account)).items == ["ann", "bob"]

        assert await sender.erase(Account, "ann")
        assert await sender.erase("account", "bob")
        assert not await sender.erase(Account, "ann")
        assert (await sender.keys("account")).items == []


class OldPrice(DurableEntity[dict[str, int]], kind="price"):
    @call
    def put(self, euros: int) -> None:
        self.state = {"euros": euros}


class Price(DurableEntity[dict[str, int]], kind="price", version=2):
    @hook
    @staticmethod
    def migrate(old, version):
        return {"cents": old["euros"] * 100}

    @call
    def get(self) -> dict[str, int]:
        return self.state


def _new_and_apart(_):
    return {"entities": [Price], "config": Config(roster=False)}


@Needs(entities=[OldPrice], store=True, options=_new_and_apart)
async def migration(node, stranger):
    await stranger.call("price/tea", "put", 3)
    await stranger.shutdown()
    assert await node.call("price/tea", "get") == {"cents": 300}
