"""Tests of requests over HTTP: format, signature, and which are accepted."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from itertools import count

import pytest
from hypothesis import given, strategies as st

from clusterkit.errors import ConfigError
from clusterkit.wire import http_verifier
from clusterkit.wire.http_message import (
    MAX_HEAD,
    MAX_TIME,
    HttpKeys,
    PeerAnswer,
    PeerRequest,
    PeerStatement,
    read_request,
)
from clusterkit.wire.http_verifier import (
    WINDOW,
    Accepted,
    Rejection,
    RemoteNode,
    RequestVerifier,
)

OLD, NEW = bytes(32), b"\x01" * 32
KEYS = HttpKeys([OLD])
LIFE, NONCE = b"L" * 16, b"N" * 16
URL = "https://bar.example/x"
NOW = 1_000.0
REQUEST = PeerRequest("ring", "foo", "bar", LIFE, int(NOW * 1000), NONCE, b"body")
NAMES = st.text("abcXYZ019_.-", min_size=1, max_size=128).filter(
    lambda t: t[0].isalnum()
)
U64 = st.integers(0, 2**64 - 1)
SIXTEEN = st.binary(min_size=16, max_size=16)


def verifier(ring="ring", name="bar", life=LIFE):
    return RequestVerifier(ring, name, life, URL)


def heard(request=REQUEST, keys=KEYS, now=NOW, by=None):
    return (by or verifier()).verify(KEYS.seal(request), keys, now)


@given(NAMES, NAMES, NAMES | st.just(""), SIXTEEN, U64, SIXTEEN, st.binary())
def test_every_request_survives_a_round_trip(ring, foo, bar, life, time, nonce, body):
    request = PeerRequest(ring, foo, bar, life, time, nonce, body)
    sealed = KEYS.seal(request)
    assert len(sealed) <= MAX_HEAD + len(body)
    signed, key = KEYS.open(sealed)
    assert (read_request(signed), key) == (request, 0)


@given(SIXTEEN, st.integers(0, MAX_TIME), st.binary(), SIXTEEN, NAMES)
def test_every_reply_survives_a_round_trip(nonce, time, body, life, name):
    for reply in (
        PeerAnswer(nonce, time, body),
        PeerStatement(nonce, time, life, name, URL),
    ):
        assert KEYS.open_reply(KEYS.seal_reply(reply, 0), nonce) == reply


@given(st.integers(0, 2**64 - 1), st.floats(0, 1e9))
def test_no_time_in_a_reply_prevents_the_next_request(time, now):
    known = RemoteNode()
    for reply in (
        PeerAnswer(NONCE, time, b""),
        PeerStatement(NONCE, time, LIFE, "bar", ""),
    ):
        with suppress(ConfigError):
            known.handle_reply(KEYS.open_reply(KEYS.seal_reply(reply, 0), NONCE), 0.0)
        assert KEYS.seal(known.request("ring", "foo", NONCE, b"", now))


def test_the_bytes_match_the_protocol_page():
    sealed = KEYS.seal(REQUEST)
    head = b"ckh\x01\x00" + LIFE + (1_000_000).to_bytes(8) + NONCE
    assert sealed[:-32] == head + b"\x04ring\x03foo\x03bar" + b"body"


@given(st.data())
def test_a_request_with_one_bit_changed_is_forged(data):
    sealed = bytearray(KEYS.seal(REQUEST))
    bit = data.draw(st.integers(0, 8 * len(sealed) - 1))
    sealed[bit // 8] ^= 1 << bit % 8
    assert verifier().verify(bytes(sealed), KEYS, NOW) == Rejection("forged")


@given(st.data())
def test_a_request_cut_short_is_forged(data):
    sealed = KEYS.seal(REQUEST)
    end = data.draw(st.integers(0, len(sealed) - 1))
    assert verifier().verify(sealed[:end], KEYS, NOW) == Rejection("forged")


@given(st.binary())
def test_garbage_is_forged(garbage):
    assert verifier().verify(garbage, KEYS, NOW) == Rejection("forged")


@given(st.binary())
def test_authentic_but_malformed_messages_raise_nothing_unexpected(body):
    # Sign arbitrary bytes with the right key.
    sealed = body + KEYS._asking[0].tag(body)
    result = verifier().verify(sealed, KEYS, NOW)
    assert isinstance(result, Rejection)
    answered = body + KEYS._answering[0].tag(body)
    with suppress(ConfigError):  # the only error allowed
        KEYS.open_reply(answered, NONCE)


def test_requests_and_answers_cannot_replace_each_other():
    answer = KEYS.seal_reply(PeerAnswer(NONCE, 0, b""), 0)
    assert verifier().verify(answer, KEYS, NOW) == Rejection("forged")
    assert KEYS.open_reply(KEYS.seal(REQUEST), NONCE) is None


def test_an_answer_to_another_request_is_ignored():
    answer = KEYS.seal_reply(PeerAnswer(b"M" * 16, 0, b""), 0)
    assert KEYS.open_reply(answer, NONCE) is None


def test_a_request_is_accepted_once():
    bar = verifier()
    assert heard(by=bar) == Accepted(REQUEST, 0)
    assert heard(by=bar) == Rejection("replayed")
    again = replace(REQUEST, nonce=b"M" * 16)
    assert heard(again, by=bar) == Accepted(again, 0)


@given(st.floats(0, 10 * WINDOW), st.floats(-WINDOW, WINDOW))
def test_no_request_is_ever_accepted_twice(later, skew):
    bar, request = verifier(), replace(REQUEST, time_ms=int((NOW + skew) * 1000))
    assert isinstance(heard(request, by=bar), Accepted)
    assert isinstance(heard(request, by=bar, now=NOW + later), Rejection)


@pytest.mark.parametrize(
    ("mistake", "reason"),
    [
        ({"receiver": ""}, "unnamed"),
        ({"receiver": "baz"}, "misdirected"),
        ({"life": b"K" * 16}, "life"),
        ({"time_ms": int((NOW - WINDOW - 0.1) * 1000)}, "clock"),
        ({"time_ms": int((NOW + WINDOW + 0.1) * 1000)}, "clock"),
        ({"time_ms": 2**64 - 1}, "clock"),
    ],
)
def test_a_request_with_a_wrong_receiver_life_or_time_gets_a_statement(mistake, reason):
    statement = PeerStatement(NONCE, int(NOW * 1000), LIFE, "bar", URL)
    assert heard(replace(REQUEST, **mistake)) == Rejection(reason, statement, 0)


def test_an_accepted_request_is_refused_by_other_nodes_and_processes():
    assert isinstance(heard(), Accepted)
    assert heard(by=verifier(name="baz")).reason == "misdirected"
    assert heard(by=verifier(life=b"M" * 16)).reason == "life"


def test_a_request_of_another_ring_gets_no_statement():
    for receiver in ("bar", "", "baz"):
        request = replace(REQUEST, ring="other", receiver=receiver)
        assert heard(request) == Rejection("ring")


def test_another_node_of_the_same_name_is_refused():
    assert heard(replace(REQUEST, sender="bar")) == Rejection("name_taken")


def test_requests_are_refused_while_no_more_can_be_remembered(monkeypatch):
    monkeypatch.setattr(http_verifier, "MAX_NONCES", 3)
    bar = verifier()
    for number in range(3):
        one = replace(REQUEST, nonce=bytes([number]) * 16)
        assert isinstance(heard(one, by=bar), Accepted)
    assert heard(by=bar) == Rejection("full")
    assert heard(one, by=bar) == Rejection("replayed")
    later = NOW + 2 * WINDOW + 0.002
    fresh = replace(REQUEST, time_ms=int(later * 1000))
    assert isinstance(heard(fresh, by=bar, now=later), Accepted)


def test_a_request_is_answered_under_the_cookie_that_signed_it():
    both, old, new = HttpKeys([NEW, OLD]), HttpKeys([OLD]), HttpKeys([NEW])
    for keys, number in ((old, 1), (new, 0)):
        result = verifier().verify(keys.seal(REQUEST), both, NOW)
        assert result == Accepted(REQUEST, number)
        answer = PeerAnswer(NONCE, 5, b"yes")
        assert keys.open_reply(both.seal_reply(answer, result.key), NONCE) == answer
    assert verifier().verify(old.seal(REQUEST), new, NOW) == Rejection("forged")


# The sender.


NONCES = count()


def conversation(bar, remote_node, skew=0.0):
    """Send requests until one is accepted; return the reasons of the refusals."""
    reasons = []
    while len(reasons) < 5:
        nonce = next(NONCES).to_bytes(16)
        request = remote_node.request("ring", "foo", nonce, b"body", NOW)
        result = bar.verify(KEYS.seal(request), KEYS, NOW + skew)
        if isinstance(result, Accepted):
            answer = PeerAnswer(nonce, int((NOW + skew) * 1000), b"yes")
            assert result.request.body == b"body"
            assert remote_node.handle_reply(answer, NOW) == b"yes"
            return reasons
        reasons.append(result.reason)
        assert remote_node.handle_reply(result.statement, NOW) is None
    raise AssertionError(reasons)


@pytest.mark.parametrize("skew", [0.0, 3 * 3600.0, 1e9, -400.0])
def test_clocks_may_differ_by_hours(skew):
    bar, remote_node = verifier(), RemoteNode()
    assert conversation(bar, remote_node, skew) == ["unnamed"]
    assert conversation(bar, remote_node, skew) == []
    assert conversation(bar, remote_node, skew - 500) == ["clock"]


def test_a_request_to_an_unknown_node_has_no_body():
    request = RemoteNode().request("ring", "foo", NONCE, b"secret", NOW)
    assert (request.receiver, request.body) == ("", b"")


def test_a_restarted_or_replaced_receiver_costs_one_more_request():
    remote_node = RemoteNode()
    conversation(verifier(), remote_node)
    assert conversation(verifier(life=b"M" * 16), remote_node) == ["life"]
    assert conversation(verifier(name="baz"), remote_node) == ["misdirected"]
    assert remote_node.name == "baz"
