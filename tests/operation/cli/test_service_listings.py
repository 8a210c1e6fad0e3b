"""`services`, `channels` and `masters`."""

from __future__ import annotations

import trio

from tests.operation.cli.listings import eventually


async def hang(_):
    await trio.sleep_forever()


async def test_a_node_without_any_says_so(at_foo):
    for name, text in [
        ("services", "no services\n"),
        ("channels", "no channel is joined\n"),
        ("masters", "no node stands for master\n"),
    ]:
        assert (await at_foo(name)).data == []
        assert (await at_foo(name, terminal=True)).out == text


async def test_each_node_lists_what_it_knows(at_foo, foo, start_node, monkeypatch):
    monkeypatch.setenv("NO_COLOR", "1")

    async def words(*line):
        return " ".join((await at_foo(*line, terminal=True)).out.split())

    async with start_node("bar") as bar:
        await foo.meet(bar.address)
        foo.services.need("mail", "search")
        bar.services.advertise("search", {"port": 9200})
        for node in (foo, bar):
            node.channels.join("orders.*", hang)
        foo.masters.stand(eligible=False)
        bar.masters.stand(weight=2.5)
        epoch = bar.masters.promote().counter
        for _ in range(3):
            await foo.channels.send("orders.new", 1, to_self=True)
        expected = {
            "services": 'SERVICE NODE INFO search bar {"port": 9200} needed, but missing: mail',
            "channels": "CHANNEL WAITING DROPPED NODES orders.* 2 0 bar, foo",
            "masters": "NODE ROLE EPOCH WEIGHT REQUIRED "
            f"bar master {epoch} 2.5 1 foo not eligible - 1 1",
        }
        for name, text in expected.items():
            await eventually(lambda name=name: words(name), text.__eq__)
        assert (await at_foo("services", "bar")).data == [
            {"name": "search", "node": "bar", "info": {"port": 9200}}
        ]
        assert (await at_foo("channels", "bar")).data[0]["pattern"] == "orders.*"
        assert (await at_foo("masters", "bar")).data[0]["epoch"] == epoch
