"""The arrays and scalars of numpy travel without `register`."""

import json
import subprocess
import sys
import tracemalloc
from collections import OrderedDict
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

import msgpack
import numpy as np
import pytest
from numpy.typing import NDArray
from pydantic import BaseModel, model_validator

from clusterkit import register
from clusterkit.errors import EncodeError, MessageTooLarge, Rejected
from clusterkit.runtime.faults import fault_forms
from clusterkit.values.classes import registration
from clusterkit.values.classes.class_codecs import StoredContext
from clusterkit.values.packed import arrays
from clusterkit.values.validation import MAX_DEPTH, Undecodable
from clusterkit.wire import messages as m
from clusterkit.wire.codec import Codec
from clusterkit.wire.stored_values import encode_stored
from tests.unit.values.carrying import carry, decode, encode, loaded, stored

POINT = np.dtype([("x", "<f4"), ("y", ">i2")])
DTYPES = [
    *map(np.dtype, "? i1 u1 <i2 >u2 <i4 >i8 <u8 q <f2 >f4 <f8 <c8 >c16".split()),  # noqa: SIM905
    *map(np.dtype, ("S3", "V5", "<M8[ns]", ">M8[D]", "<m8[15m]", "<m8[as]")),
    POINT,
    np.dtype([("é \n", POINT, (2, 3)), ("at", "M8[s]"), ("none", "u1", (0,))]),
]
LONG = np.arange(2**14, dtype="f8")
KEPT = {
    "columns first": np.arange(6, dtype=">f4").reshape(2, 3).T,
    "structured": np.array([([(1, 2)], "é")], [("at", POINT, (1,)), ("name", "<U2")]),
    "scalar": np.datetime64("2026-01-02T03", "h"),
}


def assert_same(got, sent):
    assert (type(got), got.dtype, got.shape) == (type(sent), sent.dtype, sent.shape)
    assert got.tobytes() == sent.tobytes()


def views(array):
    yield from (array, array.T, array[::2, ::-1], array[:, 1], array.swapaxes(0, 1))
    yield from (array[:0], array[:, :0].T, array[1, 2, 3, ...], array[:1, :1, 0])
    yield np.broadcast_to(array[0, 0, :1], (3, 2))


@pytest.mark.parametrize("dtype", DTYPES, ids=str)
def test_an_array_keeps_dtype_shape_and_items_and_is_the_receivers_own(dtype):
    data = b"\0" + Random(0).randbytes(24 * dtype.itemsize)
    for sent in views(np.frombuffer(data, dtype, offset=1).reshape(2, 3, 4)):
        for got in (carry(sent), loaded(stored(sent))):
            assert_same(got, sent)
            assert got.flags.writeable
            assert got.flags.aligned
            assert got.flags.owndata
            assert got.flags.fnc == (sent.flags.fnc and sent.size > 0)


@pytest.mark.parametrize("dtype", ["<U5", ">U5"])
def test_an_array_of_texts_arrives(dtype):
    sent = np.array(["", "Grüße", "𝄞"], dtype)
    assert_same(carry(sent), sent)


def test_padding_does_not_leave_the_node():
    inner = np.dtype([("flag", "?"), ("id", "i8")], align=True)
    rows = np.frombuffer(b"\xee" * 60, [("pin", "S4"), ("user", inner)]).copy()
    rows["user"]["flag"], rows["user"]["id"] = True, 7
    sent = rows[["user"]]
    assert b"\xee" not in encode(sent)
    got = carry(sent)
    assert got.dtype == sent.dtype
    assert got.tolist() == [((True, 7),)] * 3


@pytest.mark.parametrize(
    ("sent", "plain"),
    [
        (np.False_, False),
        (np.int8(0), 0),
        (np.uint64(2**64 - 1), 2**64 - 1),
        (np.float32(0.5), 0.5),
        (np.float64(0.1), 0.1),
        (np.str_("tea"), "tea"),
        (np.bytes_(b""), b""),
    ],
)
def test_a_scalar_is_sent_as_the_plain_value_that_it_equals(sent, plain):
    assert encode([sent, {sent}]) == encode([plain, {plain}])


@pytest.mark.parametrize(
    "sent",
    [
        np.datetime64("2026-01-02T03:04:05.123456789"),
        np.datetime64("NaT", "s"),
        np.timedelta64(3, "M"),
        np.complex64(1 + 2j),
        np.ones(1, POINT)[0],
    ],
    ids=repr,
)
def test_another_scalar_keeps_its_type(sent):
    assert_same(carry(sent), sent)


@pytest.mark.parametrize(
    ("sent", "reason"),
    [
        (np.array([{}]), r"dtype object holds references.*send value.tolist\(\)"),
        (np.empty(2**14, "O"), "dtype object holds references"),
        (np.zeros(1, [("a", "i4"), ("b", "O")]), "holds references"),
        (np.zeros(1, [(("title", "a"), "i4")]), "is not supported"),
        (np.zeros(1, ("i4", [("a", "i2"), ("b", "i2")])), "is not supported"),
        (np.zeros(3, []), "is not supported"),
        (np.ma.array([1], mask=[True]), "MaskedArray is not .* value.data and value.m"),
        (LONG.view(np.recarray), r"recarray is not a plain .* numpy.asarray\(value\)"),
    ],
)
def test_what_cannot_travel_is_refused_with_its_path_and_a_remedy(sent, reason):
    with pytest.raises(EncodeError, match=rf"the result\['a'\]\[1\]: .*{reason}"):
        encode({"a": [LONG, sent]})


def test_a_memoryview_with_gaps_is_refused_with_its_path():
    with pytest.raises(EncodeError, match=r"the result\[0\]: .*contiguous"):
        encode([LONG[::2].data])


@pytest.mark.skipif(np.longdouble().nbytes == 8, reason="it is a double here")
def test_a_long_double_is_refused():
    for sent in (np.longdouble(1), np.ones(2, np.clongdouble)):
        with pytest.raises(EncodeError, match="differs between machines"):
            encode(sent)


@pytest.mark.parametrize("array", [LONG[:3], LONG])
def test_an_array_is_no_level(array):
    sent = array
    for _ in range(MAX_DEPTH):
        sent = [sent]
    got = loaded(stored(sent))
    for _ in range(MAX_DEPTH):
        (got,) = got
    assert_same(got, array)


def test_long_arrays_arrive_among_other_values():
    args = [b"x" * 2**16, LONG, None, {1: [LONG[::-1], "a"], "b": (LONG, 2)}]
    got = decode(Codec(2**20).encode([m.REPLY, 1, args]))
    np.testing.assert_equal(got, args)
    data = Codec(2**20).encode([m.CAST, "a", "put", args, {"by": LONG}])
    (record,) = Codec(2**20).decode(b"\x91" + data)
    np.testing.assert_equal(record[m.ARGS :], [args, {"by": LONG}])
    context = StoredContext(takes_subclasses=True)
    data = encode_stored(Codec(2**20), OrderedDict(a=LONG), context)
    assert_same(loaded(data)["a"], LONG)


@pytest.mark.parametrize("entries", [1, 15, 16])
def test_packing_in_parts_gives_the_bytes_of_packing_at_once(entries):
    sent = dict.fromkeys(range(1, entries)) | {"a": [LONG]}
    assert stored((sent,)).endswith(stored(sent))


def test_a_tuple_that_looks_like_an_array_stays_a_tuple():
    name, content = carry((arrays.NAME, bytes(2**16)))
    assert (name, type(content)) == (arrays.NAME, bytes)


def most_allocated(function):
    tracemalloc.start()
    try:
        function()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("place", [lambda a: a, lambda a: a.T, lambda a: {"a": [a]}])
def test_the_sender_copies_a_long_array_once_and_the_receiver_twice(place):
    array, codec = np.ones((1024, 256)), Codec(2**24)
    record = [m.CALL, "a", "put", [place(array)], None, 1, 5000]
    assert 1 < most_allocated(lambda: codec.encode(record)) / array.nbytes < 1.2
    body = b"\x91" + codec.encode(record)
    assert 1 < most_allocated(lambda: codec.decode(body)) / array.nbytes < 2.2


def test_an_array_over_the_limit_is_refused_before_it_is_copied():
    huge = np.broadcast_to(np.uint8(0), (10**7, 10**7))
    for sent in (huge, (1, huge)):
        with pytest.raises(MessageTooLarge, match=f"has {10**14} bytes"):
            encode(sent)
    with pytest.raises(MessageTooLarge):
        encode([LONG] * 8)
    assert Codec(2**20).encode_arguments((huge,)) is None


NUMPY = [np.ones(3), LONG, np.float64(1), np.str_("a"), np.int8(1), KEPT["scalar"]]


@pytest.mark.parametrize("value", NUMPY, ids=lambda value: type(value).__name__)
def test_numpy_beside_the_fields_stays_behind_like_any_unknown_value(own_names, value):
    @register
    @dataclass
    class Model:
        weights: np.ndarray
        cache: object = field(init=False, default=None)

    @register
    class Private(BaseModel):
        _cache: object = None

    def forms(cache):
        model, private = Model(LONG), Private()
        model.cache = private._cache = cache
        sent, context = [model, private], StoredContext()
        data = encode_stored(Codec(2**20), sent, context)
        return encode(sent), data, context.left_out

    for cache in (value, {"a": [value]}, (value,), Model(value)):
        assert forms(cache) == forms(object())
    np.testing.assert_equal(vars(decode(forms(value)[0])[0]), {"weights": LONG})


@pytest.mark.parametrize("head", [[m.FAULT, 1], [m.END, 1, 0]])
@pytest.mark.parametrize("value", NUMPY, ids=lambda value: type(value).__name__)
def test_numpy_in_an_error_is_sent_as_text(head, value):
    codec, error = Codec(2**20), Rejected(7, value)
    error.score, error.count = value, 2
    for fields in fault_forms(error, codec.encode):
        with suppress(EncodeError):
            codec.encode([*head, *fields])
            break
    assert fields[1:] == [
        [error.code, [7, str(value)]],
        {"score": str(value), "count": 2},
    ]
    assert codec.encode([m.REPLY, 1, value]) == encode(value)


def test_arrays_arrive_as_they_were_in_a_model_whose_validators_change_them(own_names):
    @register
    class Batch(BaseModel, arbitrary_types_allowed=True):
        scale: np.ndarray
        rows: list[np.ndarray]
        named: dict[str, NDArray[np.float64]]

        @model_validator(mode="after")
        def halve(self):
            self.scale = self.scale / 2
            self.rows[:] = [row / 2 for row in self.rows]
            return self

    @register
    @dataclass
    class Rows:
        rows: list

        def __post_init__(self):
            self.rows[:] = [row / 2 for row in self.rows]

    for sent in (Batch(scale=LONG, rows=[LONG], named={"a": LONG}), Rows([LONG])):
        np.testing.assert_equal(vars(carry(sent)), vars(sent))


def test_the_programs_own_registration_comes_first(own_names):
    before = encode(LONG)
    register(np.ndarray, encode=np.ndarray.tolist, decode=np.array)
    register(np.float32, encode=float, decode=np.float32)
    assert encode(LONG).count(b"ndarray") == 1
    assert arrays.NAME.encode() not in encode(LONG)
    assert carry(np.array([{}])).tolist() == [{}]
    assert type(carry(np.float32(1))) is np.float32
    assert_same(decode(before), LONG)


def message(header, items=b""):
    text = header if type(header) is bytes else json.dumps(header).encode()
    content = len(text).to_bytes(4, "big") + text + items
    value = msgpack.ExtType(11, msgpack.packb([arrays.NAME, content]))
    return msgpack.packb([m.REPLY, 1, value])


def nested(levels):
    return [1, [["a", nested(levels - 1), [], 0]]] if levels else "|u1"


@pytest.mark.parametrize(
    ("header", "reason"),
    [
        (["<f8", [2**27], "C"], "has 8 bytes, but its header says 1073741824"),
        (["<f8", [2**62, 2**62], "C"], "has 8 bytes, but"),
        (["<f8", [], "K"], "unknown order 'K'"),
        (["<f8", [-1, -1], "C"], "is not a shape"),
        (["<f8", [1.0], "C"], "is not a shape"),
        (["<f8", [1] * 65, "C"], "is not a shape"),
        (["|O", [1], "C"], "unknown dtype"),
        (["|S0", [2**30], "C"], "unknown dtype"),
        (["<M8[1s/0]", [1], "C"], "unknown dtype"),
        (["<f8,O", [1], "C"], "unknown dtype"),
        ([[8, [["a", "|O", [], 0]]], [1], "C"], "unknown dtype"),
        ([[8, [["a", "<f8", [], 1]]], [1], "C"], "lies outside"),
        ([[8, [["a", "<f8", [2**29], 0]]], [1], "C"], "lies outside"),
        ([[0, []], [2**30], "C"], "cannot have 0 bytes"),
        ([nested(17), [8], "C"], "nested deeper"),
        (["<f8"], "invalid header"),
        (b"[" * 2000, "invalid header"),
        (b"\xff", "invalid header"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_damaged_header_allocates_nothing(header, reason):
    codec, body = Codec(2**20), b"\x91" + message(header, bytes(8))
    assert reason in codec.decode(body)[0][m.VALUE].reason
    assert most_allocated(lambda: codec.decode(body)) < 2**18


def test_an_empty_array_of_huge_items_allocates_nothing():
    codec, body = Codec(2**20), b"\x91" + message(["|V999999999", [0], "C"])
    assert codec.decode(body)[0][m.VALUE].shape == (0,)
    assert most_allocated(lambda: codec.decode(body)) < 2**18


def test_bytes_behind_a_long_array_make_it_undecodable():
    payload = b"".join(arrays.payload(LONG))
    for damaged in (payload + b"\0", payload[:-1]):
        value = msgpack.ExtType(11, damaged)
        assert type(decode(msgpack.packb([m.REPLY, 1, value]))) is Undecodable


def test_a_receiver_without_numpy_says_so(monkeypatch):
    data = encode(LONG)
    monkeypatch.setitem(sys.modules, "numpy", None)
    assert "a numpy array needs numpy, which" in decode(data).reason
    with pytest.raises(EncodeError, match="object is not a type that can be sent"):
        encode(object())


def test_a_receiver_that_knows_no_arrays_names_them(monkeypatch):
    monkeypatch.delitem(registration._registered, arrays.NAME)
    assert "'numpy array' is not registered on this node" in decode(encode(LONG)).reason


FIRST_ARRAY = """
import sys
from clusterkit.errors import EncodeError
from clusterkit.wire.codec import Codec
codec = Codec(2**20)
try:
    codec.encode([3, 1, [(1, 2), object()]])
except EncodeError:
    print("numpy" in sys.modules)
print(codec.decode(sys.stdin.buffer.read())[0][2])
"""


def test_only_an_array_that_arrives_imports_numpy():
    body = b"\x91" + encode(np.arange(3))
    command = [sys.executable, "-c", FIRST_ARRAY]
    done = subprocess.run(command, input=body, check=True, capture_output=True)
    assert done.stdout == b"False\n[0 1 2]\n"


def test_the_page_shows_the_bytes_of_an_array():
    page = Path(__file__).parents[4] / "docs" / "internals" / "wire-protocol.md"
    assert f"    {stored(np.array([1, 2], '<i2')).hex()}\n" in page.read_text()


def test_arrays_that_were_stored_load():
    file = Path(__file__).parents[3] / "store" / "format1" / "array_rows.json"
    rows = json.loads(file.read_text())
    assert rows.keys() == KEPT.keys()
    for name, text in rows.items():
        assert_same(loaded(bytes.fromhex(text)), KEPT[name])
