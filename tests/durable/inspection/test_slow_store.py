"""A read of a page has its whole deadline, however short `call_timeout` is."""

from clusterkit import Config
from tests.durable.inspection.chats import Chat, texts
from tests.durable.inspection.order_hosts import host
from tests.marks import few_seeds


@few_seeds
async def test_a_page_may_take_longer_than_call_timeout(sim):
    node = await host(sim, cls=Chat, config=Config(call_timeout=1))
    ann = node.entity(Chat, "ann")
    await ann.call(Chat.say, "a")
    sim.store("db").latency(2)
    assert await texts(ann.within(30)) == "a"
    assert (await node.keys(Chat, timeout=30)).items == ["ann"]
