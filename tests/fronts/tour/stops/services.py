"""Services, masters and channels."""

from clusterkit import ChannelMessage, GenServer, Service, cast
from tests.fronts.tour.fronts import until


async def providing(node, peer):
    await node.services.advertise("mail", 25)
    await until(lambda: peer.services.all("mail"), (Service("mail", "foo", 25),))
    await node.services.update("mail", 587)
    assert await node.services.all("mail") == (Service("mail", "foo", 587),)
    assert await node.services.withdraw("mail")
    assert not await node.services.withdraw("mail")
    await until(peer.services.names, ())


async def needing(node, peer):
    services, greeted = node.services, []

    async def greet(service):
        greeted.append(await node.call(f"counter@{service.node}", "where"))

    await services.need("cache")
    await services.setup("mail", greet)
    assert (services.missing, services.is_ready) == (("cache", "mail"), False)
    await services.advertise("cache")
    await peer.services.advertise("mail", 25)
    assert await services.ready() == {
        "cache": (Service("cache", "foo", None),),
        "mail": (Service("mail", "bar", 25),),
    }
    assert greeted == ["counter@bar"]
    assert (services.missing, services.is_ready) == ((), True)
    assert await services.names() == ("cache", "mail")


async def masters(node, peer):
    masters = node.masters
    assert (masters.is_master, masters.epoch) == (False, None)
    await masters.stand()
    first = await until(lambda: masters.epoch)
    assert (masters.is_master, masters.required) == (True, 1)
    assert await masters.accepts(first)
    await until(peer.masters.all, (first,))

    assert await masters.demote(permanent=True)
    assert not masters.is_master
    second = await masters.promote()
    assert second > first
    assert await masters.all() == (second,)
    assert not await masters.accepts(first)

    await masters.retire()
    assert not masters.is_master
    await until(peer.masters.all, ())


async def channels(node, peer):
    heard = []

    async def listen(message):
        heard.append(message)

    assert await node.channels.send("news", "old", keep=True) == 0
    await node.channels.join("news", listen, kept=True)
    await until(lambda: heard, [ChannelMessage("news", "foo", "old", is_kept=True)])
    assert await node.channels.forget_kept("news")
    assert not await node.channels.forget_kept("news")

    await until(lambda: peer.channels.members("news"), ("foo",))
    assert await peer.channels.send("news", "new") == 1
    await until(lambda: heard[1:], [ChannelMessage("news", "bar", "new")])
    assert (await node.channels.statistics()).joined == 1

    assert await node.channels.leave("news")
    assert not await node.channels.leave("news")
    assert await node.channels.members("news") == ()


async def subscribing(node, peer):
    heard, actors = [], []

    class Viewer(GenServer):
        async def init(self):
            actors.append(self)

        @cast
        def moved(self, place: str, channel: str):
            heard.append((place, channel))

    await node.start("viewer", Viewer)
    await node.channels.subscribe("buses.*", actors[0].moved)
    await until(lambda: peer.channels.send("buses.7", "harbour"))
    await until(lambda: heard, [("harbour", "buses.7")])
    assert await node.channels.unsubscribe("buses.*", actors[0].moved)
    assert not await node.channels.unsubscribe("buses.*", actors[0].moved)
    assert await node.channels.members("buses.7") == ()


async def channels_of_a_client(node, client):
    heard = []

    async def listen(message):
        heard.append(message)

    await client.channels.join("news", listen)
    await until(lambda: node.channels.members("news"), ("foo",))
    assert await client.channels.send("news", "new") == 1
    await until(lambda: heard, [ChannelMessage("news", "foo", "new")])
    assert await client.channels.leave("news")
    await until(lambda: node.channels.members("news"), ())


async def channels_left_by_their_handlers(node, senders):
    for sender in senders:
        steps = []

        async def listen(message, sender=sender, steps=steps):
            steps.append(await sender.channels.leave("news"))
            steps.append(await sender.call("counter", "where"))

        await sender.channels.join("news", listen)
        await until(lambda: node.channels.send("news", "bye"))
        await until(steps.copy, [True, "counter@foo"])
