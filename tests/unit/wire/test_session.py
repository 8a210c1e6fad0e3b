"""Tests of a session: frames, windows, acknowledgements and timeouts."""

from __future__ import annotations

import msgpack
import pytest

from clusterkit.wire import messages as m
from clusterkit.wire.session import BATCH_BYTES

from .playbook import OURS, SessionPlay, call, cast, play_session, sealed

PING, BYE = [m.PING, 1], [m.BYE]


def pong(token):
    return [m.PONG, token]


def up(**limits):
    """Return a dialer's session that has sent its first, empty frame."""
    return play_session(**limits).sends(ack=0)


def size_of(*records):
    return sum(len(msgpack.packb(record)) for record in records)


# The dialer sends first (section 5.4 of the protocol).


def test_the_dialer_sends_an_empty_first_frame_at_once():
    play_session().sends(ack=0).is_silent()


def test_the_dialers_first_frame_contains_queued_records():
    play_session().queues(cast(1)).sends(cast(1)).is_silent()


def test_the_listener_sends_no_records_before_the_dialers_first_frame():
    play = play_session(speaks_first=False).queues(cast(1)).is_silent()
    assert play.outgoing.sent == 0
    play.receives().sends(cast(1))


def test_the_listener_resends_nothing_before_the_dialers_first_frame():
    first = up().queues(cast(1)).sends(cast(1))
    first.conversations.outgoing.resume(0)
    play = play_session(
        speaks_first=False, conversations=first.conversations
    ).is_silent()
    play.receives().sends(cast(1))


def test_after_an_invalid_frame_the_listener_still_sends_nothing():
    play = play_session(speaks_first=False).queues(cast(1))
    play.rejects(key=b"?" * 32, reason="seal").is_silent()


# Frames sent.


def test_queued_records_share_a_frame():
    up().queues(cast(1), call(2), cast(3)).sends(cast(1), call(2), cast(3)).is_silent()


def test_frames_are_filled_up_to_their_limit():
    play = up(window_bytes=2**20)
    each = cast("x" * 10_000)
    fit = BATCH_BYTES // size_of(each)
    play.queues(*[each] * (fit + 1)).sends(*[each] * fit).sends(each).is_silent()


def test_a_record_as_large_as_a_batch_gets_a_frame_of_its_own():
    large = cast("x" * (BATCH_BYTES - 30))
    play = up(window_bytes=2**20).queues(cast(1), large, cast(3))
    play.sends(cast(1)).sends(large).sends(cast(3))


def test_records_of_a_frame_are_numbered_together():
    play = up().queues(cast(1), cast(2)).sends(cast(1), cast(2))
    assert (play.outgoing.sent, play.outgoing.unacked) == (2, 2)


def test_records_about_the_connection_have_no_number():
    play = up()
    play.session.queue_ping()
    play.sends(PING)
    assert play.outgoing.sent == 0


# Windows.


def test_the_window_of_records_stops_the_sender():
    play = up(window_records=2).queues(cast(1), cast(2), cast(3))
    play.sends(PING, cast(1), cast(2)).is_silent()


def test_the_window_of_bytes_stops_the_sender():
    play = up(window_bytes=size_of(cast(1)) + 1).queues(cast(1))
    play.sends(PING, cast(1)).queues(cast(2)).sends([m.PING, 2], cast(2))
    play.queues(cast(3)).is_silent()


def test_an_ack_opens_the_window():
    play = up(window_records=2).queues(cast(1), cast(2), cast(3))
    play.sends(PING, cast(1), cast(2)).receives(ack=1)
    play.sends([m.PING, 2], cast(3)).is_silent()


def test_acks_and_pongs_are_sent_while_the_window_is_full():
    play = up(window_records=1).queues(cast(1), cast(2)).sends(PING, cast(1))
    play.receives(PING).sends(pong(1))


def test_resent_records_do_not_wait_for_the_window():
    first = up(window_records=2).queues(cast(1), cast(2)).sends(PING, cast(1), cast(2))
    first.outgoing.resume(0)
    play = play_session(conversations=first.conversations, window_records=2)
    play.sends(cast(1), cast(2)).is_silent()


# Resending.


def cut(play, received, **how):
    """Cut the connection; return the next one, resumed after record `received`."""
    play.outgoing.resume(received)
    return SessionPlay(conversations=play.conversations, **how)


def test_after_a_cut_only_missing_records_are_sent_again():
    play = up().queues(cast(1), cast(2)).sends(cast(1), cast(2))
    play.queues(cast(3)).sends(cast(3))
    cut(play, received=1).sends(cast(2)).sends(cast(3)).is_silent()


def test_acknowledged_records_are_not_sent_again():
    play = up().queues(cast(1), cast(2), cast(3)).sends(cast(1), cast(2), cast(3))
    play.receives(ack=2)
    cut(play, received=2).sends(cast(3)).is_silent()


def test_new_records_follow_the_resent_ones():
    play = up().queues(cast(1)).sends(cast(1)).queues(cast(2))
    cut(play, received=0).sends(cast(1)).sends(cast(2)).is_silent()


def test_an_ack_of_records_not_yet_resent_is_a_protocol_error():
    play = up().queues(cast(1)).sends(cast(1)).queues(cast(2)).sends(cast(2))
    cut(play, received=0).sends(cast(1)).receives(ack=1).rejects(ack=2)


def test_an_ack_while_resending_covers_only_its_part():
    play = up().queues(cast(1), cast(2)).sends(cast(1), cast(2))
    again = cut(play, received=0).sends(cast(1), cast(2)).receives(ack=1)
    assert (again.outgoing.acked, again.outgoing.unacked) == (1, 1)
    cut(again, received=1).sends(cast(2)).is_silent()


# Frames received.


def test_records_are_delivered_in_order():
    up().receives(cast(1), call(2), cast(3)).delivers(cast(1), call(2), cast(3))


def test_each_frame_is_a_batch_with_its_size():
    play = up()
    frames = [play.frame(cast(1), cast(2)), play.frame(), play.frame(cast(3))]
    play.receives_bytes(b"".join(frames))
    assert play.batches == [
        ([cast(1), cast(2)], len(frames[0])),
        ([cast(3)], len(frames[2])),
    ]


def test_records_about_the_connection_are_not_delivered():
    up().receives(PING, cast(1), pong(1), BYE).delivers(cast(1))


def test_only_numbered_records_are_counted_as_received():
    play = up().receives(PING, cast(1), pong(1), cast(2))
    assert play.conversations.received == 2


def test_extra_fields_of_a_later_version_are_delivered():
    up().receives([*call(1), {"traceparent": "x"}]).delivers(
        [*call(1), {"traceparent": "x"}]
    )


def test_records_before_a_bad_frame_stay_delivered():
    play = up()
    batches = play.session.receive_data(play.frame(cast(1)) + b"\xff" * 60, 0.0)
    assert next(batches)[0] == [cast(1)]
    with pytest.raises(Exception, match="over the limit"):
        next(batches)
    assert play.conversations.received == 1


# Errors that end a session.


@pytest.mark.parametrize(
    "record",
    [[0], [12, 1], [35], [m.CALL, "counter"], [m.PING], [m.PING, "x"], [None], 5, []],
    ids=str,
)
def test_a_record_of_unknown_kind_or_with_wrong_fields_ends_it(record):
    up().rejects(cast(1), record)


@pytest.mark.parametrize("body", [b"\xc0", b"\x80", b"\xc1", b"\x91", b"\x90\x90"])
def test_a_body_that_is_not_an_array_ends_it(body):
    up().rejects(body=body)


def test_a_frame_without_room_for_a_body_ends_it():
    up().rejects_bytes(sealed(OURS, 0, 0, b""), "size")


@pytest.mark.parametrize("length", [0, 1, 48])
def test_a_frame_shorter_than_its_overhead_ends_it(length):
    up().rejects_bytes(length.to_bytes(4, "big") + bytes(length), "size")


def test_a_length_over_the_limit_ends_it_before_the_bytes_come():
    play = up(max_message=2**20)
    play.rejects_bytes((2**20 + 1_025).to_bytes(4, "big"), "size")


def test_a_message_of_the_largest_size_is_accepted():
    play = up(max_message=2**17)
    largest = cast("")
    largest[m.ARGS] = ["x" * (2**17 - len(msgpack.packb(largest)) - 4)]
    assert len(msgpack.packb(largest)) == 2**17
    play.receives(PING, pong(2**64 - 1), largest).delivers(largest)


def test_a_small_limit_does_not_limit_full_batches():
    full = [cast(1)] * (BATCH_BYTES // size_of(cast(1)))
    up(max_message=100).receives(PING, pong(2**64 - 1), *full).delivers(*full)


@pytest.mark.parametrize("index", [0, 4, 12, 20, -1])
def test_a_changed_byte_ends_it(index):
    play = up()
    frame = bytearray(play.frame(cast(1)))
    frame[index] ^= 1
    # A changed length moves the end of the frame, so provide more bytes.
    frame += bytes(2**24 if index == 0 else 0)
    play.rejects_bytes(bytes(frame), "size" if index == 0 else "seal")


def test_a_frame_sent_again_ends_it():
    play = up()
    frame = play.frame(cast(1))
    play.receives_bytes(frame).rejects_bytes(frame, "seal")


def test_a_missing_frame_ends_it():
    play = up()
    play.frame(cast(1))
    play.rejects(cast(2), reason="seal")


def test_the_own_frame_reflected_ends_it():
    play = up().queues(cast(1))
    play.rejects_bytes(play.session.next_frame(0.0), "seal")


def test_a_frame_of_another_session_ends_it():
    up().rejects(cast(1), key=b"another session's".ljust(32), reason="seal")


def test_a_frame_with_a_wrong_tag_changes_nothing():
    play = up().queues(cast(1)).sends(cast(1))
    play.rejects(cast(2), ack=1, key=b"?" * 32, reason="seal")
    assert (play.outgoing.acked, play.conversations.received) == (0, 0)


@pytest.mark.parametrize("ack", [3, 2**64 - 1])
def test_an_ack_of_records_never_sent_ends_it(ack):
    up().queues(cast(1), cast(2)).sends(cast(1), cast(2)).rejects(ack=ack)


def test_an_ack_lower_than_before_ends_it():
    play = up().queues(cast(1), cast(2)).sends(cast(1), cast(2)).receives(ack=2)
    play.rejects(ack=1)


# Acknowledgements.


def test_an_ack_waits_for_a_frame_to_go_with():
    play = up().at(1.0).receives(cast(1)).is_silent()
    assert play.session.ack_due == pytest.approx(1.02)
    play.is_due(1.02).sends(ack=1).is_silent()


def test_a_frame_in_the_other_direction_carries_the_ack():
    play = up().receives(cast(1)).queues(cast(2)).sends(cast(2), ack=1)
    assert play.session.ack_due is None
    play.is_due(1.0).sends(PING)


def test_the_first_of_several_frames_starts_the_ack_delay():
    play = up().at(1.0).receives(cast(1)).at(1.01).receives(cast(2))
    play.is_due(1.02).sends(ack=2).is_silent()


@pytest.mark.parametrize(("window", "records"), [(12, 3), (100_000, 1024)])
def test_an_ack_is_sent_at_once_after_many_records(window, records):
    play = up(window_records=window, ack_bytes=2**20)
    for ack in (records, 2 * records):
        play.receives(*[cast(1)] * (records - 1)).is_silent()
        play.receives(cast(1)).sends(ack=ack).is_silent()


def test_an_ack_is_sent_at_once_after_ack_bytes():
    play = up(ack_bytes=200, window_records=100)
    while not play.session.has_work:
        assert play.conversations.received < 10
        play.receives(cast(1))
    assert play.conversations.received == -(-200 // play.batches[0][1])
    play.sends(ack=play.conversations.received).is_silent()


def test_acknowledged_bytes_no_longer_count_towards_ack_bytes():
    play = (
        up(ack_bytes=200, window_records=100)
        .receives(cast(1))
        .queues(cast(2))
        .sends(cast(2), ack=1)
    )
    size = play.batches[0][1]
    for _ in range(200 // size):
        play.receives(cast(1)).is_silent()


def test_64_kib_in_one_frame_are_acked_at_once():
    up(max_message=2**20).receives(cast("x" * 2**16)).sends(ack=1)


def test_frames_without_numbered_records_are_not_acked():
    play = up().receives().receives(pong(1)).is_silent()
    assert play.session.ack_due is None


def test_a_due_ack_sets_no_more_deadlines_while_sending_is_blocked():
    # The caller cannot send, and must not wake up again and again for the same ack.
    play = up().at(1.0).receives(cast(1)).is_due(1.02)
    assert play.session.has_work
    assert play.session.next_deadline() > 1.5
    play.receives(cast(2))
    assert play.session.next_deadline() > 1.5
    play.sends(ack=2)


# Timeouts.


def test_a_ping_is_sent_after_silence():
    up().at(0.4).receives().is_due(1.4).sends(PING).is_silent()


def test_pings_repeat_and_are_numbered():
    up().is_due(1.0).sends(PING).is_due(2.0).sends([m.PING, 2])


def test_the_round_trip_does_not_lengthen_the_time_between_pings():
    play = up().is_due(1.0).sends(PING).at(1.6).receives(pong(1))
    play.is_due(2.0).sends([m.PING, 2]).at(2.6).receives(pong(2))
    play.at(2.8).receives().is_due(3.2).sends([m.PING, 3])


def test_a_ping_is_answered_with_its_token():
    up().receives([m.PING, 77]).sends(pong(77)).is_silent()


def test_pongs_do_not_pile_up_while_the_peer_does_not_read():
    play = up()
    for token in range(1_000):
        play.receives(*[[m.PING, token]] * 3)
    play.sends(pong(999)).is_silent()


def test_a_pong_needs_no_answer():
    up().receives(pong(1)).is_silent()


def test_any_byte_counts_as_a_sign_of_life():
    play = up().at(2.5)
    play.receives_bytes(play.frame(cast(1))[:1])
    assert play.session.last_received == 2.5
    assert play.session.on_time(5.4)


def test_a_silent_peer_is_dead_after_dead_after():
    play = up().at(0.5).receives().is_due(1.5).is_due(2.5)
    assert play.session.next_deadline() == pytest.approx(3.5)
    assert play.session.on_time(3.49)
    assert not play.session.on_time(play.session.next_deadline())


@pytest.mark.parametrize("start", [0.1, 0.4, 0.7, 1.1, 4.3, 1e6 / 3])
def test_rounding_does_not_make_it_miss_a_deadline(start):
    # 0.4 + 1.0 - 0.4 is less than 1.0, and 1.1 + 3.0 - 1.1 less than 3.0.
    play = up().at(start).receives().is_due(start + 1.0).sends(PING)
    play.is_due(start + 2.0).sends([m.PING, 2])
    assert not play.session.on_time(play.session.next_deadline())


def test_only_numbered_records_make_it_active():
    play = up().at(1.0).receives(PING).sends(pong(1))
    assert play.session.active == 0.0
    play.at(2.0).receives(cast(1))
    assert play.session.active == 2.0
    play.at(3.0).queues(cast(2)).sends(cast(2))
    assert play.session.active == 3.0


# Bye.


def test_bye_is_sent_once():
    play = up()
    play.session.queue_bye()
    play.sends(BYE).is_silent()


def test_records_beside_a_bye_are_delivered():
    play = up().receives(BYE, cast(1)).delivers(cast(1))
    assert play.session.peer_left


def test_a_frame_after_a_bye_acknowledges_nothing():
    play = up().queues(cast(1)).sends(cast(1)).receives(BYE).receives(ack=1)
    assert play.outgoing.unacked == 1


def test_the_peer_has_not_left_before_its_bye():
    assert not up().receives(cast(1)).session.peer_left


def test_has_work_tells_whether_there_is_a_frame_to_send():
    play = play_session()
    assert play.session.has_work
    assert not play.sends().session.has_work
    assert play.queues(cast(1)).session.has_work
    assert not play.sends(cast(1)).session.has_work
    assert play.receives(PING).session.has_work


def test_no_numbered_record_follows_a_bye():
    play = up().queues(cast(1))
    play.session.queue_bye()
    play.sends([m.BYE]).is_silent()
    assert len(play.conversations.outbox) == 1
    assert play.outgoing.unacked == 0


def test_acks_and_pongs_still_follow_a_bye():
    play = up()
    play.session.queue_bye()
    play.sends([m.BYE]).receives([m.PING, 7]).sends([m.PONG, 7])


def test_a_pong_before_a_bye_answers_no_ping_that_came_after_it():
    play = up().receives([m.PING, 7])
    play.session.queue_bye()
    play.receives([m.PING, 8]).sends([m.PONG, 7], [m.BYE]).is_silent()


def test_a_session_tells_which_ping_the_peer_answered_before_its_bye():
    play = up().receives(pong(3), BYE, pong(4))
    assert play.session.last_pong == 3


# Fields on Pings and Pongs (section 13.2 of the protocol).


class Fields:
    """A piggyback that sends 7, and keeps what it receives."""

    def __init__(self, needs_connection):
        self.needs_connection = needs_connection
        self.received = []

    def fields_for(self, peer):
        return (7,)

    def receive(self, peer, fields, now):
        self.received.append((peer, fields, now))
        return self.needs_connection


@pytest.mark.parametrize("needs_connection", [False, True])
def test_pings_and_pongs_carry_fields(needs_connection):
    play, fields = up(), Fields(needs_connection)
    play.session.carry(fields, "bar")
    play.session.queue_ping()
    play.sends([*PING, 7]).at(0.5).receives([*pong(1), 8, True])
    play.at(0.75).receives([m.PING, 3]).sends([*pong(3), 7])
    assert fields.received == [("bar", [8, True], 0.5), ("bar", [], 0.75)]
    assert play.session.active == (0.75 if needs_connection else 0)


def test_a_session_without_a_piggyback_ignores_fields():
    play = up().at(0.5).receives([*PING, 8, True]).delivers().sends(pong(1))
    assert play.session.active == 0
