"""Tests of large records on a session: pieces, limits, and slow frames."""

from __future__ import annotations

from math import inf

import msgpack
import pytest

from clusterkit.wire import messages as m
from clusterkit.wire.bulk import PIECE
from clusterkit.wire.reassembly import MIN_PIECE, Reassembly, Room
from clusterkit.wire.receiver import MAX_REFUSALS
from clusterkit.wire.resume import Conversations, FailedRecords
from clusterkit.wire.session import FRAME_LIMIT
from clusterkit.wire.stream_flow_control import ASKED, OPENER

from .playbook import call, cast, play_session, sealed

LARGE = cast("x" * (2 * PIECE))
WIDE = {"window_bytes": 2**22}


def up(**how):
    return play_session(**{**WIDE, **how}).sends(ack=0)


def next_frame(play):
    """Return the records of the next frame, or None if there is none."""
    frame = play.session.next_frame(play.now)
    if frame is None:
        return None
    play.sent += 1
    assert len(frame) <= FRAME_LIMIT
    return msgpack.unpackb(frame[20:-32])


def pieces_of(record, number=1, *, size=PIECE):
    """Cut a record into pieces as the protocol page describes it."""
    data = msgpack.packb(record)
    about = record[m.CALL_ID] if record[0] in m.ASKS else record[1]
    if record[0] in m.OF_STREAMS and record[m.SIDE] == ASKED:
        about = -1 - about
    for begin in range(0, len(data), size):
        part = data[begin : begin + size]
        rest = len(data) - begin - len(part)
        head = [] if begin else [record[0], about]
        yield [m.FRAGMENT, number, rest, part, *head]


# Sending.


def test_a_large_record_is_sent_in_numbered_pieces():
    play = up().queues(LARGE)
    frames = [next_frame(play) for _ in range(3)]
    assert [len(frame) for frame in frames] == [1, 1, 1]
    parts = b"".join(frame[0][m.PART] for frame in frames)
    assert msgpack.unpackb(parts) == LARGE
    assert play.outgoing.sent == 3
    assert next_frame(play) is None


def test_small_records_pass_between_the_pieces():
    play = up().queues(LARGE)
    next_frame(play)
    play.queues([m.CHOKE, "counter"], call(7))
    assert [record[0] for record in next_frame(play)] == [m.CHOKE, m.CALL]
    assert [record[0] for record in next_frame(play)] == [m.FRAGMENT]


def test_a_ping_passes_between_the_pieces():
    play = up().queues(LARGE)
    play.session.queue_ping()
    assert [record[0] for record in next_frame(play)] == [m.PING, m.FRAGMENT]


def test_the_bulk_lane_leaves_half_of_the_window_free():
    play = up(window_bytes=2 * PIECE).queues(LARGE)
    next_frame(play)
    assert not play.session.has_work
    assert next_frame(play) is None
    play.queues(cast(1, "other")).sends([m.PING, 2], cast(1, "other"))
    play.receives(ack=1)
    assert next_frame(play)[-1][0] == m.FRAGMENT


def test_unacknowledged_pieces_are_sent_again_after_a_cut():
    play = up().queues(LARGE)
    sent = [next_frame(play)[0] for _ in range(2)]
    play.receives(ack=1)
    play.outgoing.resume(1)
    again = play_session(conversations=play.conversations, **WIDE)
    assert next_frame(again) == [sent[1]]
    assert next_frame(again)[0][m.REST] == 0


@pytest.mark.parametrize("written", [1, 2])
def test_a_partly_sent_record_is_sent_in_full_in_a_new_conversation(written):
    play = up().queues(LARGE)
    for _ in range(written):
        next_frame(play)
    failed = begin_anew(play.conversations)
    assert not [entry for entry in failed.lost if entry.kind != m.FRAGMENT]
    again = play_session(conversations=play.conversations, **WIDE)
    parts = [next_frame(again)[0][m.PART] for _ in range(3)]
    assert msgpack.unpackb(b"".join(parts)) == LARGE


def test_a_completely_sent_record_is_reported_lost_once():
    play = up().queues(LARGE)
    for _ in range(3):
        next_frame(play)
    lost = begin_anew(play.conversations).lost
    assert [entry.kind for entry in lost] == [m.FRAGMENT, m.FRAGMENT, m.CAST]


def begin_anew(conversations):
    """Start a new conversation, as if the peer did not hold the old one."""
    failed = FailedRecords()
    conversations._begin(99, failed)
    return failed


# Receiving.


def test_a_record_is_delivered_with_its_last_piece():
    play = up()
    pieces = list(pieces_of(LARGE))
    play.receives(pieces[0]).delivers().receives(pieces[1]).delivers()
    play.receives(pieces[2]).delivers(LARGE)
    assert play.conversations.received == 3


def test_its_size_is_that_of_the_whole_record():
    play = up()
    for piece in pieces_of(LARGE):
        play.receives(piece)
    ((_, size),) = play.batches
    assert size == len(msgpack.packb(LARGE))


def test_records_beside_a_piece_are_delivered_in_order():
    first, *middle, last = pieces_of(LARGE, size=MIN_PIECE * 8)
    play = up()
    play.receives(cast(1), first, cast(2))
    play.delivers(cast(1), cast(2))
    for piece in middle:
        play.receives(piece).delivers()
    play.receives(cast(3), last, cast(4)).delivers(cast(3), LARGE, cast(4))
    assert play.conversations.received == len(middle) + 6


def test_a_record_can_be_completed_after_a_cut():
    play = up()
    pieces = list(pieces_of(LARGE))
    play.receives(pieces[0])
    again = play_session(conversations=play.conversations, **WIDE)
    again.receives(pieces[1]).receives(pieces[2]).delivers(LARGE)


def test_pieces_are_dropped_with_their_conversation():
    play = up()
    pieces = list(pieces_of(LARGE))
    play.receives(pieces[0])
    play.conversations.lose()
    play_session(conversations=play.conversations, **WIDE).rejects(pieces[1])


@pytest.mark.parametrize(
    "whole",
    [
        [m.PING, 1],
        [m.CANCEL, 1],
        [m.CALL, 1],
        "text",
        [99, "x"],
        [m.FRAGMENT, 2, 0, b"x"],
    ],
    ids=["ping", "cancel", "malformed", "text", "unknown", "fragment"],
)
def test_pieces_of_a_kind_never_sent_in_pieces_end_the_session(whole):
    data = msgpack.packb(whole)
    up().rejects([m.FRAGMENT, 1, 0, data, m.CALL, 7])


def test_pieces_of_invalid_msgpack_end_the_session():
    up().rejects([m.FRAGMENT, 1, 0, b"\xc1", m.CALL, 7])


def test_an_invalid_value_in_a_large_call_is_answered_badarg():
    record = call(7, msgpack.ExtType(99, b"x" * PIECE))
    play = up()
    for piece in pieces_of(record):
        play.receives(piece).delivers()
    (fault,) = next_frame(play)
    assert fault[:3] == [m.FAULT, 7, "badarg"]


def test_a_record_that_is_too_large_ends_the_session():
    play = up(max_message=PIECE)
    play.rejects(next(pieces_of(LARGE)), reason="size")


# No room at the receiver.


def full(*records):
    """Receive the first pieces of records while other records use up the room."""
    room = Room(1)
    others = next(pieces_of(call(1, "x" * PIECE)))
    Reassembly(room).take(others, max_message=10 * PIECE, now=0.0)
    play = play_session(conversations=Conversations(room), **WIDE).sends()
    for number, record in enumerate(records, 1):
        play.receives(next(pieces_of(record, number)))
    return play


def handed_up(play):
    """Return the records delivered by the last step, Faults without their text."""
    ((records, _),) = play.batches
    return [record[:3] if record[0] == m.FAULT else record for record in records]


def test_a_call_that_finds_no_room_is_answered_busy():
    play = full(call(7, "x" * PIECE))
    assert handed_up(play) == [[m.CROWDED, m.CALL, 7]]
    (fault,) = next_frame(play)
    assert fault[:3] == [m.FAULT, 7, "busy"]


def test_a_cast_needs_no_room():
    play = full()
    for piece in pieces_of(LARGE):
        play.receives(piece)
    assert handed_up(play) == [LARGE]


def test_an_answer_that_finds_no_room_ends_its_call():
    play = full([m.REPLY, 7, "x" * PIECE])
    assert handed_up(play) == [[m.CROWDED, m.REPLY, 7], [m.FAULT, 7, "fault"]]


def test_calls_without_room_are_not_answered_to_a_peer_that_does_not_read():
    play = full()
    play.queues(*[[m.CHOKE, "counter"]] * MAX_REFUSALS)
    play.receives(next(pieces_of(call(7, "x" * PIECE))))
    assert handed_up(play) == [[m.CROWDED, m.CALL, 7]]
    assert len(play.conversations.outbox) == MAX_REFUSALS


def test_an_open_that_finds_no_room_is_answered_busy():
    play = full([m.OPEN, "files", "read", ["x" * PIECE], None, 7, 0, 1])
    assert handed_up(play) == [[m.CROWDED, m.OPEN, 7]]
    (fault,) = next_frame(play)
    assert fault[:3] == [m.FAULT, 7, "busy"]


CHUNK = b"x" * PIECE


@pytest.mark.parametrize("rest", [[1, CHUNK], ["fault", [CHUNK]]], ids=["Chunk", "End"])
def test_a_stream_ends_on_both_sides_if_its_opener_finds_no_room(rest):
    kind = m.CHUNK if rest[0] == 1 else m.END
    play = full([kind, 7, OPENER, *rest])
    assert handed_up(play) == [[m.CROWDED, kind, 7], [m.CANCEL, 7]]
    (fault,) = next_frame(play)
    assert fault[:3] == [m.FAULT, 7, "stream"]


@pytest.mark.parametrize("rest", [[1, CHUNK], ["fault", [CHUNK]]], ids=["Chunk", "End"])
def test_a_stream_ends_on_both_sides_if_its_handler_finds_no_room(rest):
    kind = m.CHUNK if rest[0] == 1 else m.END
    play = full([kind, 7, ASKED, *rest])
    assert handed_up(play) == [[m.CROWDED, kind, -8], [m.FAULT, 7, "stream"]]
    assert next_frame(play) == [[m.CANCEL, 7]]


# Unfinished frames.


def test_a_frame_must_be_complete_within_frame_timeout():
    play = up(frame_timeout=10.0, dead_after=3.0)
    frame = play.frame(cast(1))
    for second in range(9):
        play.at(float(second)).receives_bytes(frame[second : second + 1])
        assert play.session.on_time(play.now)
    play.at(9.9).receives_bytes(frame[9:10])
    assert play.session.next_deadline() == pytest.approx(10.0)
    assert not play.session.on_time(10.0)


def test_frame_timeout_starts_again_after_a_complete_frame():
    play = up(frame_timeout=10.0, dead_after=100.0, ping_after=50.0)
    frame = play.frame(cast(1))
    play.receives_bytes(frame[:5]).at(9.0).receives_bytes(frame[5:]).delivers(cast(1))
    assert play.session.on_time(11.0)
    another = play.frame(cast(2))
    play.at(20.0).receives_bytes(another[:5])
    assert play.session.on_time(29.9)
    assert not play.session.on_time(30.0)


def test_frame_timeout_starts_again_for_a_frame_in_the_same_read():
    play = up(frame_timeout=10.0, dead_after=100.0, ping_after=50.0)
    first, second = play.frame(cast(1)), play.frame(cast(2))
    play.receives_bytes(first[:5]).at(9.0).receives_bytes(first[5:] + second[:5])
    assert play.session.on_time(18.9)
    assert not play.session.on_time(19.0)


def test_a_length_over_the_frame_limit_ends_the_session():
    header = (FRAME_LIMIT + 1).to_bytes(4, "big")
    up().rejects_bytes(header + b"x" * 100, reason="size")


def test_a_frame_of_exactly_the_limit_is_accepted():
    key = b"key l>d".ljust(32)
    padding = FRAME_LIMIT - len(sealed(key, 0, 0, msgpack.packb([cast("")]))) + 4
    body = msgpack.packb([cast("x" * (padding - 4))])
    play = up()
    frame = sealed(key, 0, 0, body)
    assert len(frame) == FRAME_LIMIT + 4
    play.receives_bytes(frame)
    assert len(play.batches) == 1


def test_without_an_unfinished_frame_there_is_no_deadline():
    assert up(ping_after=inf, dead_after=inf).session.next_deadline() == inf
