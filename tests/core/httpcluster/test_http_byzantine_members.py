"""Byzantine members of an HTTP cluster cannot do lasting damage."""

from __future__ import annotations

import pytest
import trio

from clusterkit.events import MemberDown
from clusterkit.wire.http_message import MAX_TIME, PeerAnswer, read_request
from tests.sim.rings import listening

from .http_byzantine_member import ByzantineMember, encoded
from .http_world import formed, run_world, sees, until, url


def introduced(world, node, byzantine, *, at=None):
    """Announce a Byzantine member to a node, with its URL."""
    world.stand_ins[byzantine.name] = byzantine
    place = {"url": at or url(byzantine.name), "monitor": True}
    tell(node, byzantine, {"_http": place})


def tell(node, byzantine, state, *, version=1, beat=1):
    """Send a node the Byzantine member's own keys and heartbeat."""
    byzantine.ask(node, "compare", {byzantine.name: [1, beat]}, 0)
    changes = [
        [key, version + i, encoded(value)]
        for i, (key, value) in enumerate(state.items())
    ]
    part = [byzantine.name, 1, 0, version + len(changes) - 1, 0, changes]
    response, _ = byzantine.ask(node, "exchange", {}, [part], {})
    assert response.status == 200


@pytest.mark.parametrize("time_ms", [0, 2**62, 2**63, 2**64 - 1])
def test_a_false_clock_does_no_harm(time_ms):
    async def scenario(world):
        (a,) = await formed(world, 1)
        byzantine = ByzantineMember()
        byzantine.time_ms = time_ms
        introduced(world, a, byzantine)
        await trio.sleep(30)
        assert (len(byzantine.requests) > 5) == (time_ms <= MAX_TIME)
        assert a.members.alive() == ("n0",)

    run_world(scenario)


def test_an_answer_with_data_to_a_question_for_the_name_is_rejected():
    class Eager(ByzantineMember):
        def gossip(self, data, source):
            request = read_request(self._keys.open(data)[0])
            self.requests.append(request.receiver)
            body = encoded([{"invented": [5, 5]}, None])
            return self._reply(200, PeerAnswer(request.nonce, self.time_ms, body))

    async def scenario(world):
        world.stand_ins["byzantine"] = byzantine = Eager()
        a = await world.start("a", seeds=[url("byzantine")])
        await trio.sleep(30)
        assert set(byzantine.requests) == {""}
        assert a.refused["answer"] == len(byzantine.requests) > 5
        assert a.members.alive() == ("a",)

    run_world(scenario)


def test_another_node_at_a_members_url_does_not_keep_it_alive():
    async def scenario(world):
        a = await world.start("a")
        byzantine = ByzantineMember(
            "other", answer=lambda *_: [{"other": [9, 9**9]}, None]
        )
        introduced(world, a, byzantine)
        byzantine.name = "another"
        await trio.sleep(10)
        assert byzantine.requests  # the node first asks for its name
        assert a.members.state("other") == "alive"
        await trio.sleep(60)
        assert a.members.state("other") == "dead"

    run_world(scenario)


def test_slow_and_endless_answers_do_not_delay_others():
    async def scenario(world):
        a, b = await formed(world, 2, monitors=0)
        await trio.sleep(3)
        others = []
        for number in range(8):
            byzantine = Endless(f"byzantine{number}")
            world.slow[byzantine.name] = 4.5
            others.append(byzantine)
            introduced(world, a, byzantine)
            introduced(world, b, byzantine)
        before = len(world.posted)
        async with listening(a, MemberDown) as received:
            for beat in range(2, 150):
                for byzantine in others:
                    for node in (a, b):
                        byzantine.ask(node, "compare", {byzantine.name: [1, beat]}, 0)
                await trio.sleep(1)
        assert received == []
        to_b = [to for _, to, _ in world.posted[before:] if to.startswith(url("n1"))]
        assert len(to_b) > 30
        assert sum(len(byzantine.requests) for byzantine in others) > 30

    run_world(scenario)


def test_a_thousand_invented_names_keep_no_node_out():
    async def scenario(world):
        nodes = await formed(world, 3, monitors=0)
        names = [node.name for node in nodes]
        byzantine = ByzantineMember()
        for beat in range(1, 20):
            beats = {f"x{number}": [1, beat] for number in range(997)}
            for node in nodes:
                byzantine.ask(node, "compare", beats, 0)
            await trio.sleep(1)
        assert all(len(node.members.all()) > 900 for node in nodes)
        x = await world.start("x", seeds=[url("n0")])
        nodes.append(x)
        names.append("x")
        await until(lambda: all(sees(node, names) for node in nodes), 90)
        assert all(len(node.members.all()) <= 1000 for node in nodes)

    run_world(scenario)


@pytest.mark.parametrize(
    "claim", [[1, 2**62], [2**50, 1], [2**62 - 1, 2**62], [2**62, 1], [2**62, 2**62]]
)
def test_false_heartbeats_of_others_are_corrected(sim_seed, claim):
    async def scenario(world):
        nodes = await formed(world, 3, monitors=0)
        names = [node.name for node in nodes]
        byzantine = ByzantineMember()
        for _ in range(5):
            for node in nodes:
                byzantine.ask(node, "compare", dict.fromkeys(names, claim), 0)
            await trio.sleep(0.3)
        for seconds in (20, 60, 60):
            await trio.sleep(seconds)
            assert all(sees(node, names) for node in nodes)
        for node in nodes:
            node.state.set("key", "true")
        await until(lambda: all(has_all_keys(node, names) for node in nodes))

    run_world(scenario, sim_seed)


@pytest.mark.parametrize("incarnation", [2**50, 2**62 - 1, 2**62])
@pytest.mark.parametrize("version", [1, 2**61 + 5, 2**62])
def test_false_keys_of_others_are_corrected(sim_seed, incarnation, version):
    async def scenario(world):
        nodes = await formed(world, 3, monitors=0)
        names = [node.name for node in nodes]
        byzantine = ByzantineMember()
        byzantine.ask(nodes[0], "compare", {"byzantine": [1, 1]}, 0)
        false_keys = {
            "_status": "ending",
            "_http": {"url": "http://10.0.0.1"},
            "key": 0,
        }
        changes = [
            [key, version - 2 + i, encoded(value)]
            for i, (key, value) in enumerate(false_keys.items())
            if version - 2 + i > 0
        ]
        for name in names[1:]:
            part = [name, incarnation, 0, version, 0, changes]
            byzantine.ask(nodes[0], "exchange", {}, [part], {})
        for node in nodes:
            node.state.set("key", "true")
        await until(lambda: all(has_all_keys(node, names) for node in nodes))
        await until(lambda: all(sees(node, names) for node in nodes))
        places = [{m.id: m.url for m in node.members.all()} for node in nodes]
        assert all(row[name] == url(name) for row in places for name in names)

    run_world(scenario, sim_seed)


def has_all_keys(node, names):
    return all(node.state.value(name, "key") == "true" for name in names)


class Endless(ByzantineMember):
    """Claims new changes of its own keys at each step."""

    def __init__(self, name):
        super().__init__(name, self._tell)
        self.version = 1

    def _tell(self, event, args):
        if event == "compare":
            self.version += 1
            return [{}, {self.name: [1, self.version, 0, 0]}]
        place = {"url": url(self.name), "monitor": False}
        changes = [["_http", self.version, encoded(place)]]
        return [{}, [[self.name, 1, 0, self.version, 0, changes]]]
