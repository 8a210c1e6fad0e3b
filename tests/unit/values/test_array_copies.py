"""A local copy has its own arrays, except those that are read-only."""

import threading
from dataclasses import dataclass

import numpy as np
import pytest
from numpy.lib.stride_tricks import sliding_window_view

from clusterkit import register
from clusterkit.values.local_copy import arguments, copied_items, copy_value


def read_only(array):
    array.flags.writeable = False
    return array


class Tagged(np.ndarray):
    """It does not pass its attributes on to a copy."""


def tagged(buffer):
    array = buffer.view(Tagged)
    array.unit = "m"
    return array


VIEWS = {
    "itself": lambda b: b,
    "with gaps": lambda b: b[::2],
    "Fortran": lambda b: b.reshape(2, 3).T,
    "no axis": lambda b: b[1:2].reshape(()),
    "masked": lambda b: np.ma.array(b, mask=b > 4),
    "subclass": tagged,
    "structured": lambda b: b.view([("a", "i8"), ("b", "i8")]),
    "structured item": lambda b: b.view([("a", "i8"), ("b", "i8")])[0],
}


@pytest.mark.parametrize("view", VIEWS.values(), ids=VIEWS)
def test_a_copy_does_not_follow_its_buffer(view):
    array = view(buffer := np.arange(6, dtype="i8"))
    before = repr(array)
    copy = copy_value(array)
    buffer[:] = -1
    assert (type(copy), repr(copy)) == (type(array), before)
    assert copy.flags.writeable
    assert copy.flags.fnc == array.flags.fnc
    assert getattr(copy, "unit", None) == getattr(array, "unit", None)


@pytest.mark.filterwarnings("error")
def test_a_writable_broadcast_array_is_copied_without_a_warning():
    wide, _ = np.broadcast_arrays(buffer := np.zeros(1), np.zeros(2))
    copy = copy_value(wide)
    buffer[0] = 1
    assert copy.tolist() == [0, 0]


def test_a_copy_does_not_follow_its_mask():
    array = np.ma.array([1, 2], mask=[False, False])
    copy = copy_value(array)
    array.mask[0] = True
    assert copy.tolist() == [1, 2]


CONSTANTS = {
    "owner": lambda: read_only(np.zeros(2)),
    "only view": lambda: read_only(np.arange(6).reshape(2, 3)),
    "slice": lambda: read_only(np.zeros(4))[1:],
    "bytes": lambda: np.frombuffer(b"12345678"),
    "broadcast": lambda: np.broadcast_to(1.0, (9, 9)),
    "texts": lambda: read_only(np.array(["a"], object)),
    "masked": lambda: np.ma.masked,
    "view of a writable table": lambda: read_only(_BUFFER.view()),
    "windows": lambda: sliding_window_view(_BUFFER, 2),
    "structured item": lambda: read_only(np.zeros(1, [("a", "i8")]))[0],
}
_BUFFER = np.zeros(2)


@pytest.mark.parametrize("make", CONSTANTS.values(), ids=CONSTANTS)
def test_a_read_only_array_stays_shared(make):
    array = make()
    assert copy_value(array) is copy_value({"a": [array]})["a"][0] is array


def test_a_mapped_file_is_shared_only_for_reading(tmp_path):
    mapped = np.memmap(tmp_path / "table", "u1", "w+", shape=2)
    copy = copy_value(mapped)
    mapped[0] = 1
    mapped.flush()
    assert copy.tolist() == [0, 0]
    table = np.memmap(tmp_path / "table", "u1", "r")
    assert copy_value(table) is table


def test_a_loaded_table_stays_shared_while_its_slices_live(tmp_path):
    np.save(tmp_path / "table.npy", np.zeros((3, 2)))
    table = read_only(np.load(tmp_path / "table.npy"))  # its base stays writable
    for array in table, table[0], table[1:], table.T:
        assert copy_value(array) is array


def test_one_array_in_two_places_has_one_copy():
    (first, [second]), named = arguments((_BUFFER, [_BUFFER]), {"third": _BUFFER})
    assert first is second is named["third"] is not _BUFFER


@pytest.mark.parametrize("dtype", [object, [("a", "i4"), ("held", object)]], ids=str)
def test_the_objects_in_an_array_are_copied(dtype):
    def objects(array):
        return array["held"] if array.dtype.names else array

    array, rows = np.zeros((2, 2), dtype, order="F"), [1, 2]
    objects(array)[0, 1], objects(array)[1, 0] = rows, array
    copy, own_rows = copy_value([array, rows])
    assert objects(copy)[0, 1] is own_rows is not rows
    assert objects(copy)[1, 0] is copy
    objects(array)[0, 0] = threading.Lock()
    assert copy_value(array) is array


def test_a_frozen_record_is_a_constant_only_if_its_array_is(own_names):
    @register
    @dataclass(frozen=True, eq=False)
    class Frame:
        pixels: np.ndarray

    constant = Frame(read_only(np.zeros(2)))
    assert copy_value(constant) is constant
    assert copy_value(Frame(_BUFFER)).pixels is not _BUFFER


def test_only_a_copied_array_takes_room_in_a_stream():
    copy_value([np.zeros(100, "u1"), read_only(np.zeros(1000, "u1"))], parts := {})
    assert copied_items(parts) == 2 + 100
