"""Discovery by DNS: the system's resolver, and a server for SRV on loopback."""

from __future__ import annotations

import socket
import sys
from contextlib import asynccontextmanager

import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.resolver
import dns.rrset
import pytest
import trio

from clusterkit.discovery import Dns, DnsSrv, dns_srv
from clusterkit.discovery.dns_srv import MAX_TTL, MIN_TTL
from clusterkit.errors import ConfigError
from clusterkit.names import Address
from clusterkit.net.host_lookup import HostLookups

from .surroundings import Node

RECORD = "_cluster._tcp.example.org"


@asynccontextmanager
async def name_server(*records, ttl=60, asked=None):
    """Run a DNS server that always answers with these records; yield its address."""

    async def serve(sock):
        while True:
            data, where = await sock.recvfrom(2048)
            query = dns.message.from_wire(data)
            if asked is not None:
                asked.append(trio.current_time())
            answer = dns.message.make_response(query)
            if records:
                rrset = dns.rrset.from_text(f"{RECORD}.", ttl, "IN", "SRV", *records)
                answer.answer.append(rrset)
            await sock.sendto(answer.to_wire(), where)

    with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as sock:
        await sock.bind(("127.0.0.1", 0))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(serve, sock)
            yield f"127.0.0.1:{sock.getsockname()[1]}"
            nursery.cancel_scope.cancel()


async def test_all_addresses_of_a_name_are_found():
    node = Node()
    await node.run(Dns("127.0.0.1", 7000), lambda: node.found)
    assert list(node.found) == [Address("127.0.0.1", 7000)]


class Resolver(trio.abc.HostnameResolver):
    """Answers with what a function returns for a name."""

    def __init__(self, answer):
        self._answer = answer
        trio.socket.set_custom_hostname_resolver(self)

    async def getaddrinfo(self, host, port, family=0, type=0, proto=0, flags=0):
        hosts = self._answer(host.decode())
        return [(None, None, None, "", (found, port)) for found in hosts]

    async def getnameinfo(self, sockaddr, flags):
        raise NotImplementedError


@pytest.fixture(autouse=True)
def system(monkeypatch):
    """The system knows each name, but those of Consul and the `broken` ones."""
    real = socket.getaddrinfo

    def getaddrinfo(host, port, family=0, type=0, proto=0, flags=0):
        if str(host).endswith((".consul", ".broken")):
            code = socket.EAI_NONAME if host.endswith(".consul") else socket.EAI_AGAIN
            raise socket.gaierror(code, "no address")
        return real(host if flags else "127.0.0.1", port, family, type, proto, flags)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)


async def test_a_failed_query_is_counted_and_repeated():
    def fail(name):
        raise OSError("no such name")

    Resolver(fail)
    node = Node()
    await node.run(Dns("foo", interval=0.01), lambda: node.counted["unresolved"] > 1)
    assert node.logged[0][0] == "unresolved"


async def test_long_and_changing_answers_are_all_used():
    v6 = [f"2001:db8::{i:x}" for i in range(1, 4)]
    v4 = [f"10.0.{i // 250}.{i % 250 + 1}" for i in range(1000)]
    answers = [v6, v4 * 2, []]

    def answer(name):
        assert name == "nodes"
        return answers.pop(0) if answers else []

    Resolver(answer)
    node = Node()
    await node.run(Dns("nodes", interval=0.01), lambda: not answers)
    assert set(node.found) == {Address(host, 7022) for host in v6 + v4}
    assert not node.counted


async def test_srv_records_name_hosts_and_ports():
    node = Node()
    async with name_server("0 5 7022 foo.example.", "9 0 7023 bar.example.") as server:
        await node.run(DnsSrv(RECORD, server=server), lambda: len(node.found) == 2)
    assert set(node.found) == {
        Address("foo.example", 7022),
        Address("bar.example", 7023),
    }


async def test_an_unavailable_service_and_invalid_records_give_no_address():
    node = Node()
    async with name_server("0 0 0 .", "0 0 0 foo.example.") as server:
        source = DnsSrv(RECORD, server=server)
        await node.run(source, lambda: node.counted["invalid_entry"])
    assert not node.found


async def test_an_empty_answer_is_counted():
    node = Node()
    async with name_server() as server:
        await node.run(DnsSrv(RECORD, server=server), lambda: node.counted)
    assert node.counted["unresolved"]


def made(query, *records, code=0, flags=0):
    answer = dns.message.make_response(query)
    answer.set_rcode(code)
    answer.flags |= flags
    answer.answer += [dns.rrset.from_text(*record) for record in records]
    return answer


def srv(*targets, name=f"{RECORD}."):
    return (name, 60, "IN", "SRV", *targets)


def alias(name, target):
    return (name, 60, "IN", "CNAME", target)


@asynccontextmanager
async def odd_server(answer):
    """Run a DNS server on UDP and TCP; `answer(query, over_tcp)` makes its packets."""

    def packets(data, *, over_tcp):
        query = dns.message.from_wire(data)
        return [
            packet if isinstance(packet, bytes) else packet.to_wire(max_size=65_535)
            for packet in answer(query, over_tcp)
        ]

    async def serve(sock):
        while True:
            data, where = await sock.recvfrom(2048)
            for packet in packets(data, over_tcp=False):
                await sock.sendto(packet, where)

    async def talk(stream):
        length = int.from_bytes(await stream.receive_some(2), "big")
        for packet in packets(await stream.receive_some(length), over_tcp=True):
            await stream.send_all(len(packet).to_bytes(2, "big") + packet)
        await stream.receive_some(1)

    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port = listener.socket.getsockname()[1]
    with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as sock:
        await sock.bind(("127.0.0.1", port))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(serve, sock)
            nursery.start_soon(trio.serve_listeners, talk, [listener])
            yield f"127.0.0.1:{port}"
            nursery.cancel_scope.cancel()


MANY = [f"0 0 {7000 + i} h{i}.example." for i in range(1000)]
HELPFUL = {
    "long": lambda query, over_tcp: [
        made(query, srv(*MANY)) if over_tcp else made(query, flags=dns.flags.TC)
    ],
    "aliases": lambda query, _: [
        made(
            query,
            alias(f"{RECORD}.", "x.example."),
            alias("x.example.", "y.example."),
            srv(*MANY, name="y.example."),
        )
    ],
    "forged before": lambda query, _: [
        (query.id ^ 1).to_bytes(2, "big") + made(query, srv(*MANY)).to_wire()[2:],
        made(query, srv(*MANY)),
    ],
}


@pytest.mark.parametrize("how", HELPFUL)
async def test_a_thousand_records_are_found_over_udp_and_tcp(how):
    node = Node()
    async with odd_server(HELPFUL[how]) as server:
        await node.run(DnsSrv(RECORD, server=server), lambda: len(node.found) == 1000)
    assert not node.counted


ZONE = {
    ("a.consul.", "A"): ["10.0.0.2", "10.1.0.2"],
    ("six.consul.", "AAAA"): ["fd00::2"],
    ("group.consul.", "A"): ["224.0.0.1"],
    ("both.example.", "A"): ["10.0.0.3"],
    ("a.broken.", "A"): ["10.0.0.4"],
}


def consul(*targets, adds=False):
    """Give the addresses of `ZONE` with the SRV records, or only when asked for them."""

    def answer(query, _):
        [asked] = query.question
        name, kind = str(asked.name).lower(), asked.rdtype.name
        if kind == "SRV":
            reply = made(query, srv(*(f"0 0 7022 {target}." for target in targets)))
            for (owner, of), hosts in ZONE.items() if adds else ():
                reply.additional.append(dns.rrset.from_text(owner, 5, "IN", of, *hosts))
            return [reply]
        if name.startswith("silent"):
            return []
        if adds or (name, kind) not in ZONE:
            return [made(query)]
        return [made(query, (name, 5, "IN", kind, *ZONE[name, kind]))]

    return odd_server(answer)


async def first_read(source):
    node = Node()
    await node.run(source, lambda: (node.found or node.counted) and not node.is_looking)
    return {address.host for address in node.found}, dict(node.counted)


@pytest.mark.parametrize("adds", [True, False])
@pytest.mark.parametrize(
    ("target", "allow", "hosts"),
    [
        ("a.consul", [], {"10.0.0.2", "10.1.0.2"}),
        ("A.consul", ["*.consul"], {"10.0.0.2", "10.1.0.2"}),
        ("a.consul", ["10.0.0.0/16"], {"10.0.0.2"}),
        ("a.consul", ["b.consul", "10.2.0.0/16"], set()),
        ("six.consul", [], {"fd00::2"}),
        ("group.consul", ["*.consul"], {"group.consul"}),
        ("unknown.consul", [], {"unknown.consul"}),
        ("system.example", [], {"system.example"}),
        ("both.example", ["both.example"], {"both.example"}),  # TLS may check the name
        ("a.broken", [], {"a.broken", "10.0.0.4"}),
    ],
)
async def test_the_server_gives_the_addresses_of_targets(target, allow, hosts, adds):
    async with consul(target, adds=adds) as server:
        found = await first_read(DnsSrv(RECORD, server=server, allow=allow))
    assert found == (hosts, {} if hosts else {"not_allowed": 1})


async def test_a_silent_server_keeps_the_bound_and_loses_no_target(monkeypatch):
    monkeypatch.setattr(dns_srv, "RESOLVE_WITHIN", 0.3)
    targets = {"system.example", *(f"silent{n}.consul" for n in range(40))}
    async with consul(*targets) as server:
        with trio.fail_after(2.5):  # a bound for each query would make it 3 s
            assert await first_read(DnsSrv(RECORD, server=server)) == (targets, {})


async def test_targets_leave_the_last_threads_to_links(monkeypatch):
    monkeypatch.setattr(HostLookups, "are_threads_short", lambda _: True)
    monkeypatch.delattr(HostLookups, "addresses")
    async with consul("both.example") as server:
        hosts, _ = await first_read(DnsSrv(RECORD, server=server))
    assert hosts == {"both.example", "10.0.0.3"}


@pytest.mark.parametrize(("exists", "host"), [(True, "whole"), (False, "searched")])
async def test_the_search_list_follows_the_name_itself(monkeypatch, exists, host):
    def answer(query, _):
        name = str(query.question[0].name)
        if name == f"{RECORD}.svc.":
            return [made(query, srv("0 0 1 searched.", name=name))]
        code = dns.rcode.NXDOMAIN
        return [made(query, srv("0 0 1 whole.")) if exists else made(query, code=code)]

    def configure(resolver, _):
        resolver.nameservers, resolver.port = ["127.0.0.1"], Address.parse(server).port
        resolver.search, resolver.ndots = [dns.name.from_text("svc")], 5

    monkeypatch.setattr(dns.resolver.BaseResolver, "read_resolv_conf", configure)
    async with odd_server(answer) as server:
        assert await first_read(DnsSrv(RECORD)) == ({host}, {})


USELESS = {
    "no such name": lambda query, _: [made(query, code=dns.rcode.NXDOMAIN)],
    "failure": lambda query, _: [made(query, code=dns.rcode.SERVFAIL)],
    "refused": lambda query, _: [made(query, code=dns.rcode.REFUSED)],
    "silence": lambda query, _: [],
    "silence over TCP": lambda query, over_tcp: (
        [] if over_tcp else [made(query, flags=dns.flags.TC)]
    ),
    "garbage": lambda query, _: [query.to_wire()[:2] + b"\x81\x80" + b"\xff" * 50, b""],
    "torn": lambda query, _: [made(query, srv(*MANY[:3])).to_wire()[:-5]],
    "circle": lambda query, _: [
        made(
            query, alias(f"{RECORD}.", "x.example."), alias("x.example.", f"{RECORD}.")
        )
    ],
    "other name": lambda query, _: [made(query, srv(*MANY[:3], name="evil.example."))],
}


@pytest.mark.parametrize("how", USELESS)
async def test_an_unusable_answer_is_counted_and_logged(how, monkeypatch):
    monkeypatch.setattr(dns_srv, "RESOLVE_WITHIN", 0.3)
    node = Node()
    async with odd_server(USELESS[how]) as server:
        source = DnsSrv(RECORD, server=server)
        await node.run(source, lambda: node.counted["unresolved"])
    assert not node.found
    assert [event for event, _ in node.logged] == ["unresolved"]
    assert node.logged[0][1]["error"]


@pytest.mark.parametrize(
    "record", ["a\\ b", "\\000x", "*.example", ".".join(["a" * 60] * 5)]
)
async def test_a_record_with_an_invalid_host_is_skipped(record):
    node, valid = Node(), Address("h.example", 7022)
    async with name_server(f"0 0 1 {record[:250]}.", "9 9 7022 h.example.") as server:
        await node.run(DnsSrv(RECORD, server=server), lambda: valid in node.found)
    assert valid in node.found


@pytest.mark.parametrize("server", ["localhost", "ns.example:53", "", 5, "::1:x"])
def test_a_name_server_must_be_an_ip_address(server):
    with pytest.raises(ConfigError):
        DnsSrv(RECORD, server=server)


@pytest.mark.parametrize("server", ["::1", "[::1]:5353", "10.0.0.53", "10.0.0.53:5353"])
def test_a_name_server_may_have_a_port(server):
    assert DnsSrv(RECORD, server=server)._server.port in {53, 5353}


@pytest.mark.parametrize(
    ("ttl", "pause"),
    [(0, MIN_TTL), (60, 60), (99_999, MAX_TTL)],
    ids=["short", "fair", "long"],
)
async def test_the_query_is_repeated_after_the_ttl(monkeypatch, ttl, pause):
    pauses = []

    async def refresh(self, seconds):
        pauses.append(seconds)
        await trio.sleep_forever()

    monkeypatch.setattr("clusterkit.discovery.Surroundings.refresh", refresh)
    node = Node()
    async with name_server("0 0 7022 foo.example.", ttl=ttl) as server:
        await node.run(DnsSrv(RECORD, server=server), lambda: pauses)
    assert pauses == [pause]


def test_without_dnspython_the_error_says_what_to_install(monkeypatch):
    monkeypatch.setitem(sys.modules, "dns.asyncresolver", None)
    with pytest.raises(
        ConfigError, match=r"needs dnspython, .* -m pip install dnspython"
    ):
        DnsSrv(RECORD)
