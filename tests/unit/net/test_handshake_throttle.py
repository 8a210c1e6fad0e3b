"""Failed handshakes are throttled by address, but honest nodes always get in."""

from __future__ import annotations

import logging
import ssl
from contextlib import suppress
from random import Random

import pytest
import trio

from clusterkit.errors import NodeDown, WrongCookie
from clusterkit.names import Address
from clusterkit.net.handshake_io import send_all
from clusterkit.net.handshake_throttle import (
    GUESS_RATE,
    GUESSES,
    LUCKY,
    MAX_SOURCES,
    HandshakeThrottle,
    source_of,
)
from clusterkit.net.refusal import REMEDIES
from clusterkit.net.transport import StreamBroken
from clusterkit.testing import MemoryNetwork
from clusterkit.wire.handshake import Dialer, DialRefused, Welcomed
from clusterkit.wire.handshake_messages import Challenge, Hello, Proof
from tests.certificates import files
from tests.unit.nodes import on_network, virtual
from tests.unit.wire.playbook import dialer, listener, script
from tests.waiting import until

from .strangers import stranger


class Unlucky(Random):
    """Never lets a throttled handshake through by chance."""

    def random(self):
        return 1.0


class Clock:
    now = 1000.0

    def __call__(self):
        return self.now


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def throttle(clock):
    return HandshakeThrottle(clock, Unlucky())


def fail(throttle, host, times=GUESSES):
    for _ in range(times):
        throttle.count_failure(host)


# The throttle alone


@pytest.mark.parametrize(
    ("host", "source"),
    [
        ("10.0.0.7", "10.0.0.7"),
        ("::ffff:10.0.0.7", "10.0.0.7"),
        ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"),
        ("2001:db8:1:2::1", "2001:db8:1:2::/64"),
        ("2001:db8:1:3::1", "2001:db8:1:3::/64"),
        ("fe80::1%eth0", "fe80::/64"),
        ("::1", "::/64"),
        ("a-host", "a-host"),
    ],
)
def test_source_of_an_address(host, source):
    assert source_of(host) == source


def test_a_few_failures_have_no_effect(throttle):
    fail(throttle, "10.0.0.7", GUESSES - 1)
    assert throttle.allows("10.0.0.7")


def test_many_failures_throttle_only_their_own_address(throttle):
    fail(throttle, "10.0.0.7")
    assert not throttle.allows("10.0.0.7")
    assert throttle.allows("10.0.0.8")


def test_an_ipv6_network_is_one_source(throttle):
    for number in range(GUESSES):
        throttle.count_failure(f"2001:db8::{number:x}")
    assert not throttle.allows("2001:db8::ffff")
    assert throttle.allows("2001:db8:0:1::1")


def test_failures_are_forgotten_at_a_constant_rate(throttle, clock):
    fail(throttle, "10.0.0.7")
    judged = 0
    for _ in range(100):
        clock.now += 0.05
        if throttle.allows("10.0.0.7"):
            judged += 1
            throttle.count_failure("10.0.0.7")
    assert judged == pytest.approx(5 * GUESS_RATE, abs=2)


def test_the_wait_does_not_grow_with_the_number_of_failures(throttle, clock):
    fail(throttle, "10.0.0.7", 100 * GUESSES)
    clock.now += 1 / GUESS_RATE + 0.01
    assert throttle.allows("10.0.0.7")


def test_some_proofs_of_a_throttled_address_are_checked(clock):
    throttle = HandshakeThrottle(clock, Random(1))
    fail(throttle, "10.0.0.7")
    lucky = sum(throttle.allows("10.0.0.7") for _ in range(10_000))
    assert lucky / 10_000 == pytest.approx(LUCKY, abs=0.02)


def test_the_number_of_remembered_addresses_is_limited(throttle):
    for number in range(3 * MAX_SOURCES):
        fail(throttle, f"host{number}", 2)
    fail(throttle, "busy")
    for number in range(MAX_SOURCES - 1):
        throttle.count_failure(f"more{number}")
    assert len(throttle._buckets) == MAX_SOURCES
    assert not throttle.allows("busy")


# In the handshake


def test_a_throttled_proof_is_not_checked():
    machine = listener()
    machine._should_check = lambda hello, proof: False
    play = script(machine, dialer()).receives(Hello).sends(Challenge)
    play.rejects(Proof, "guessing")
    frame = machine.refuse("guessing", "too many")
    (refused,) = play.partner.receive_data(frame)
    assert refused == DialRefused("guessing", "too many", authentic=False)


# At a node


async def guess(network, times, **how):
    """Try `times` wrong cookies; return the reasons of the refusals."""
    answers = []
    for number in range(times):
        async with stranger(network, "a", name=f"n{number}", **how) as evil:
            evil.dialer = Dialer(evil.dialer.me, b"wrong", bytes(32))
            await evil.hello()
            answers.append((await evil.prove()).reason)
    return answers


@virtual
async def test_most_guesses_are_refused_unchecked(caplog):
    network = MemoryNetwork(Random(0))
    async with on_network(network, "a") as a:
        answers = await guess(network, 200)
        assert set(answers[:GUESSES]) == {"cookie"}
        assert answers.count("guessing") > 100
        assert a.statistics().rejected == {
            "cookie": answers.count("cookie"),
            "guessing": answers.count("guessing"),
        }
        lines = [r.fields for r in caplog.records if r.levelno >= logging.WARNING]
        assert len(lines) <= GUESSES + 1
        (line,) = [fields for fields in lines if fields["reason"] == "guessing"]
        assert (line["peer"], line["address"]) == ("evil", "evil")
        assert line["remedy"] == REMEDIES["guessing"]
        caplog.clear()
        await trio.sleep(61)
        await guess(network, 2 * GUESSES)
        (line,) = [
            r.fields
            for r in caplog.records
            if getattr(r, "fields", {}).get("reason") == "guessing"
        ]
        assert line["more"] == answers.count("guessing") - 1


async def flood(network):
    while True:
        await guess(network, 20)
        await trio.sleep(0.05)


@virtual
async def test_an_honest_node_behind_the_same_address_gets_in():
    network = MemoryNetwork(Random(0))
    async with on_network(network, "a") as a, trio.open_nursery() as nursery:
        nursery.start_soon(flood, network)
        await until(lambda: a.statistics().rejected.get("guessing", 0) > 100)
        async with on_network(network, "evil", name_="honest") as honest:
            assert await honest.meet(a.address)
            assert await honest.ping("a") == "pong"
        nursery.cancel_scope.cancel()


@virtual
async def test_a_node_that_was_connected_before_is_never_throttled():
    network = MemoryNetwork(Random(0))
    async with (
        on_network(network, "a") as a,
        on_network(network, "evil", name_="honest") as honest,
        trio.open_nursery() as nursery,
    ):
        await honest.kernel.connect(a.address)
        a.kernel.acceptor._throttle._rng = Unlucky()
        nursery.start_soon(flood, network)
        await until(lambda: "guessing" in a.statistics().rejected)
        for _ in range(5):
            before = honest.kernel.links()[0].reconnects
            network.cut("a", "evil")
            assert await honest.ping("a") == "pong"
            assert honest.kernel.links()[0].reconnects == before + 1
        nursery.cancel_scope.cancel()


@virtual
async def test_a_known_name_does_not_bypass_the_throttle():
    network = MemoryNetwork(Random(0))
    async with on_network(network, "a") as a, on_network(network, "b") as b:
        await b.kernel.connect(a.address)
        a.kernel.acceptor._throttle._rng = Unlucky()
        answers = []
        for _ in range(2 * GUESSES):
            async with stranger(network, "a", name="b", incarnation=2**62) as evil:
                evil.dialer = Dialer(evil.dialer.me, b"wrong", bytes(32))
                await evil.hello()
                answers.append((await evil.prove()).reason)
        assert answers.count("cookie") == GUESSES
        assert a.kernel.is_connected("b")


@virtual
async def test_guessing_does_not_affect_established_sessions():
    network = MemoryNetwork(Random(0))
    async with (
        on_network(network, "a") as a,
        on_network(network, "evil", name_="honest") as honest,
    ):
        await honest.kernel.connect(a.address)
        assert "guessing" in await guess(network, 2 * GUESSES)
        assert await honest.ping("a") == "pong"
        assert honest.kernel.links()[0].reconnects == 0


@virtual
async def test_a_throttled_node_gets_the_reason():
    network = MemoryNetwork(Random(0))
    async with on_network(network, "a") as a:
        a.kernel.acceptor._throttle._rng = Unlucky()
        await guess(network, GUESSES)
        async with on_network(network, "evil", name_="stale", cookie="old") as stale:
            a.kernel.acceptor._throttle.count_failure("evil")
            with pytest.raises((NodeDown, WrongCookie)) as caught:
                await stale.kernel.connect(a.address)
        assert "cookie" in str(caught.value)


@virtual
async def test_a_correct_proof_is_accepted_soon_after_the_guessing():
    network = MemoryNetwork(Random(0))
    async with on_network(network, "a") as a:
        a.kernel.acceptor._throttle._rng = Unlucky()
        assert (await guess(network, 3 * GUESSES))[-1] == "guessing"
        await trio.sleep(0.2)
        async with stranger(network, "a", name="good") as good:
            await good.hello()
            assert isinstance(await good.prove(), Welcomed)


# TLS handshakes


def client_hello():
    """Return the first TLS message of a dialer without a certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing).do_handshake()
    return outgoing.read()


async def fail_tls_handshakes(network, hello, times):
    """Begin `times` TLS handshakes; return how many were answered."""
    answered = 0
    for _ in range(times):
        stream = await network.host("evil").connect(Address("a", 7022))
        if hello:
            await send_all(stream, hello)
        with trio.move_on_after(0.01), suppress(StreamBroken):
            answered += bool(await stream.receive())
        stream.close()
        await trio.sleep(0.002)
    return answered


@virtual
async def test_most_failing_tls_handshakes_are_not_answered():
    network, hello = MemoryNetwork(Random(0)), client_hello()
    async with on_network(network, "a", tls=files("a")) as a:
        a.kernel.acceptor._tls_throttle._rng = Unlucky()
        seconds = trio.current_time()
        answered = await fail_tls_handshakes(network, hello, 120)
        forgiven = GUESS_RATE * (trio.current_time() - seconds)
        assert GUESSES <= answered <= GUESSES + forgiven + 1 < 60
        async with on_network(network, "b", tls=files("b")) as b:
            await b.kernel.connect(a.address)


@virtual
async def test_an_honest_node_gets_in_despite_failing_tls_handshakes():
    network, hello = MemoryNetwork(Random(0)), client_hello()
    async with (
        on_network(network, "a", tls=files("a")) as a,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(fail_tls_handshakes, network, hello, 10**9)
        await until(lambda: a.kernel.acceptor._tls_throttle.is_throttled("evil"))
        async with on_network(network, "evil", name_="honest", tls=files("b")) as b:
            assert await b.meet(a.address)
        nursery.cancel_scope.cancel()


@virtual
async def test_silent_connections_do_not_count_as_failed_tls_handshakes():
    network = MemoryNetwork(Random(0))
    async with on_network(network, "a", tls=files("a")) as a:
        await fail_tls_handshakes(network, b"", 2 * GUESSES)
        assert not a.kernel.acceptor._tls_throttle.is_throttled("evil")
