"""Channels keep cause and effect in order: answers after a join, and kept messages."""

from __future__ import annotations

import pytest
import trio

from clusterkit import GenServer, call, cast, create_client
from clusterkit.config import Config
from clusterkit.testing import simulate, simulated
from clusterkit.wire.messages import JOINS, UNCHOKE
from tests.promises import Promise
from tests.sim.rings import form, until


class Desk(GenServer):
    """Answers each request on the channel that it names."""

    async def init(self):
        channels = self.node.channels
        channels.join(f"desk.{self.node.name}", lambda m: channels.send(m.value, "ok"))

    @call
    async def ask(self, channel):
        await self.node.channels.send(channel, "ok")

    @cast
    async def tell(self, channel):
        await self.node.channels.send(channel, "ok")


DESK = {"desk": Desk}


def client_of(sim, node):
    options = {"cookie": "simulated", "platform": sim.platform("web")}
    return create_client("web", nodes=[node.address], **options)


def join(node, pattern, **options):
    """Join a pattern; return the list that gets its values."""
    values = []
    node.channels.join(pattern, lambda m: values.append(m.value), **options)
    return values


async def expect_answers(sim, asker, peers):
    for _ in range(30):
        peer, channel = sim.rng.choice(peers), f"answer.{sim.rng.randrange(3)}"
        answers = join(asker, channel)
        match sim.rng.randrange(3):
            case 0:
                await asker.call(f"desk@{peer}", "ask", channel)
            case 1:
                asker.cast_nowait(f"desk@{peer}", "tell", channel)
            case 2:
                await asker.channels.send(f"desk.{peer}", channel)
        await until(answers.copy)
        await trio.sleep(sim.rng.choice((0, 0.02, 0.3)))
        assert answers == ["ok"]
        asker.channels.leave(channel)


@pytest.mark.parametrize("full_mesh", [2, 50])
def test_a_node_gets_the_answer_to_a_request_after_its_join(sim_seed, full_mesh):
    async def main(sim):
        config = Config(full_mesh=full_mesh, idle_close=1)
        nodes = await form(sim, "abcdefgh", actors=DESK, config=config)
        await trio.sleep(3)
        await expect_answers(sim, nodes[-1], "abcdefgh")
        await until(lambda: not any(n.channels.members("answer.*") for n in nodes))

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("slow", [("web", "a"), ("a", "b"), ("web", "b")])
def test_a_client_gets_the_answer_whichever_link_is_slow(sim_seed, slow):
    async def main(sim):
        nodes = await form(sim, "abc", actors=DESK)
        async with client_of(sim, nodes[0]) as client:
            sim.delay(*slow, 0.05)
            await expect_answers(sim, client, "abc")
            join(client, "answer.last")
        await until(lambda: not any(n.channels.members("answer.*") for n in nodes))

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("peer", "ab")
def test_a_client_gets_the_answer_after_a_quick_rejoin(sim_seed, peer):
    async def main(sim):
        a, _ = await form(sim, "ab", actors=DESK)
        async with client_of(sim, a) as client:
            await client.call(f"desk@{peer}", "ask", "other")
            sim.delay("web", "a", 0.05)
            for pause in (0, 1e-6, 0.01, 0.07):
                join(client, "answer")
                await trio.sleep(pause)
                client.channels.leave("answer")
                answers = join(client, "answer")
                client.cast_nowait(f"desk@{peer}", "tell", "answer")
                await trio.sleep(1)
                assert answers == ["ok"]
                client.channels.leave("answer")
                await until(lambda: not a.channels.members("answer"))

    simulate(main, seed=sim_seed)


def test_a_node_that_has_just_started_gets_its_answer(sim_seed):
    async def main(sim):
        a = await sim.start("a", actors=DESK)
        b = await sim.start("b", seeds=[a.address], disk=True)
        for _ in range(2):
            answers = join(b, "answer")
            await b.call(f"desk@{a.address}", "ask", "answer")
            await until(answers.copy)
            await sim.crash("b")
            await until(lambda: not a.channels.members("answer"), 20)
            b = await sim.restart("b")

    simulate(main, seed=sim_seed)


def test_a_join_precedes_the_reply_of_its_handler(sim_seed):
    async def main(sim):
        class Cache(GenServer):
            @call
            def watch(self):
                self.node.channels.join("changed", got.append)

        got = []
        a, _ = await form(sim, "ab", actors={"cache": Cache})
        await trio.sleep(6)  # the first send of a new node fetches all announcements
        await a.call("cache@b", "watch")
        assert await a.channels.send("changed", 1) == 1
        await until(lambda: got)

    simulate(main, seed=sim_seed)


def test_strangers_and_invalid_notices_join_nothing():
    async def main(sim):
        a, b = await sim.start("a", actors=DESK), await sim.start("b")
        link = await b.kernel.connect(a.address)
        join(b, "x")
        for fields in ([], ["b", 1, "x y", "b", False], ["c", 1, "x", "c", False]):
            b._runtime.post_control(link, [UNCHOKE, JOINS, *fields])
        await b.call("desk@a", "ask", "x")
        assert a.channels.members("*") == ("a",)

    simulate(main)


@Promise("channel-at-most-once")
@pytest.mark.parametrize("receiver", ["a", "b"])
def test_a_kept_message_stays_behind_earlier_ones(sim_seed, receiver):
    async def main(sim):
        a, b = await form(sim, "ab")
        values = join(sim.nodes[receiver], "job", kept=True)
        await trio.sleep(6)
        for node in (a, b):  # as a long mailbox would
            node._runtime.local("_channels").paused = True
        await a.channels.send("job", "running")
        await a.channels.send("job", "done", keep=True)
        await trio.sleep(10)
        late = join(sim.nodes[receiver], "*", kept=True)
        for node in (a, b):
            node._runtime.local("_channels").resume()
        await trio.sleep(10)
        assert values == ["running", "done"]
        assert late[-1] == "done"

    simulate(main, seed=sim_seed)


@Promise("channel-at-most-once")
def test_a_kept_message_precedes_later_ones(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab", actors=DESK)
        await a.channels.send("job", "state", keep=True)
        values = join(b, "job", kept=True)
        await b.call("desk@a", "ask", "job")
        await trio.sleep(10)
        assert values == ["state", "ok"]

    simulate(main, seed=sim_seed)


@Promise("channel-kept-message")
def test_late_handlers_get_the_kept_messages_of_all_senders_oldest_first(sim_seed):
    async def main(sim):
        nodes = await form(sim, "abc")
        sim.set_clock("b", 3600)
        for version, node in enumerate([*nodes, *reversed(nodes)]):
            await node.channels.send("settings", version, keep=True)
            await trio.sleep(1)
        new = await sim.start("d", seeds=[nodes[0].address])
        logs = [join(node, "settings", kept=True) for node in (*nodes, new)]
        async with client_of(sim, nodes[0]) as client:
            logs.append(join(client, "settings", kept=True))
            await trio.sleep(10)
        assert logs == [[3, 4, 5]] * 5

    simulate(main, seed=sim_seed)


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("is_client", [False, True])
@pytest.mark.parametrize(("seconds", "handled"), [(0.1, 5), (1000, 0)])
def test_a_shutdown_handles_the_queue_or_logs_it(caplog, is_client, seconds, handled):
    async def handle(message):
        await trio.sleep(seconds)
        values.append(message.value)

    async def main(sim):
        a = await sim.start("a")
        async with client_of(sim, a) as client:
            (client if is_client else a).channels.join("x", handle)
            for number in range(5):
                await client.channels.send("x", number)
            await trio.sleep(0.05)
        await sim.stop("a")

    values = []
    simulate(main)
    assert values == list(range(handled))
    assert ("dropped=5" in caplog.text) == ("dropped" in caplog.text) == (not handled)


class Screen(GenServer):
    def __init__(self, how, trail):
        self.how, self.trail = how, trail

    async def init(self):
        channels = self.node.channels
        if self.how == "subscribe":
            channels.subscribe("price.*", self.changed, kept=True)
        else:
            function = self.heard if self.how == "method" else lambda m: self.heard(m)
            channels.join("price.*", function, kept=True)

    @cast
    def changed(self, number: int):
        self.trail.append(number)

    @cast
    def heard(self, message):
        self.trail.append(message.value)


@Promise("channel-kept-comes-first")
@pytest.mark.parametrize("how", ["subscribe", "method", "function"])
@simulated(seeds=[0, 1])
async def test_a_kept_message_precedes_newer_ones_after_a_restart(sim, how):
    hub = await sim.start("hub")
    sim.delay("hub", "web", 0.02)
    await hub.channels.send("price.tea", 0, keep=True)
    await hub.channels.send("price.rice", 1, keep=True)

    async def send():
        for number in range(2, 10_000):
            await hub.channels.send("price.tea", number)
            await trio.sleep(0.005)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(send)
        web = await sim.start("web", seeds=[hub.address])
        for _ in range(2):
            join(web, "price.tea")
            await web.start("screen", Screen, how, trail := [])
            await until(lambda: len(trail) > 100)
            assert trail[:2] == [0, 1]
            assert trail == sorted(set(trail))
            web = await sim.restart("web")
        nursery.cancel_scope.cancel()


@Promise("channel-kept-comes-first")
@simulated(seeds=[0])
async def test_a_message_waits_only_briefly_for_a_sender_that_does_not_answer(sim):
    hub = await sim.start("hub")
    web = await sim.start("web", seeds=[hub.address])
    values = join(web, "price", kept=True)
    await trio.sleep(5)
    sim.delay("hub", "web", 0.5)
    await hub.channels.send("price", 1)
    await trio.sleep(0.5 + 0.39)
    assert values == []
    await trio.sleep(0.02)
    assert values == [1]
