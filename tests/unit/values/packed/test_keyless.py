"""Rows are sent only where a session can give them their keys, and change no limit."""

from dataclasses import dataclass, make_dataclass
from functools import partial

import msgpack
import pytest

from clusterkit import Config, GenServer, call, cast
from clusterkit.errors import MessageTooLarge
from clusterkit.testing import aio, simulate, simulated
from clusterkit.values.classes.class_codecs import StoredContext
from clusterkit.values.classes.register import register
from clusterkit.values.packed import extensions as ext, keyless
from clusterkit.values.validation import Undecodable
from clusterkit.wire import keyless_records, messages as m
from clusterkit.wire.bulk import MAX_WHOLE
from clusterkit.wire.burst import BurstWriter
from clusterkit.wire.encoded import EncodedArguments
from clusterkit.wire.frame import MAX_FRAME
from clusterkit.wire.handshake import Identity
from clusterkit.wire.session import FRAME_LIMIT, Session
from clusterkit.wire.stored_values import encode_stored
from clusterkit.wire.stream_values import decode_value, encode_value
from tests.property.both_ways import BothWays, codec_without
from tests.sim.rings import form, until
from tests.unit.wire.playbook import play_session


@dataclass
class Purchase:
    item: str
    count: int


@dataclass
class Cart:
    id: int
    items: list[Purchase]


CART = Cart(7, [Purchase("tea", 2), Purchase("jam", 1)])
FIELDS = {"id": None, "items": [["Purchase", {"item": None, "count": None}]]}


@pytest.fixture(autouse=True)
def codec(own_names):
    register(Purchase)
    register(Cart)
    return codec_without("")


def for_link(codec, value, limit=MAX_FRAME):
    return codec.encode([m.REPLY, 1, value], limit, limit)


def has_rows(data):
    return b"\x0c\x93\xa4Cart" in data


def read(codec, *payload):
    value = msgpack.ExtType(ext.ROWS, msgpack.packb(payload))
    return decode_value(codec, msgpack.packb(value))


def test_rows_have_the_form_that_the_protocol_describes(codec):
    payload = msgpack.packb(["Cart", FIELDS, [7, [["tea", 2], ["jam", 1]]]])
    assert msgpack.unpackb(for_link(codec, CART))[m.VALUE] == (12, payload)


@pytest.mark.parametrize("count", [0.1, -(2**63), 2**64 - 1, "é", b"", None, True])
def test_rows_have_the_same_bytes_after_one_with_an_extension_value(codec, count):
    line = make_dataclass("Line", [("count", object), ("sizes", tuple | None)])
    order = make_dataclass("Order", [("lines", list[line])])
    register(line)
    register(order)
    plain, other = order([line(count, None)]), order([line(count, (1, 2))])
    before = for_link(codec, plain)
    assert codec.decode(b"\x91" + for_link(codec, other)) == [[m.REPLY, 1, other]]
    assert b"\x0c\x93\xa5Order" in before
    assert for_link(codec, plain) == before


def test_the_same_classes_are_built_straight_from_rows(codec, monkeypatch):
    monkeypatch.delattr(keyless, "with_keys")
    assert codec.decode(b"\x91" + for_link(codec, CART)) == [[m.REPLY, 1, CART]]


def test_only_what_is_encoded_for_a_link_has_rows(codec):
    assert has_rows(for_link(codec, {"carts": [CART]}))
    encoded = EncodedArguments(codec, "add", [CART], {}, codec.decode)
    assert has_rows(encoded.record(m.CAST, "carts"))
    assert not has_rows(codec.encode([m.REPLY, 1, CART]))
    assert not has_rows(encode_value(codec, CART))
    assert not has_rows(encode_stored(codec, CART, StoredContext()))
    assert not has_rows(for_link(codec, (CART,)))


def test_a_burst_has_rows_that_a_session_can_convert(codec):
    writer = BurstWriter(codec, "carts", "add", 1, has_rows=True)
    assert writer.open([], 10, MAX_WHOLE)
    assert writer.add((CART,))
    [entry] = writer.close()
    assert has_rows(entry[0])
    keyed = codec.encode([m.CAST, "carts", "add", [CART], None])
    assert keyless_records.entry_with_keys(entry) == (keyed, m.CAST, "carts")


@pytest.mark.parametrize(
    "value",
    [
        Cart(1, [Purchase("", 0)] * 2000),
        [CART] * 1000,
        [CART, "x" * MAX_WHOLE],
        Cart(1, [Purchase("x" * MAX_WHOLE, 0)]),
    ],
    ids=["many rows", "many instances", "text beside", "text inside"],
)
def test_a_long_record_has_keys_and_rows_return_after_a_pause(codec, value):
    assert for_link(codec, value) == codec_without("all").encode([m.REPLY, 1, value])
    later = [has_rows(for_link(codec, CART)) for _ in range(100)]
    assert (later[0], later[-1]) == (False, True)


def test_a_limit_counts_the_bytes_with_keys():
    reply = [m.REPLY, 1, Cart(1, [Purchase("", 0)] * 100)]
    size = len(BothWays().encode(reply))
    assert len(BothWays().send(reply)) < size / 4
    assert BothWays(size).send(reply) is not None
    assert BothWays(size - 1).send(reply) is None
    with pytest.raises(MessageTooLarge):
        for_link(codec_without(""), reply[m.VALUE], size - 1)


def test_a_node_without_the_class_names_it(codec):
    found = read(codec, "Cart", {"id": None, "items": [["Gift", {}]]}, [7, [[]]])
    assert isinstance(found, Undecodable)
    assert "Gift" in found.reason


def test_fields_of_one_type_in_another_order_keep_their_values(codec):
    point = register(make_dataclass("Point", [("x", int), ("y", int)]))
    line = register(make_dataclass("Line", [("end", point)]))
    fields = {"end": ["Point", {"y": None, "x": None}]}
    assert read(codec, "Line", fields, [[1, 2]]) == line(point(x=2, y=1))


@pytest.mark.parametrize(
    "payload",
    [
        ("Cart", FIELDS, [7]),
        ("Cart", FIELDS, [7, [["tea", 2, 3]]]),
        ("Cart", FIELDS, {7: 0, "items": 0}),
        ("Cart", FIELDS),
        ("Cart", {"id": None, "items": []}, [7, []]),
    ],
)
def test_invalid_rows_are_undecodable(codec, payload):
    assert isinstance(read(codec, *payload), Undecodable)


def test_short_rows_cannot_stand_for_endless_keys(codec):
    fields = {"items": [["Purchase", {"k" * 10_000: None}]]}
    assert "too long" in read(codec, "Cart", fields, [[[0]] * 10_000]).reason


def test_a_large_record_has_no_more_rows_converted_than_a_frame(codec):
    fields = {"id": None, "items": [["Purchase", {"count": None, "item": None}]]}
    payload = msgpack.packb(["Cart", fields, [7, [[1, "x" * 20_000]]]])
    count = FRAME_LIMIT // len(payload)
    body = msgpack.packb([msgpack.ExtType(ext.ROWS, payload)] * (count + 1))
    for _ in range(2):
        assert [*map(type, codec.decode(body))] == [Cart] * count + [Undecodable]


def test_long_rows_are_not_copied_for_each_of_their_levels(codec):
    assert "too long" in read(codec, "Cart", {"x": None}, [b"x" * MAX_WHOLE]).reason


@pytest.mark.parametrize(
    "payload", [b"\x93a", msgpack.packb(["", {"": []}, [1]]), msgpack.packb([1, 2, 3])]
)
def test_a_session_passes_on_a_returned_cast_with_damaged_rows(payload):
    record = [m.CAST, "carts", "add", [msgpack.ExtType(ext.ROWS, payload)], None]
    play = play_session()
    play.conversations.outbox.append(msgpack.packb(record), m.CAST, "carts")
    assert records_in(frames_of(play)) == [record]


def test_bytes_that_only_look_like_rows_stay_as_they_are(codec):
    data = codec.encode([m.REPLY, 1, [for_link(codec, CART), (1.5, {2: None})]])
    assert keyless_records.entry_with_keys((data, m.REPLY, 1))[0] == data


def frames_of(play):
    return [*iter(lambda: play.session.next_frame(0.0), None)]


def records_in(frames):
    return [
        r for frame in frames for r in msgpack.unpackb(frame[20:-32]) if r[0] != m.PING
    ]


def test_a_peer_without_rows_gets_keys_in_frames_that_it_accepts_and_resumes(codec):
    play = play_session(window_bytes=2**22, window_records=4096)
    carts = [Cart(n, [Purchase("", 0)] * 500) for n in range(40)]
    for cart in carts:
        play.conversations.outbox.append(for_link(codec, cart), m.REPLY, 1)
    assert play.conversations.outbox.size < MAX_WHOLE  # one frame, with rows
    keyed = [msgpack.unpackb(codec.encode([m.REPLY, 1, cart])) for cart in carts]

    first = records_in([play.session.next_frame(0.0)])
    assert first == keyed[: len(first)]
    play.rejects(ack=len(first) + 1)  # it has a number, but has not been sent

    play.outgoing.resume(1)
    again = play_session(conversations=play.conversations, window_bytes=2**22)
    frames = frames_of(again)
    assert records_in(frames) == keyed[1:]
    assert max(map(len, frames)) < FRAME_LIMIT < sum(map(len, frames))
    again.receives(ack=len(carts))
    assert (again.outgoing.unacked, again.outgoing.unacked_bytes) == (0, 0)


class Till(GenServer):
    def __init__(self):
        self.carts = []

    @cast
    def note(self, cart):
        self.carts.append(cart)

    @call
    def noted(self):
        return self.carts

    @call
    def check(self, cart):
        return cart


@simulated(seeds=[0])
async def test_two_nodes_agree_on_rows_in_both_directions(sim, monkeypatch):
    frames, next_frame = [], Session.next_frame

    def noted(session, now):
        frames.append(next_frame(session, now))
        return frames[-1]

    a, _ = await form(sim, "ab", actors={"till": Till})
    monkeypatch.setattr(Session, "next_frame", noted)
    assert await a.call("till@b", "check", CART) == CART
    assert sum(map(has_rows, filter(None, frames))) == 2


def test_a_seed_repeats_its_run_after_a_value_that_has_no_rows():
    async def main(sim):
        a, _ = await form(sim, "ab", actors={"till": Till})
        await a.call("till@b", "check", CART)
        await a.call("till@b", "check", Cart("no number", []))

    assert simulate(main).hash == simulate(main).hash


WIDE = Cart(1, [Purchase("", 0)] * 500)  # 1.5 kB as rows, 13 kB with keys
SMALL = Config(max_message=4096)


@aio.simulated(seeds=[0])
async def test_a_lower_limit_of_the_peer_counts_the_keys_of_encoded_arguments(sim):
    a = await sim.start("a")
    b = await sim.start("b", actors={"till": Till}, config=SMALL)
    await a.meet(b.address)
    assert await a.call("till@b", "check", CART) == CART
    for send in (a.call, a.cast):
        with pytest.raises(MessageTooLarge):
            await send("till@b", "note", WIDE)


@simulated(seeds=[0])
async def test_a_peer_that_returns_with_a_lower_limit_gets_no_queued_rows_above_it(sim):
    a, _ = await form(sim, "ab", actors={"till": Till}, disk=True)
    link = a._runtime.kernel.peers["b"]
    await sim.crash("b")
    await until(lambda: link.connection is None)
    for cart in (WIDE, CART):
        await a.cast("till@b", "note", cart)
    assert sum(has_rows(entry.data) for entry in link.outbox) == 2
    await sim.start("b", actors={"till": Till}, config=SMALL, disk=True)
    await until(lambda: link.connection is not None)
    assert await a.call("till@b", "noted") == [CART]


@simulated(seeds=[0])
async def test_the_outbox_for_a_peer_without_rows_counts_keys(sim, monkeypatch):
    old = partial(Identity, reads_rows=False)
    monkeypatch.setattr("clusterkit.node.assembly.Identity", old)
    a, _ = await form(sim, "ab", actors={"till": Till})
    till, runtime = a.ref(Till, "till", at="b"), a._runtime
    for _ in range(30):  # enough for a burst
        till.cast_nowait(Till.note, CART)
    moved = [m.CAST, "till", "note", [CART], None]
    runtime.outbound.send_again(
        "b", "till", runtime.encode(moved, MAX_WHOLE, MAX_WHOLE)
    )
    queued = [entry.data for entry in runtime.kernel.peers["b"].outbox]
    assert queued == [runtime.encode(moved)] * 31


def test_a_record_with_rows_is_sent_whole_with_room_to_spare():
    assert keyless.MAX_WITH_KEYS == MAX_WHOLE // 2
