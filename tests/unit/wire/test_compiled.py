"""The right build is tested, and both do the same where compiled code tends to differ."""

from __future__ import annotations

import hmac
import math
import subprocess
import sys
from dataclasses import dataclass, field
from fractions import Fraction

import msgpack
import pytest

from clusterkit.errors import EncodeError
from clusterkit.values.classes.register import register
from clusterkit.values.packed.extensions import TUPLE
from clusterkit.values.validation import Undecodable
from clusterkit.wire import messages as m
from clusterkit.wire.codec import Codec
from clusterkit.wire.frame import FrameReader
from clusterkit.wire.reassembly import Reassembly, Room
from clusterkit.wire.seal import Sealer
from tests import builds

BUFFERS = [bytes, bytearray, memoryview]
LIMIT = 2**20


def test_all_modules_are_of_the_build_that_was_asked_for(pytestconfig):
    wanted = builds.compilable() if pytestconfig.getoption("compiled") else []
    assert builds.compiled() == wanted


def test_a_child_process_has_the_same_build(pytestconfig, tmp_path):
    code = "import clusterkit.wire.codec as codec; print(codec.__file__, end='')"
    file = subprocess.check_output(
        [sys.executable, "-c", code], cwd=tmp_path, text=True
    )
    assert file.endswith(".so" if pytestconfig.getoption("compiled") else ".py")


@pytest.mark.parametrize("buffer", BUFFERS)
def test_any_buffer_is_signed(buffer):
    tag = hmac.digest(b"key", b"ab", "sha256")
    assert Sealer(b"key").tag(buffer(b"a"), buffer(b"b")) == tag
    assert Sealer(b"key").verify(buffer(b"ab"), buffer(tag))


@pytest.mark.parametrize("buffer", BUFFERS)
@pytest.mark.parametrize("cut", [0, 2, 5, 7])
def test_any_buffer_is_cut_into_frames(buffer, cut):
    reader, data = FrameReader(10), b"\0\0\0\1a\0\0\0\1b"
    reads = buffer(data[:cut]), buffer(data[cut:])
    assert [bytes(f) for read in reads for f in reader.feed(read)] == [
        data[:5],
        data[5:],
    ]


def test_any_number_is_a_timeout():
    timeouts = [2, True, Fraction(1, 2), math.inf, 10**400]
    assert list(map(m.budget_ms, timeouts)) == [2000, 1000, 500, 0, 0]


@pytest.mark.parametrize("number", [True, -(2**63), 2**64 - 1])
def test_any_integer_of_a_peer_identifies_a_large_record(number):
    piece = [m.FRAGMENT, number, False, b"x", m.REPLY, 2**64 - 1]
    assert Reassembly(Room()).take(piece, LIMIT, 0).data == b"\x91x"


def test_an_undecodable_item_makes_its_tuple_undecodable():
    inner = msgpack.packb([msgpack.ExtType(99, b"")])
    values = Codec(LIMIT).decode(msgpack.packb([msgpack.ExtType(TUPLE, inner)]))
    assert values == [
        Undecodable("extension type 99: ValueError: unknown on this node")
    ]


@pytest.mark.parametrize(("event", "kwargs"), [(7, None), ("e", {"k": {range(2): 0}})])
def test_a_circle_beside_another_mistake_is_named(event, kwargs):
    circle = []
    circle += [circle, circle]
    with pytest.raises(
        EncodeError, match=r"args\[0\]: nested deeper than 64"
    ) as caught:
        Codec(LIMIT).encode([m.CAST, "a", event, [circle], kwargs])
    assert caught.value.__cause__ is not None


@pytest.mark.usefixtures("own_names")
def test_a_circle_of_tuples_in_a_field_that_is_no_argument_is_left_out():
    @register
    @dataclass
    class WithCache:
        cache: object = field(init=False, default=None)

    value, codec = WithCache(), Codec(LIMIT)
    value.cache = ([],)
    value.cache[0].append(value.cache)
    data = codec.encode([m.REPLY, 1, value])
    assert codec.decode(b"\x91" + data) == [[m.REPLY, 1, WithCache()]]
