"""`first_item` reads the beginning of a stored array, in each of msgpack's forms."""

import msgpack
import pytest

from clusterkit.wire.stored_values import first_item


@pytest.mark.parametrize("first", ["", "größe", "x" * 31, "x" * 32, b"add", -1])
def test_the_first_item_is_read_once_all_of_it_is_there(first):
    for others in 0, 14, 15:
        data = msgpack.packb([first, *[0] * others])
        for size in range(len(data) + 1):
            is_whole = size >= len(data) - others
            assert first_item(data[:size]) == (first if is_whole else None)


@pytest.mark.parametrize("data", [b"\x90\xa1a", b"\x81\xa1a\x00", b"\x91\xa1\xff"])
def test_other_data_has_no_first_item(data):
    assert first_item(data) is None
