"""Clients: programs that use a cluster without being a member."""

from __future__ import annotations

from random import Random

import pytest
import trio
import trio.lowlevel

from clusterkit import Config, GenServer, Stream, create_client, stream
from clusterkit.errors import (
    ConfigError,
    NodeDown,
    NoSuchActor,
    Rejected,
    RingError,
    WrongCookie,
)
from clusterkit.events import (
    EventsLost,
    LinkDown,
    MemberBack,
    MemberDown,
    MemberLeft,
    MemberUp,
    RingChanged,
    StateUpdated,
    Undelivered,
)
from clusterkit.testing.sim import simulate
from tests.core.clients.counters import Counter, client_of
from tests.promises import Promise
from tests.sim.rings import form, listening, quiet, until
from tests.waiting import eventually

KEYS = [f"user:{n}" for n in range(50)]


async def cluster(sim, names="abc", **options):
    return await form(sim, names, actors={"counter": Counter}, **options)


def test_calls_casts_and_streams_reach_actors_on_every_node(sim_seed):
    async def main(sim):
        await cluster(sim)
        async with client_of(sim, "a") as client:
            assert client.connected_to == "a"
            assert await client.call("counter", "where") == "a"
            assert await client.call("counter@c", "where") == "c"
            far = client.ref(Counter, "counter", at="b")
            await far.cast(Counter.add_later, 5)
            far.cast_nowait(Counter.add_later, 1)
            assert await far.call(Counter.add, 2) == 8
            async with far.stream(Counter.echo, 2) as both:
                await both.send({"n": 1})
                both.end()
                assert await both.collect() == [{"n": 1}] * 2
                assert await both.result() == "b"
            async with client.ref(Counter, "counter").stream(Counter.echo, 1) as both:
                both.end()
                assert await both.result() == "a"
            answers = await client.multi_call(None, "counter", "where")
            assert [answer.value for answer in answers] == ["a", "b", "c"]
            assert await client.ping("b") == "pong"
            with pytest.raises(NoSuchActor):
                await client.call("nobody@b", "add", 1)

    simulate(main, seed=sim_seed)


def test_references_work_in_results_and_in_arguments(sim_seed):
    async def main(sim):
        await cluster(sim)
        async with client_of(sim, "a") as client:
            found = await client.call("counter@b", "me")
            assert await found.call(Counter.where) == "b"
            # That of the connected node gets its name on the way.
            here = client.ref(Counter, "counter")
            assert await client.call("counter@c", "ask", here) == "a"

    simulate(main, seed=sim_seed)


def test_the_members_never_notice_a_client(sim_seed):
    async def main(sim):
        a, b = await cluster(sim, "ab")
        await quiet(sim)
        async with listening(b, RingChanged, MemberUp) as events:
            async with client_of(sim, "a") as client:
                await client.call("counter@b", "add", 1)
                assert [node.name for node in sim.nodes.values()] == ["a", "b"]
                assert set(a.ring.weights()) == set(client.ring.weights()) == {"a", "b"}
                assert not set(a.kernel.peers) - {"b"}
            await until(lambda: not a.kernel.clients)
            assert events == []

    simulate(main, seed=sim_seed)


def test_owners_are_those_that_the_members_know(sim_seed):
    async def main(sim):
        a, *_ = await cluster(sim)
        async with client_of(sim, "ab") as client:
            assert client.ring == a.ring
            for key in KEYS:
                assert client.owners(key) == a.owners(key)
                assert client.owner(key) == a.owner(key)
            await sim.crash("c")
            await until(lambda: a.members.state("c") == "dead", 20)
            await until(lambda: all(client.owner(k) == a.owner(k) for k in KEYS))
            assert "c" not in {client.owner(key).id for key in KEYS}
            with pytest.raises(NodeDown) as caught:
                await client.call("counter@c", "add", 1)
            assert caught.value.outcome == "not sent"

    simulate(main, seed=sim_seed)


@Promise("client-reconnects")
def test_another_node_takes_over_when_the_connected_one_crashes(sim_seed):
    async def main(sim):
        await cluster(sim)
        async with client_of(sim, "abc") as client:
            for _ in range(2):
                former = client.connected_to
                await sim.crash(former)
                await until(lambda former=former: client.connected_to != former)
                where = await client.call("counter", "where")  # waits for the next one
                assert where != former
                assert where == client.connected_to

    simulate(main, seed=sim_seed)


@Promise("client-reconnects")
def test_a_node_that_shuts_down_hands_its_clients_over_first(sim_seed):
    async def main(sim):
        nodes = {node.name: node for node in await cluster(sim, "ab")}
        async with client_of(sim, "ab") as client, trio.open_nursery() as nursery:
            former = client.connected_to
            counter = nodes[former]._runtime.local("counter").server
            answers = []

            async def finish():
                answers.append(await client.call(f"counter@{former}", "finish", 3))

            nursery.start_soon(finish)  # the node waits for it
            await counter.running.wait()
            nursery.start_soon(sim.stop, former)
            await until(lambda: client.connected_to not in (None, former))
            for _ in range(10):
                assert await client.call("counter", "where") != former
            assert former in sim.nodes
            assert not answers
        assert answers == ["done"]

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("how", ["leaves", "is removed"])
def test_a_node_outside_the_ring_is_replaced(sim_seed, how):
    async def main(sim):
        nodes = {node.name: node for node in await cluster(sim)}
        c = nodes["c"]
        async with (
            client_of(sim, "ab") as client,
            listening(client, MemberLeft) as left,
        ):
            former = client.connected_to
            if how == "leaves":
                await nodes[former].gossip.leave()
            else:
                await c.gossip.remove(former)
            await until(lambda: client.connected_to not in (None, former))
            await until(lambda: client.ring == c.ring)
            assert client.ring.number_nodes() == 2
            assert left == [MemberLeft(former)]
        # One that starts with such a node finds the other, too.
        for number in range(5):
            async with client_of(sim, "ab", f"web{number}") as client:
                await until(lambda client=client: client.ring == c.ring)

    simulate(main, seed=sim_seed)


def test_the_last_node_of_a_ring_is_believed(sim_seed):
    async def main(sim):
        await cluster(sim, "ab")
        async with client_of(sim, "ab") as client:
            await sim.stop("b")
            await until(lambda: client.ring.weights() == {"a": 128})
            assert client.owner("user:1").id == "a"
            assert await client.call("counter", "where") == "a"

    simulate(main, seed=sim_seed)


def test_a_call_that_was_sent_fails_with_the_outcome_unknown(sim_seed):
    async def main(sim):
        a, _ = await cluster(sim, "ab")
        async with client_of(sim, "a") as client:
            counter = a._runtime.local("counter").server

            async def hang():
                with pytest.raises(NodeDown, match="connection to a is lost") as caught:
                    await client.call("counter", "hang", timeout=60)
                assert caught.value.outcome == "unknown"

            async with trio.open_nursery() as nursery:
                nursery.start_soon(hang)
                await counter.running.wait()
                sim.network.cut("web", "a")
            # The node has cancelled the handler, and the client is back.
            assert await client.call("counter", "add", 1) == 1
            assert not a._runtime.local("counter").concurrent_handlers

    simulate(main, seed=sim_seed)


def test_each_call_runs_once_or_says_whether_it_may_have(sim_seed):
    """While connections break and the nodes that connect the client come and go."""

    async def main(sim):
        _, _, c = await cluster(sim)
        ran = c._runtime.local("counter").server.ran
        fates = {"done": [], "not sent": [], "unknown": []}
        choice = Random(sim_seed).choice

        async def work(client, first):
            for number in range(first, first + 100):
                try:
                    await client.call("counter@c", "note", number, timeout=20)
                    fates["done"].append(number)
                except NodeDown as error:
                    fates[error.outcome].append(number)
                await trio.sleep(0.05)

        async def disturb():
            while True:
                await trio.sleep(0.3)
                victim = choice("abcc")
                if victim == "c":
                    sim.network.cut("web", "c", half_open=choice([True, False]))
                else:
                    await sim.restart(victim)

        async with client_of(sim, "ab") as client, trio.open_nursery() as disturbed:
            disturbed.start_soon(disturb)
            async with trio.open_nursery() as nursery:
                for worker in range(4):
                    nursery.start_soon(work, client, 100 * worker)
            disturbed.cancel_scope.cancel()
        assert len(set(ran)) == len(ran)
        assert set(fates["done"]) <= set(ran)
        assert not set(fates["not sent"]) & set(ran)
        assert sum(map(len, fates.values())) == 400

    simulate(main, seed=sim_seed)


@Promise("client-reconnects")
def test_a_node_that_has_moved_is_found_through_another(sim_seed):
    async def main(sim):
        await cluster(sim, "ab", disk=True)
        async with client_of(sim, "ab") as client:
            await sim.restart("a", address="elsewhere")
            await until(lambda: client.ring.get("a").host == "elsewhere", 30)
            assert await client.call("counter@a", "where") == "a"

    simulate(main, seed=sim_seed)


def test_a_client_that_has_ended_says_so(sim_seed):
    async def main(sim):
        await cluster(sim, "ab")
        async with client_of(sim, "ab") as client:
            counter = client.ref(Counter, "counter")
        for send in (counter.call(Counter.add, 1), client.cast("counter@b", "add", 1)):
            with pytest.raises(NodeDown, match="ended") as caught:
                await send
            assert caught.value.outcome == "not sent"

    simulate(main, seed=sim_seed)


def test_casts_that_may_be_lost_are_reported(sim_seed):
    async def main(sim):
        await cluster(sim, "ab")
        async with (
            client_of(sim, "a") as client,
            listening(client, Undelivered) as lost,
            listening(client, LinkDown) as downs,
        ):
            for _ in range(100):
                await client.cast("counter@a", "add_later", 1)
            await trio.lowlevel.checkpoint()
            sim.network.cut("web", "a")
            await until(lambda: downs)
            value = await client.call("counter@a", "add", 0)
            assert 100 - sum(event.n for event in lost) <= value <= 100

    simulate(main, seed=sim_seed)


def test_events_of_members_and_of_published_state(sim_seed):
    async def main(sim):
        a, b = await cluster(sim, "ab")
        kinds = MemberUp, MemberDown, MemberBack, StateUpdated, RingChanged
        async with (
            client_of(sim, "a") as client,
            listening(client, *kinds) as events,
            listening(client) as all_events,
        ):
            b.state.set("color", "red")
            await until(lambda: StateUpdated("b", "color", "red") in events)
            c = await sim.start("c")
            await c.meet(a.address)
            await until(lambda: MemberUp("c") in events)
            changes = [e for e in events if isinstance(e, RingChanged)]
            assert changes[-1].new == a.ring
            await sim.crash("c")
            await until(lambda: MemberDown("c") in events, 20)
            await sim.restart("c")
            await until(lambda: MemberBack("c") in events, 20)
            await until(lambda: MemberBack("c") in all_events)
            assert StateUpdated("b", "color", "red") in all_events

    simulate(main, seed=sim_seed)


@Promise("client-reconnects")
def test_subscriptions_go_on_at_the_next_node(sim_seed):
    async def main(sim):
        nodes = {node.name: node for node in await cluster(sim)}
        got = []

        async def take(message):
            got.append(message.value)

        async with (
            client_of(sim, "ab") as client,
            listening(client, StateUpdated, MemberDown) as events,
        ):
            client.channels.join("news.*", take)
            await until(lambda: nodes["c"].channels.members("news.x"))
            await nodes["c"].channels.send("news.x", 1)
            await until(lambda: got == [1])
            former = client.connected_to
            await sim.crash(former)
            await until(lambda: EventsLost(0) in events)
            await until(lambda: MemberDown(former) in events, 20)
            nodes["c"].state.set("color", "red")
            await until(lambda: StateUpdated("c", "color", "red") in events)
            await until(
                lambda: client.connected_to in nodes["c"].channels.members("news.x")
            )
            await nodes["c"].channels.send("news.x", 2)
            await until(lambda: got == [1, 2])

    simulate(main, seed=sim_seed)


@Promise("client-reconnects")
@pytest.mark.parametrize(("outage", "seconds"), [("crash", 0), ("partition", 40)])
def test_an_idle_client_returns_to_its_only_node_and_its_channels(
    sim_seed, outage, seconds
):
    async def main(sim):
        _, b = await cluster(sim, "ab", disk=True)
        got = []
        async with client_of(sim, "a") as client:
            client.channels.join("news", lambda m: got.append(m.value))
            client.channels.join("price", lambda m: got.append(m.value), kept=True)
            await b.channels.send("price", "before", keep=True)
            await until(lambda: got)
            if outage == "partition":
                sim.partition({"web"}, {"a", "b"})
            else:
                await sim.crash("a")
            await until(lambda: client.connected_to is None, 60)
            await b.channels.send("price", "meanwhile", keep=True)
            await trio.sleep(seconds)
            if outage == "partition":
                sim.heal()
            else:
                await sim.restart("a")
            await until(lambda: client.connected_to == "a", 60)
            await trio.sleep(10)
            await b.channels.send("news", "after")
            await trio.sleep(1)
        assert got == ["before", "meanwhile", "after"]

    simulate(main, seed=sim_seed)


@Promise("channel-at-most-once")
def test_channels_between_clients_and_members(sim_seed):
    async def main(sim):
        a, b = await cluster(sim, "ab")
        got = {"b": [], "web": [], "shop": []}

        def into(name):
            async def take(message):
                got[name].append((message.node, message.value, message.is_kept))

            return take

        b.channels.join("news", into("b"))
        await b.channels.send("news", "old", keep=True, to_self=False)
        async with client_of(sim, "a") as web, client_of(sim, "a", "shop") as shop:
            web.channels.join("news", into("web"))
            shop.channels.join("news", into("shop"), kept=True)
            await until(lambda: got["shop"] == [("b", "old", True)])
            await until(lambda: b.channels.members("news") == ("a", "b"))
            await until(lambda: len(a.channels._receivers.of_clients) == 2)
            assert await web.channels.send("news", {"n": 1}) == 2
            new = ("a", {"n": 1}, False)
            await until(lambda: all(new in messages for messages in got.values()))
            assert got == {"b": [new], "web": [new], "shop": [("b", "old", True), new]}
            with pytest.raises(ConfigError, match="joined already"):
                web.channels.join("news", into("web"))
            assert web.channels.leave("news")
            assert not web.channels.leave("news")
            with pytest.raises(Rejected):
                await web.channels.send("not valid", 1)
        await until(lambda: b.channels.members("news") == ("b",))

    simulate(main, seed=sim_seed)


@Promise("channel-at-most-once")
@pytest.mark.parametrize("ending", ["crash", "stop"])
def test_the_next_node_repeats_no_kept_message(ending):
    async def main(sim):
        *_, c = await cluster(sim)
        got = []
        await c.channels.send("price.tea", "before the join", keep=True)
        async with client_of(sim, "ab") as client:
            client.channels.join("price.*", got.append, kept=True)
            await trio.sleep(2)
            await c.channels.send("price.milk", "live", keep=True)
            await until(lambda: len(got) == 2)
            assert [message.is_kept for message in got] == [True, False]
            first = client.connected_to
            await getattr(sim, ending)(first)
            await until(lambda: client.connected_to not in {first, None}, 60)
            await trio.sleep(5)
            await c.channels.send("price.milk", "after", keep=True)
            await trio.sleep(1)
        assert [one.value for one in got] == ["before the join", "live", "after"]

    simulate(main)


def test_a_wrong_cookie_is_an_error_at_the_start(sim_seed):
    async def main(sim):
        await cluster(sim, "ab")
        with pytest.raises(WrongCookie):
            async with client_of(sim, "ab", cookie="wrong"):
                pass

    simulate(main, seed=sim_seed)


@Promise("client-reconnects")
def test_a_client_may_start_before_the_nodes(sim_seed):
    async def main(sim):
        async with client_of(sim, "ab") as client:
            assert client.connected_to is None
            for send in client.call, client.cast:
                with pytest.raises(
                    NodeDown, match="nodes a@a:7022, b@b:7022"
                ) as caught:
                    await send("counter", "add_later", 1)
                assert caught.value.outcome == "not sent"
            with pytest.raises(NodeDown):
                client.cast_nowait("counter", "add_later", 1)
            with pytest.raises(RingError):
                client.owner("user:1")
            await sim.start("b", actors={"counter": Counter})
            await until(lambda: client.connected_to == "b")
            assert await client.call("counter", "add", 1) == 1
            assert client.owner("user:1").id == "b"

    simulate(main, seed=sim_seed)


@Promise("client-reconnects")
def test_an_idle_client_still_dials_after_ten_minutes_without_any_node(sim_seed):
    async def main(sim):
        await sim.start("a")
        async with client_of(sim, "a") as client:
            await sim.crash("a")
            await trio.sleep(600)
            assert client.connected_to is None
            await sim.restart("a")
            await eventually(lambda: client.connected_to == "a", 120)

    simulate(main, seed=sim_seed)


def test_options_are_checked(sim_seed):
    async def main(sim):
        for options in ({"nodes": []}, {"nodes": "a@a:1"}, {"nodes": ["a"]}):
            with pytest.raises(ConfigError, match=r"host:port|must be a list"):
                async with create_client("web", cookie="x", **options):
                    pass

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("cancelled", [False, True])
def test_what_was_cast_before_the_end_arrives(sim_seed, cancelled):
    async def main(sim):
        a, _ = await cluster(sim, "ab")
        with trio.CancelScope() as scope:
            async with client_of(sim, "a") as client:
                for _ in range(1000):
                    client.cast_nowait("counter@b", "add_later", 1)
                if cancelled:
                    scope.cancel()
                    await trio.sleep(1)
        assert await a.call("counter@b", "add", 0) == 1000
        await until(lambda: not a.kernel.clients)

    simulate(main, seed=sim_seed)


def test_a_slow_client_costs_its_node_little_memory(sim_seed):
    """Messages and events beyond the limits are dropped, and the newest state counts."""

    async def main(sim):
        a, b = await cluster(sim, "ab")
        config = Config(stream_bytes=4096, event_buffer=5)

        async def take(_):
            await trio.sleep_forever()

        async with (
            client_of(sim, "a", config=config) as client,
            client.events(StateUpdated) as events,
        ):
            client.channels.join("news", take)
            await until(lambda: b.channels.members("news"))
            for number in range(3000):
                await b.channels.send("news", number)
                b.state.set("number", number)
                if number % 100 == 0:
                    await trio.sleep(6 if number == 100 else 0.1)  # longer than a burst
            await until(lambda: a.state.value("b", "number") == 2999)
            await trio.sleep(3)
            (subscription,) = a.channels._receivers.of_clients
            assert subscription.waiting <= 1000
            assert client.channels._joined["news"][0].waiting <= 1000
            assert isinstance(await anext(events), EventsLost)
            assert len(events._waiting) <= 5

    simulate(main, seed=sim_seed)


class Babbler(GenServer):
    """Answers clients with what they do not expect."""

    @stream
    async def members(self, out: Stream):
        rows = [["a", "a", 7022, 128, "alive"]]
        await out.send(["ring", 128, 2, rows, {}, {}, False])
        await trio.sleep(2)
        await out.send({"not": "a table"})
        await trio.sleep_forever()

    @stream
    async def events(self, out: Stream, kinds):
        for message in (
            [],
            5,
            ["Unknown", []],
            ["MasterUp", []],
            ["StateDeleted", [1]],
        ):
            await out.send(message)
        await out.send(["StateUpdated", ["a", "key", 1, "a field of a later release"]])
        await trio.sleep_forever()

    @stream
    async def join(self, out: Stream, pattern, kept, number):
        for message in (None, [], ["news", "a", None, "text", False]):
            await out.send(message)
        await out.send(["news", "a", "stamp", b"\x05", False])
        await trio.sleep_forever()


def test_invalid_messages_from_a_node_do_not_end_the_client(sim_seed):
    async def main(sim):
        a = await sim.start("a", actors={"counter": Counter})
        await a._runtime.stop("_clients")
        await a._runtime.start("_clients", Babbler, reserved=True)
        got = []

        async def take(message):
            got.append(message.value)

        async with client_of(sim, "a") as client, listening(client) as events:
            client.channels.join("news", take)
            await until(lambda: got == [5])
            await until(lambda: StateUpdated("a", "key", 1) in events)
            await until(lambda: client.connected_to is None)  # the table was not valid
            assert await client.call("counter", "add", 1) == 1

    simulate(main, seed=sim_seed)


def test_invalid_requests_of_clients_are_refused(sim_seed):
    async def main(sim):
        a = await sim.start("a")
        async with client_of(sim, "a") as client:
            for event, *args in (
                ("events", 5),
                ("events", ["LinkUp", None]),
                ("join", 5, True),
                ("join", "a", True, []),
                ("join", "a..b", False),
            ):
                async with client.stream("_clients", event, *args) as answer:
                    with pytest.raises(Rejected):
                        await anext(answer)
            for args in ((5, b""), ("news", 5), ([], b"")):
                with pytest.raises(Rejected):
                    await client.call("_clients", "send", *args)
            assert not a._runtime.local("_clients").statistics().restarts
            assert client.connected_to == "a"

    simulate(main, seed=sim_seed)


def test_the_clients_of_a_node_leave_it_patterns_to_join(sim_seed, monkeypatch):
    monkeypatch.setattr("clusterkit.cluster.services.channels.MAX_OF_CLIENTS", 2)

    async def main(sim):
        a = await sim.start("a")
        async with client_of(sim, "a") as client:
            for pattern in ("one", "two", "three"):
                client.channels.join(pattern, print)
            await until(lambda: len(a.channels._receivers.of_clients) == 2)
            await trio.sleep(3)
            assert len(a.channels._receivers.of_clients) == 2
            client.channels.leave(next(iter(a.channels._receivers.of_clients)).pattern)
            await until(lambda: a.channels.members("three"))

    simulate(main, seed=sim_seed)
