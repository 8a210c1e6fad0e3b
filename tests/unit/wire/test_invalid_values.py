"""Tests of invalid values: each affects its own message, and never the session."""

from __future__ import annotations

from dataclasses import dataclass

import msgpack
import pytest

from clusterkit.values.classes.register import register
from clusterkit.values.packed import extensions as ext
from clusterkit.wire import messages as m, receiver
from clusterkit.wire.codec import MAX_DEPTH, Codec

from .playbook import call, cast, play_session

UNKNOWN = msgpack.ExtType(99, b"\xc0")
REASON = "extension type 99: ValueError: unknown on this node"
UNTAKEN = [m.UNTAKEN, cast(0)[m.ACTOR]]
DEEPER = "nested deeper than 64"


def nest(levels, wrap=lambda value: [value]):
    value = 0
    for _ in range(levels):
        value = wrap(value)
    return value


def fault(call_id, reason):
    return [m.FAULT, call_id, "badarg", [reason]]


BAD = {
    "unknown type": (UNKNOWN, REASON),
    "in a list": ([1, [UNKNOWN]], REASON),
    "in a map": ({"k": UNKNOWN}, REASON),
    "as a key": ({UNKNOWN: 1}, REASON),
    "in a tuple": (msgpack.ExtType(ext.TUPLE, msgpack.packb([UNKNOWN])), REASON),
    "too deep": (nest(MAX_DEPTH + 1), DEEPER),
    "too deep in maps": (nest(MAX_DEPTH + 1, lambda v: {"k": v}), DEEPER),
    "deep enough for a stack": (nest(500), DEEPER),
}
EACH = pytest.mark.parametrize(("value", "reason"), BAD.values(), ids=BAD)


@EACH
def test_a_call_with_an_invalid_argument_is_answered_badarg(value, reason):
    play = play_session().sends().receives(call(7, 1, value)).delivers()
    play.sends(fault(7, reason), ack=1).is_silent()


@EACH
def test_a_call_with_an_invalid_keyword_argument_is_answered_badarg(value, reason):
    play = play_session().sends().receives(call(7, by=value)).delivers()
    play.sends(fault(7, reason), ack=1)


@EACH
def test_a_cast_with_an_invalid_argument_is_replaced_by_its_loss(value, reason):
    play = play_session().sends().receives(cast(value)).delivers(UNTAKEN).is_silent()
    assert play.conversations.received == 1


@EACH
def test_a_reply_with_an_invalid_value_becomes_a_fault(value, reason):
    play = play_session().sends().receives([m.REPLY, 7, value])
    play.delivers([m.FAULT, 7, "fault", ["Undecodable", reason]])


@EACH
def test_a_fault_with_an_invalid_detail_still_ends_its_call(value, reason):
    play = (
        play_session()
        .sends()
        .receives([m.FAULT, 7, "rejected", ["overdrawn", [value]]])
    )
    play.delivers([m.FAULT, 7, "fault", ["Undecodable", reason]])


@EACH
def test_an_open_with_an_invalid_argument_is_answered_badarg(value, reason):
    record = [m.OPEN, "files", "read", [1, value], None, 7, 0, 1]
    play = play_session().sends().receives(record).delivers()
    play.sends(fault(7, reason), ack=1).is_silent()


@EACH
def test_an_end_with_an_invalid_detail_still_ends_its_direction(value, reason):
    play = (
        play_session()
        .sends()
        .receives([m.END, 7, 0, "rejected", ["overdrawn", [value]]])
    )
    play.delivers([m.END, 7, 0, "fault", ["Undecodable", reason]])


@EACH
def test_the_other_records_of_the_frame_are_delivered(value, reason):
    play = (
        play_session()
        .sends()
        .receives(cast(1), call(2, value), call(3, 4), cast(value), cast(5))
    )
    play.delivers(cast(1), call(3, 4), UNTAKEN, cast(5))
    assert play.conversations.received == 5


@EACH
def test_the_session_goes_on(value, reason):
    play_session().sends().receives(call(7, value)).receives(cast(1)).delivers(cast(1))


@EACH
def test_an_invalid_value_in_a_field_of_a_later_version_is_ignored(value, reason):
    play = play_session().sends().receives([*call(7, 1), value], [*cast(2), value])
    assert [record[:5] for record in play.batches[0][0]] == [call(7, 1)[:5], cast(2)]


@pytest.mark.parametrize("levels", [1, MAX_DEPTH - 1, MAX_DEPTH])
@pytest.mark.parametrize("wrap", [lambda v: [v], lambda v: {"k": v}])
@pytest.mark.parametrize(
    "record",
    [
        cast,
        lambda value: call(7, value),
        lambda value: call(7, by=value),
        lambda value: [m.REPLY, 7, value],
        lambda value: [m.FAULT, 7, "rejected", value],
    ],
    ids=["cast", "call", "keyword", "reply", "fault"],
)
def test_a_value_of_the_greatest_depth_is_delivered(record, wrap, levels):
    value = nest(levels, wrap)
    if record(0)[0] == m.FAULT:
        value = [nest(levels - 1, wrap)]
    play_session().sends().receives(record(value)).delivers(record(value))


def test_extreme_nesting_is_not_a_protocol_error():
    # Each extension value is decoded separately, with a thousand nested lists inside.
    value = 0
    for _ in range(60):
        lists = b"\x91" * 900 + msgpack.packb(value)
        value = msgpack.ExtType(ext.TUPLE, b"\x91" + lists)
    play = play_session(max_message=2**22).sends().receives(call(7, [value]))
    play.delivers().sends(fault(7, DEEPER))


def test_a_frame_of_invalid_calls_delivers_nothing():
    play = play_session().sends().receives(call(1, UNKNOWN), call(2, UNKNOWN))
    assert play.batches == []


def test_a_peer_cannot_send_the_record_for_a_lost_cast():
    assert not m.well_formed(UNTAKEN)
    assert m.CAST < m.CROWDED < m.UNTAKEN < m.UNNUMBERED


def test_an_invalid_value_does_not_affect_the_next_frame():
    codec = Codec(2**20)
    play = (
        play_session(codec=codec)
        .sends()
        .receives([m.PING, 1, UNKNOWN])
        .sends([m.PONG, 1])
    )
    assert not codec.take_undecodable()
    play.receives(cast(1)).delivers(cast(1))


@register
@dataclass
class Choosy:
    n: int

    def __post_init__(self):
        raise ValueError(f"{self.n!r} \ud800" + "x" * 2**20)


def test_the_answer_to_a_large_invalid_value_is_small():
    value = msgpack.ExtType(ext.INSTANCE, msgpack.packb(["Choosy", {"n": "x" * 2**17}]))
    play = play_session(max_message=2**22).sends().receives(call(7, value))
    assert len(play.session.next_frame(0.0)) < 500


def test_the_answer_follows_records_already_queued():
    play = play_session().sends().queues(cast(1)).receives(call(7, UNKNOWN))
    play.sends(cast(1), fault(7, REASON))


def test_the_answer_to_an_invalid_call_survives_a_cut():
    play = play_session().sends().receives(call(7, UNKNOWN)).sends(fault(7, REASON))
    play.outgoing.resume(0)
    play_session(conversations=play.conversations).sends(fault(7, REASON), ack=1)


def test_the_answers_to_a_peer_that_does_not_read_are_limited(monkeypatch):
    monkeypatch.setattr(receiver, "MAX_REFUSALS", 5)
    play = play_session()
    play.receives(*(call(number, [UNKNOWN]) for number in range(10)))
    assert len(play.conversations.outbox) == 5
