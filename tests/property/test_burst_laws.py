"""An outbox with a burst behaves like one that has got the same casts one by one."""

from __future__ import annotations

from hypothesis import given, strategies as st

from clusterkit.errors import EncodeError
from clusterkit.wire import messages as m
from clusterkit.wire.bulk import MAX_WHOLE
from clusterkit.wire.burst import BurstWriter
from clusterkit.wire.codec import Codec
from clusterkit.wire.outbox import Outbox
from clusterkit.wire.resume import Outgoing
from tests.property.wire_values import ANYTHING

LIMIT = 2**20
CODEC = Codec(LIMIT)


def entry(*args, **kwargs):
    return CODEC.encode([m.CAST, "x", "put", [*args], kwargs or None]), m.CAST, "x"


def opened(arity, **kwargs):
    writer, first = (
        BurstWriter(CODEC, "x", "put", arity),
        entry(*range(arity), **kwargs),
    )
    assert writer.open([first], LIMIT, LIMIT)
    return writer, [first]


@given(st.lists(ANYTHING, max_size=2), st.sampled_from([1, 16]), st.booleans())
def test_a_burst_takes_what_the_codec_takes_as_the_same_bytes(values, times, by_name):
    args = tuple(values * times)
    writer, entries = opened(len(args), **{"last": None} if by_name else {})
    try:
        entries.append(entry(*args))
    except EncodeError:
        assert not writer.add(args)
    else:
        assert writer.add(args)
    assert writer.size == sum(len(data) for data, *_ in entries)
    burst = writer.close()
    assert not writer.add(args)
    assert list(burst) == entries
    assert burst.records() == b"".join(data for data, *_ in entries)


def taken(outbox, *limits):
    entries, size = outbox.take(*limits)
    return [(bytes(data), *rest) for data, *rest in entries], size


STEPS = {
    "call": lambda outbox: outbox.append(b"call", m.CALL, 1, "x"),
    "withdraw": lambda outbox: outbox.withdraw(outbox.append(b"call", m.CALL, 1)),
    "large": lambda outbox: outbox.append(bytes(MAX_WHOLE + 1), m.CAST, "x", "x"),
    "chunk": lambda outbox: outbox.append_bulk(b"chunk", m.CHUNK, 1, "x"),
    "choke": lambda outbox: outbox.append_control(b"choke", m.CHOKE),
    "drop": Outbox.drop_oldest_cast,
    "remove": lambda outbox: outbox.remove(bool),
    "list": list,
    "all": lambda outbox: taken(outbox, LIMIT, LIMIT),
    "few records": lambda outbox: taken(outbox, LIMIT, 2),
    "few bytes": lambda outbox: taken(outbox, 30, LIMIT),
}


@given(st.lists(st.tuples(st.integers(0, 8), st.sampled_from(list(STEPS))), min_size=1))
def test_a_burst_changes_nothing_that_an_outbox_returns(steps):
    plain, bursting = Outbox(), Outbox()
    writer = BurstWriter(CODEC, "x", "put", 1)
    for casts, step in steps:
        for n in range(casts):
            plain.append(*entry(n), "x")
            if not writer.add((n,)):
                bursting.append(*entry(n), "x")
                writer = BurstWriter(CODEC, "x", "put", 1)
                bursting.begin_burst(writer, 6, LIMIT)
        assert (len(bursting), bursting.small_bytes) == (len(plain), plain.bytes)
        assert STEPS[step](bursting) == STEPS[step](plain)
    assert list(bursting) == list(plain)


@given(st.integers(0, 10))
def test_a_conversation_resumes_after_any_cast_of_a_burst(received):
    writer, _ = opened(1)
    assert all(writer.add((n,)) for n in range(1, 10))
    outgoing, rest = Outgoing(1), [entry(n) for n in range(received, 10)]
    outgoing.number(writer.close(), writer.size)
    outgoing.resume(received)
    assert outgoing.unfinished() == rest
    assert [each for batch in outgoing.resend for each in batch] == rest
    assert outgoing.unacked_bytes == sum(len(data) for data, *_ in rest)
