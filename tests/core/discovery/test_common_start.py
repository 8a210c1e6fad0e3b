"""Nodes that start together find each other within seconds, with the defaults."""

from __future__ import annotations

import json
from contextlib import nullcontext

import dns.message
import dns.resolver
import dns.rrset
import pytest
import trio

from clusterkit.discovery import DnsSrv, MasterList, master_list
from clusterkit.discovery.http import ServerResponse
from clusterkit.events import MemberBack, MemberDown, MemberLeft
from clusterkit.testing.sim import PORT, simulate
from tests.core.httpcluster.http_world import HttpWorld, formed, sees, until, url
from tests.sim.rings import listening, members

from .directory import united

LIST = "http://list.example/nodes"


class ListServer:
    """Keeps one version of a master list. Its answers take a while."""

    def __init__(self):
        self.body, self.version, self.status, self.reads = b"[]", 0, 200, 0

    async def get(self):
        self.reads += 1
        answer = ServerResponse(self.status, str(self.version), self.body)
        await trio.sleep(0.1)
        return answer

    async def put(self, body, condition):
        if condition["If-Match"] != str(self.version):
            return ServerResponse(412, None, b"")
        self.body, self.version = body, self.version + 1
        return ServerResponse(200, None, b"")

    def list_former(self, sim, entries):
        seen = {"seen": int(sim.wall()) - 600}
        self.body = json.dumps([entry | seen for entry in entries]).encode()


@pytest.fixture
def server(monkeypatch):
    server = ListServer()
    monkeypatch.setattr(master_list, "open_http", lambda *_: nullcontext(server))
    return server


def over_http(main, seed):
    async def in_world(sim):
        async with trio.open_nursery() as nursery:
            await main(HttpWorld(sim, nursery))
            nursery.cancel_scope.cancel()

    simulate(in_world, seed=seed)


def test_nodes_that_are_listed_just_after_their_start_meet(sim_seed, directory):
    async def main(sim):
        await directory.start(sim, "")
        if directory.way == "seeds":
            directory.names = "abc"
        for name in "abc":
            await sim.start(name, **directory.options(name))
        await trio.sleep(0.5)
        directory.names = "abc"
        directory.publish()
        for name in "abc":
            sim.network.alias(name, f"{name}.lan")
        await united(sim, "abc", seconds=3)

    simulate(main, seed=sim_seed)


def test_two_groups_meet_before_their_srv_records_expire(sim_seed):
    class Records(DnsSrv):
        async def _ask(self):
            query = dns.message.make_query("nodes.", "SRV")
            question, response = query.question[0], dns.message.make_response(query)
            key = question.name, question.rdtype, question.rdclass
            answer = dns.resolver.Answer(*key, response)
            rows = (f"0 0 {PORT} {host}." for host in self.hosts)
            answer.rrset = dns.rrset.from_text("nodes.", 300, "IN", "SRV", *rows)
            return answer

    async def main(sim):
        for group in ("ab", "cd"):
            source = Records("nodes")
            source.hosts = group
            for name in group:
                await sim.start(name, discover=source)
            await united(sim, group, seconds=3)
        source.hosts = "abcd"
        await united(sim, "abcd", seconds=3)

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("former", [0, 300])
@pytest.mark.parametrize("status", [200, 503])
def test_nodes_that_list_themselves_meet(sim_seed, server, former, status):
    async def main(sim):
        hosts = {f"old{n}" for n in range(former)}
        server.list_former(
            sim, ({"id": h, "host": h, "port": 1} for h in sorted(hosts))
        )
        for host in sorted(hosts):
            sim.network.host(host)
            sim.network.crash(host, silent=True)
        server.status = status
        source = MasterList(LIST, upload=True)
        nodes = [await sim.start(name, discover=source) for name in "abc"]
        await trio.sleep(0.5)
        server.status = 200
        await until(lambda: all(members(node) == "abc" for node in nodes), 5)

    simulate(main, seed=sim_seed)


def test_the_reads_of_a_list_slow_down_to_its_interval(server):
    async def main(sim):
        await sim.start("a", discover=MasterList(LIST, interval=20))
        await trio.sleep(100)
        early = server.reads
        await trio.sleep(100)
        assert early < 25
        assert 4 <= server.reads - early <= 6

    simulate(main)


@pytest.mark.parametrize("former", [0, 100, 1500])
def test_nodes_that_list_themselves_meet_over_http(sim_seed, server, former):
    async def main(world):
        names = [f"old{n}" for n in range(former)]
        server.list_former(world.sim, ({"id": n, "url": url(n)} for n in names))
        world.hangs.update(names)
        source = MasterList(LIST, upload=True)
        nodes = [await world.start(name, master_list=source) for name in "abcd"]
        await until(lambda: all(sees(node, "abcd") for node in nodes), 15)

    over_http(main, sim_seed)


@pytest.mark.parametrize("end", ["stop", "crash"])
def test_a_seed_over_http_is_found_after_many_members_have_gone(sim_seed, end):
    async def main(world):
        await formed(world, 3)
        for number in range(15):
            await world.start(f"w{number}", seeds=[url("n0")])
            await trio.sleep(1)
            await getattr(world, end)(f"w{number}")
        await world.stop("n0")
        await trio.sleep(40)
        seed = await world.restart("n0")
        await until(lambda: sees(seed, ["n0", "n1", "n2"]), 3)

    over_http(main, sim_seed)


@pytest.mark.parametrize(
    ("end", "event"), [("crash", MemberDown), ("stop", MemberLeft)]
)
def test_a_quick_restart_over_http_has_its_events(sim_seed, end, event):
    async def main(world):
        _, observer, _ = await formed(world, 3)
        async with listening(observer, MemberDown, MemberLeft, MemberBack) as events:
            await getattr(world, end)("n2")
            await world.restart("n2")
            await trio.sleep(20)
        assert events == [event("n2"), MemberBack("n2")]

    over_http(main, sim_seed)
