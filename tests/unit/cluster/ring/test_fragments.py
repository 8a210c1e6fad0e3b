"""Fragments of gossip messages: splitting, joining, and bounds on what is stored."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from clusterkit.cluster.ring import fragments
from clusterkit.cluster.ring.fragments import Fragments, RingSender
from clusterkit.core.ring.membership import Membership
from clusterkit.values.packed.headers import array_header
from clusterkit.wire import messages as m
from clusterkit.wire.codec import Codec

MESSAGE = ("state", [[1], [], {"x" * 100: 1}, 7], list(range(200)))


class FakeLink:
    """Collects what is posted."""

    name = "b"
    down = full = False
    given_up = None

    def __init__(self, max_message):
        self.max_message = max_message
        self.posted = []

    def post(self, data, kind, about):
        assert (kind, about) == (m.CAST, "_ring")
        self.posted.append(data)

    def wake(self):
        pass


class FakeKernel:
    def __init__(self, link):
        self.codec, self.peers = Codec(1 << 20), {"b": link}

    def link_to(self, name):
        return self.peers[name]


def sender_for(link):
    membership = Membership("a@a:1", incarnation=1, rng=Random(0))
    return RingSender(FakeKernel(link), membership, Counter())


def casts(link):
    """Return the posted casts, decoded: event and arguments."""
    data = array_header(len(link.posted)) + b"".join(link.posted)
    return [(r[m.EVENT], r[m.ARGS]) for r in Codec(1 << 20).decode(data)]


@pytest.mark.parametrize("limit", [128, 200, 300, 400])
def test_fragments_fit_the_peers_limit_and_can_be_joined(limit):
    link, received = FakeLink(limit), Fragments()
    assert sender_for(link).send("ring", "b", MESSAGE)
    assert max(map(len, link.posted)) <= limit
    *before, last = casts(link)
    for event, args in before:
        assert event == "part"
        assert received.add("a", *args) is None
    assert received.add("a", *last[1]) == ("ring", list(MESSAGE))
    assert repr(received) == "<Fragments from 0 peers>"


def test_a_short_message_is_not_split():
    link = FakeLink(4096)
    sender_for(link).send("ring", "b", MESSAGE)
    assert casts(link) == [("gossip", ["ring", list(MESSAGE)])]


def test_a_peer_with_too_small_a_limit_is_logged_once(caplog):
    link = FakeLink(8)
    sender = sender_for(link)
    long = ("state", ["x" * (fragments.MAX_PARTS + 1)])
    assert not sender.send("ring", "b", long)
    assert not sender.send("ring", "b", long)
    assert link.posted == []
    assert sender._dropped == {"unsent": 2}
    assert caplog.text.count("larger max_message") == 1


def test_fragments_of_different_peers_are_kept_apart():
    link, received = FakeLink(200), Fragments()
    sender_for(link).send("ring", "b", MESSAGE)
    found = []
    for _, args in casts(link):
        found += [received.add("a", *args), received.add("c", *args)]
    assert found[-2:] == [("ring", list(MESSAGE))] * 2


def test_a_fragment_out_of_order_discards_the_message():
    link, received = FakeLink(200), Fragments()
    sender_for(link).send("ring", "b", MESSAGE)
    (_, first), (_, second), (_, third), *_ = casts(link)
    for wrong in (third, [second[0] + 1, *second[1:]], [*second[:3], 7]):
        received.add("a", *first)
        with pytest.raises(ValueError, match="fragment"):
            received.add("a", *wrong)
        with pytest.raises(ValueError, match="a fragment is missing"):
            received.add("a", *second)


def test_the_bytes_stored_for_one_peer_are_bounded(monkeypatch):
    monkeypatch.setattr(fragments, "MAX_BYTES", 1000)
    received = Fragments()
    for i in range(10):
        received.add("a", 1, i, 99, bytes(100))
    with pytest.raises(ValueError, match="up to 1000 bytes together"):
        received.add("a", 1, 10, 99, b"x")
    assert repr(received) == "<Fragments from 0 peers>"


def test_another_message_of_a_peer_discards_its_fragments():
    received = Fragments()
    received.add("a", 1, 0, 2, b"x")
    received.forget("a")
    with pytest.raises(ValueError, match="a fragment is missing"):
        received.add("a", 1, 1, 2, b"x")


def test_the_bytes_stored_for_all_peers_are_bounded(monkeypatch):
    monkeypatch.setattr(fragments, "MAX_BEGUN", 1000)
    received = Fragments()
    for i in range(30):
        received.add(f"n{i}", 1, 0, 3, bytes(100))
    assert repr(received) == "<Fragments from 10 peers>"
    with pytest.raises(ValueError, match="a fragment is missing"):
        received.add("n0", 1, 1, 3, b"x")  # the oldest was dropped
    assert received.add("n29", 1, 1, 3, b"x") is None


def test_one_peer_alone_may_exceed_the_bound_for_all(monkeypatch):
    monkeypatch.setattr(fragments, "MAX_BEGUN", 1000)
    received = Fragments()
    for i in range(20):
        assert received.add("a", 1, i, 99, bytes(100)) is None
    assert repr(received) == "<Fragments from 1 peers>"


def test_the_number_of_peers_with_fragments_is_bounded(monkeypatch):
    monkeypatch.setattr(fragments, "MAX_SPEAKERS", 10)
    received = Fragments()
    for i in range(30):
        received.add(f"n{i}", 1, 0, 3, b"")
    assert repr(received) == "<Fragments from 10 peers>"


@pytest.mark.parametrize("wrong", [None, "1", b"x" * 1000, [1], 1.0, True], ids=repr)
def test_the_numbers_of_a_fragment_must_be_integers(wrong):
    for numbers in ([wrong, 0, 2], [1, wrong, 2], [1, 0, wrong]):
        received = Fragments()
        with pytest.raises(ValueError, match="numbers"):
            received.add("a", *numbers, b"x")
        assert repr(received) == "<Fragments from 0 peers>"
