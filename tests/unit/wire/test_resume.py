"""Tests of conversations: numbering, acknowledgements, and resuming.

`Pair` holds the conversations of two nodes, without sessions or bytes. Frames are lists
of entries, which a test delivers or not.
"""

from __future__ import annotations

from itertools import count

import pytest

from clusterkit.errors import ProtocolError
from clusterkit.wire import messages as m
from clusterkit.wire.handshake_messages import Proof, Welcome
from clusterkit.wire.resume import Conversations, Outgoing
from tests.promises import Promise

from .playbook import TERMS, entry


def frame(*numbers, size=10):
    return [entry(n, size=size) for n in numbers]


def sent(*frames):
    """Return an outgoing conversation that has sent these frames."""
    outgoing = Outgoing(1)
    for entries in frames:
        outgoing.number(entries, sum(len(data) for data, _, _ in entries))
    return outgoing


def resent(outgoing):
    frames = []
    while outgoing.resend:
        frames.append([about for _, _, about in outgoing.next_resend()])
    return frames


def remembered(outgoing):
    return [item.about for item in outgoing.unfinished()]


# Numbers and acknowledgements.


def test_records_are_numbered_without_gaps():
    outgoing = sent(frame(1, 2), frame(3))
    assert (outgoing.sent, outgoing.acked, outgoing.unacked) == (3, 0, 3)
    assert outgoing.unacked_bytes == 30


@pytest.mark.parametrize("number", range(6))
def test_an_ack_forgets_exactly_the_acknowledged_records(number):
    outgoing = sent(frame(1, 2), frame(3), frame(4, 5))
    outgoing.ack(number)
    assert remembered(outgoing) == list(range(number + 1, 6))
    assert (outgoing.unacked, outgoing.unacked_bytes) == (5 - number, 50 - 10 * number)


def test_acks_are_cumulative():
    outgoing = sent(frame(1, 2), frame(3, 4, 5))
    for number in (1, 1, 2, 4, 5):
        outgoing.ack(number)
    assert (outgoing.acked, remembered(outgoing)) == (5, [])


@Promise("undelivered-event")
def test_a_partly_acknowledged_frame_counts_its_remaining_bytes():
    outgoing = sent([entry(1, size=5), entry(2, size=70), entry(3, size=900)])
    outgoing.ack(1)
    assert outgoing.unacked_bytes == 970


@pytest.mark.parametrize("number", [1, 4])
def test_an_ack_out_of_range_is_a_protocol_error(number):
    outgoing = sent(frame(1, 2), frame(3))
    outgoing.ack(2)
    with pytest.raises(ProtocolError):
        outgoing.ack(number)
    assert (outgoing.acked, outgoing.unacked, remembered(outgoing)) == (2, 1, [3])


# Resending.


@pytest.mark.parametrize(
    ("received", "expected"),
    [
        (0, [[1, 2], [3], [4, 5]]),
        (1, [[2], [3], [4, 5]]),
        (3, [[4, 5]]),
        (4, [[5]]),
        (5, []),
    ],
)
def test_missing_records_are_sent_again_in_order(received, expected):
    outgoing = sent(frame(1, 2), frame(3), frame(4, 5))
    outgoing.resume(received)
    assert resent(outgoing) == expected
    assert outgoing.sent == 5


@pytest.mark.parametrize("received", [1, 6])
def test_resuming_at_an_impossible_number_is_a_protocol_error(received):
    outgoing = sent(frame(1, 2), frame(3), frame(4, 5))
    outgoing.ack(2)
    with pytest.raises(ProtocolError):
        outgoing.resume(received)
    assert remembered(outgoing) == [3, 4, 5]
    assert not outgoing.resend


def test_records_not_yet_sent_again_cannot_be_acknowledged():
    outgoing = sent(frame(1, 2), frame(3))
    outgoing.resume(0)
    outgoing.next_resend()
    outgoing.ack(2)
    with pytest.raises(ProtocolError):
        outgoing.ack(3)


def test_a_second_cut_while_resending_resumes_at_the_new_number():
    outgoing = sent(frame(1, 2), frame(3), frame(4))
    outgoing.resume(1)
    outgoing.next_resend()
    outgoing.resume(2)
    assert resent(outgoing) == [[3], [4]]


def test_a_frame_acked_in_part_while_resending_is_not_sent_twice():
    outgoing = sent(frame(1, 2, 3), frame(4))
    outgoing.resume(0)
    assert [item[2] for item in outgoing.next_resend()] == [1, 2, 3]
    outgoing.ack(2)
    assert resent(outgoing) == [[4]]
    assert remembered(outgoing) == [3, 4]


def test_new_records_follow_the_resent_ones():
    outgoing = sent(frame(1))
    outgoing.resume(0)
    resent(outgoing)
    outgoing.number(frame(2), 10)
    outgoing.ack(2)
    assert (outgoing.sent, outgoing.unacked) == (2, 0)


# Settling conversations in the handshake: section 6 of the protocol.


class Side:
    """One incarnation of a node, with its conversations."""

    def __init__(self, incarnation):
        self.incarnation = incarnation
        self.conversations = Conversations()


class Pair:
    def __init__(self):
        self.ids = count(1_000)
        self.sides = {"a": Side(11), "b": Side(22)}
        self.got = []
        self.lost = []
        self.dropped = []
        self.new = {}

    def __getitem__(self, name):
        return self.sides[name].conversations

    def fresh(self):
        return next(self.ids)

    def proof(self, dialer):
        offer = self[dialer].offer(self.fresh())
        return Proof(
            **TERMS,
            mine=offer.mine,
            fresh=offer.fresh,
            yours=offer.other,
            received=offer.received,
        )

    def welcome(self, dialer, proof):
        """Let the listener process a Proof; return its Welcome."""
        listener = "ab".replace(dialer, "")
        incarnation = self.sides[dialer].incarnation
        resume, failed = self[listener].accept(proof, incarnation, self.fresh())
        self.note(listener, failed)
        terms = {"mine": resume.mine, "held": resume.other, "received": resume.received}
        return Welcome(**TERMS, **terms)

    def conclude(self, dialer, welcome):
        listener = "ab".replace(dialer, "")
        incarnation = self.sides[listener].incarnation
        self.note(dialer, self[dialer].conclude(welcome, incarnation))

    def connect(self, dialer="a"):
        self.conclude(dialer, self.welcome(dialer, self.proof(dialer)))
        return self

    def note(self, name, failed):
        self.new[name] = failed.peer_is_new
        if name == "a":
            self.lost += [item.about for item in failed.lost]
            self.dropped += [item.about for item in failed.dropped]

    def queue(self, *items, by="a"):
        for item in items:
            self[by].outbox.append(*item)

    def send(self, by="a"):
        """Put the queued records into a frame; return it."""
        entries, size = self[by].outbox.take(2**16, 100)
        self[by].outgoing.number(entries, size)
        return entries

    def take(self, entries, to="b"):
        """Deliver a frame to the other side."""
        self[to].received += len(entries)
        self.got += [about for _, _, about in entries]

    def ack(self, to="a"):
        other = "ab".replace(to, "")
        self[to].outgoing.ack(self[other].received)

    def quiesce(self):
        """Deliver and acknowledge everything that side `a` still has."""
        outgoing = self["a"].outgoing
        while outgoing.resend:
            self.take(outgoing.next_resend())
        self.take(self.send())
        self.ack()

    def restart(self, name):
        self.sides[name] = Side(self.sides[name].incarnation + 1)

    def lose(self, name):
        self.note(name, self[name].lose())


EITHER = pytest.mark.parametrize("dialer", ["a", "b"])


@EITHER
def test_the_first_handshake_gives_each_side_a_conversation(dialer):
    pair = Pair().connect(dialer)
    assert pair["a"].outgoing.id == pair["b"].incoming != 0
    assert pair["b"].outgoing.id == pair["a"].incoming != 0
    assert pair["a"].outgoing.id != pair["b"].outgoing.id
    assert (pair["a"].incarnation, pair["b"].incarnation) == (22, 11)


@EITHER
def test_later_handshakes_resume_both_conversations(dialer):
    pair = Pair().connect("a")
    ids = pair["a"].outgoing.id, pair["b"].outgoing.id
    pair.connect(dialer)
    assert (pair["a"].outgoing.id, pair["b"].outgoing.id) == ids
    assert pair.new == {"a": False, "b": False}


def test_a_listener_that_resumes_both_conversations_has_raised_its_incarnation():
    pair = Pair().connect("a")
    pair.queue(entry(1))
    pair.take(pair.send())
    welcome = pair.welcome("a", pair.proof("a"))
    pair.sides["b"].incarnation += 5
    pair.conclude("a", welcome)
    assert pair["a"].incarnation == pair.sides["b"].incarnation
    assert (pair.new["a"], pair.lost) == (False, [])
    pair.quiesce()
    assert pair.got == [1]


@EITHER
def test_records_queued_before_the_first_handshake_are_sent(dialer):
    pair = Pair()
    pair.queue(entry(1))
    pair.connect(dialer).quiesce()
    assert pair.got == [1]


# For each event, and each progress of one cast from `a`: how often `b` receives it in
# the end, and what is reported to `a`.
ONCE, NEVER = ([1], "nothing"), ([], "nothing")
PROGRESS = ["unsent", "unacked", "ack lost", "acked"]
TABLE = {
    "neither": [ONCE, ONCE, ONCE, ONCE],
    "a restarted": [NEVER, NEVER, ONCE, ONCE],
    "b restarted": [ONCE, ([], "lost"), ([1], "lost"), ONCE],
    "both restarted": [NEVER, NEVER, ONCE, ONCE],
    "a lost state": [([], "dropped"), ([], "lost"), ([1], "lost"), ONCE],
    "b lost state": [ONCE, ([], "lost"), ([1], "lost"), ONCE],
    "both lost state": [([], "dropped"), ([], "lost"), ([1], "lost"), ONCE],
}
CELLS = [
    pytest.param(event, progress, *cell, id=f"{event}-{progress}")
    for event, row in TABLE.items()
    for progress, cell in zip(PROGRESS, row, strict=True)
]


def bring_to(pair, progress):
    """Bring one cast from `a` as far as `progress`, then cut the connection."""
    pair.connect()
    pair.queue(entry(1))
    if progress != "unsent":
        entries = pair.send()
        if progress != "unacked":
            pair.take(entries)
            if progress == "acked":
                pair.ack()


def let_happen(pair, event):
    who, _, what = event.partition(" ")
    for name in {"neither": "", "both": "ab"}.get(who, who):
        pair.restart(name) if what == "restarted" else pair.lose(name)


@Promise("undelivered-event")
@EITHER
@pytest.mark.parametrize(("event", "progress", "got", "told"), CELLS)
def test_a_cast_arrives_or_its_loss_is_reported(event, progress, got, told, dialer):
    pair = Pair()
    bring_to(pair, progress)
    let_happen(pair, event)
    pair.connect(dialer).quiesce()
    assert pair.got == got
    assert (pair.lost, pair.dropped) == {
        "nothing": ([], []),
        "lost": ([1], []),
        "dropped": ([], [1]),
    }[told]


@EITHER
@pytest.mark.parametrize("event", TABLE)
def test_both_sides_learn_that_one_has_started_anew(event, dialer):
    pair = Pair().connect()
    let_happen(pair, event)
    pair.new.clear()
    pair.connect(dialer)
    assert pair.new == dict.fromkeys("ab", event != "neither")


KINDS = [kind for kind in m.FIELDS if kind < m.UNNUMBERED]


@EITHER
def test_only_unsent_requests_are_sent_to_a_restarted_peer(dialer):
    pair = Pair().connect()
    pair.queue(*[entry(kind, kind) for kind in KINDS])
    pair.restart("b")
    pair.connect(dialer).quiesce()
    assert pair.got == [m.CALL, m.CAST, m.MONITOR]
    assert pair.dropped == [kind for kind in KINDS if kind not in pair.got]


@EITHER
def test_all_unsent_records_are_sent_to_a_peer_that_lost_only_its_link(dialer):
    pair = Pair().connect()
    pair.queue(*[entry(kind, kind) for kind in KINDS])
    pair.lose("b")
    pair.connect(dialer).quiesce()
    assert (pair.got, pair.dropped) == (KINDS, [])


@EITHER
def test_a_new_conversation_counts_from_one(dialer):
    pair = Pair().connect()
    pair.queue(entry(1), entry(2))
    pair.take(pair.send())
    pair.restart("b")
    pair.connect(dialer)
    pair.queue(entry(3))
    pair.quiesce()
    assert (pair["a"].outgoing.sent, pair["b"].received) == (1, 1)


def test_a_lost_welcome_loses_no_records():
    pair = Pair().connect()
    pair.queue(entry(1), entry(2))
    pair.take(pair.send()[:1])
    pair.queue(entry(3))
    pair.welcome("a", pair.proof("a"))
    pair.connect("a").quiesce()
    assert (pair.got, pair.lost) == ([1, 2, 3], [])


def test_after_a_lost_first_welcome_the_next_fresh_id_counts():
    pair = Pair()
    pair.queue(entry(1))
    first = pair.proof("a")
    pair.welcome("a", first)
    pair.connect("a").quiesce()
    assert pair["b"].incoming == pair["a"].outgoing.id != first.fresh
    assert pair.got == [1]


@EITHER
def test_both_directions_are_settled_independently(dialer):
    pair = Pair().connect()
    pair.queue(entry(1), by="a")
    pair.queue(entry(2), by="b")
    pair.take(pair.send("b"), to="a")
    pair.send("a")
    pair.connect(dialer).quiesce()
    assert pair.got == [2, 1]
    assert pair["b"].outgoing.unacked == 0


# Invalid Proofs and Welcomes.


def changed(greeting, **fields):
    values = {name: getattr(greeting, name) for name in greeting.__slots__}
    return type(greeting)(**{**values, **fields})


def everything(conversations):
    """Return all state that a refused handshake must not change."""
    return (
        *(
            conversations.incarnation,
            conversations.outgoing.id,
            conversations.incoming,
            conversations.received,
        ),
        *(
            conversations.outgoing.acked,
            remembered(conversations.outgoing),
            conversations.outgoing.resend,
        ),
        len(conversations.outbox),
    )


def in_the_middle():
    pair = Pair().connect()
    for name in "ab":
        pair.queue(entry(1), entry(2), entry(3), by=name)
        pair.send(name)
        pair.queue(entry(4, m.REPLY), by=name)
    pair.take(frame(1, 2), to="a")
    pair["b"].outgoing.ack(1)
    return pair


@pytest.mark.parametrize("received", [0, 4, 2**64 - 1])
def test_a_proof_with_an_impossible_number_is_refused(received):
    pair = in_the_middle()
    proof = changed(pair.proof("a"), received=received)
    before = everything(pair["b"])
    with pytest.raises(ProtocolError):
        pair.welcome("a", proof)
    assert everything(pair["b"]) == before


@pytest.mark.parametrize(
    "fields",
    [{"received": 4}, {"held": 999}, {"held": 999, "received": 0}],
    ids=str,
)
def test_a_welcome_that_does_not_match_the_proof_is_refused(fields):
    pair = in_the_middle()
    welcome = changed(pair.welcome("a", pair.proof("a")), **fields)
    before = everything(pair["a"])
    with pytest.raises(ProtocolError):
        pair.conclude("a", welcome)
    assert everything(pair["a"]) == before


def test_a_new_conversation_with_records_received_is_refused():
    pair = Pair()
    welcome = changed(pair.welcome("a", pair.proof("a")), received=1)
    with pytest.raises(ProtocolError):
        pair.conclude("a", welcome)


def test_the_fresh_id_of_an_earlier_dial_is_refused():
    pair = Pair()
    welcome = pair.welcome("a", pair.proof("a"))
    pair.proof("a")
    with pytest.raises(ProtocolError):
        pair.conclude("a", welcome)


def test_a_new_incarnation_of_the_dialer_cannot_resume():
    pair = in_the_middle()
    proof = pair.proof("a")
    pair.sides["a"].incarnation += 1
    welcome = pair.welcome("a", proof)
    assert welcome.held == proof.fresh
    assert welcome.mine != proof.yours
    assert (pair["b"].received, pair.new["b"]) == (0, True)


@pytest.mark.parametrize("field", ["held", "mine"])
def test_a_new_incarnation_of_the_listener_cannot_resume(field):
    pair = in_the_middle()
    proof = pair.proof("a")
    claims = {"held": proof.mine, "mine": proof.yours}
    honest = {"held": proof.fresh, "mine": 999, "received": 0}
    welcome = Welcome(**TERMS, **{**honest, field: claims[field]})
    pair.sides["b"].incarnation += 1
    before = everything(pair["a"])
    with pytest.raises(ProtocolError):
        pair.conclude("a", welcome)
    assert everything(pair["a"]) == before


@Promise("undelivered-event")
def test_giving_up_returns_all_records_and_forgets_both_conversations():
    pair = in_the_middle()
    failed = pair["a"].lose()
    assert [item.about for item in failed.lost] == [1, 2, 3]
    assert [item.about for item in failed.dropped] == [4]
    assert failed.peer_is_new
    assert (pair["a"].outgoing.id, pair["a"].incoming, pair["a"].received) == (0, 0, 0)
    assert len(pair["a"].outbox) == 0
