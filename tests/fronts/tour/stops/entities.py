"""Plain entities, and their reminders."""

from clusterkit import Entity, StatefulEntity, Worker, call
from tests.fronts.tour.fronts import until
from tests.fronts.tour.recorder import hook
from tests.fronts.tour.visit import Needs


class Cart(Entity, kind="cart"):
    def __init__(self):
        self.items = set()

    @hook
    def dump(self):
        return sorted(self.items)

    @hook
    def load(self, value):
        self.items = set(value)

    @hook
    def merge(self, value):
        self.items |= set(value)

    @hook
    async def handle_reminder(self, reminder):
        self.items.add(reminder.name)

    @call
    def add(self, *items):
        self.items.update(items)
        return sorted(self.items)

    @call
    async def keep(self):
        await self.save()
        return f"{self.key}@{self.node.name}"

    def handle_info(self, message):
        self.items.add(message)

    @call
    def add_soon(self):
        self.send_after(0, "salt")
        self.cancel_timer("salt")
        self.send_after(0, "rice")

    @call
    async def plan(self):
        await self.remind("cake", after=3600)
        await self.remind("wine", after=3600)
        await self.cancel_reminder("wine")
        await self.remind("milk", after=0)
        return [reminder.name for reminder in await self.list_reminders()]


@Needs(entities=[Cart], store=True)
async def saves_and_moves(node, peer, client):
    async def key_of_bar():
        for key in map(str, range(100)):
            if (await node.owner(key, kind="cart")).id == "bar":
                return key
        return None

    key = await until(key_of_bar)
    cart = node.entity(Cart, key)
    assert await cart.call(Cart.add, "tea") == ["tea"]
    assert await cart.call(Cart.keep) == f"{key}@bar"
    assert (await node.store.load("cart", key))[1] == ["tea"]
    assert await client.entity(Cart, key).call(Cart.add, "jam") == ["jam", "tea"]

    await peer.shutdown()
    assert await cart.call(Cart.add) == ["jam", "tea"]
    assert await cart.call(Cart.keep) == f"{key}@foo"


@Needs(entities=[Cart])
async def sets_timers(node):
    cart = node.entity(Cart, "ann")
    await cart.call(Cart.add_soon)
    await until(lambda: cart.call(Cart.add), ["rice"])


@Needs(entities=[Cart])
async def merges(node, stranger):
    await node.call("cart/ann", "add", "tea")
    await stranger.call("cart/ann", "add", "jam")
    await node.meet(stranger.address)
    await until(lambda: node.call("cart/ann", "add"), ["jam", "tea"])


@Needs(entities=[Cart], store=True)
async def reminders(node):
    cart = node.entity(Cart, "ann")
    assert await cart.call(Cart.plan) == ["milk", "cake"]
    await until(lambda: cart.call(Cart.add), ["milk"])


class Room(StatefulEntity[list[str]], kind="room"):
    @hook
    def initial(self):
        return [self.key]

    @call
    def enter(self, *players):
        self.state = [*self.state, *players]
        return self.state


@Needs(entities=[Room])
async def typed_state(node, peer):
    for key in "abcd":
        assert await node.entity(Room, key).call(Room.enter, "ann") == [key, "ann"]
    await peer.shutdown()
    for key in "abcd":
        assert await node.entity(Room, key).call(Room.enter) == [key, "ann"]


class Doubler(Worker, kind="doubler", per_host=2):
    @call
    def double(self, n):
        return 2 * n, self.key in {"1", "2"}


@Needs(entities=[Doubler])
async def pools(senders):
    for sender in senders:
        assert [*await sender.pool(Doubler).call(Doubler.double, 4)] == [8, True]
