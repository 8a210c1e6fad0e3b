"""A text that needs escapes in a row costs no more than a few copies of it."""

import json
import re
import tracemalloc

import pytest
from hypothesis import given, strategies as st

from clusterkit.values.rows.json_text import bytes_of, plain_of

FORMAT = re.compile(r"\0|[\ud800-\udfff]|\ufffd(?=0000|d[89a-f][0-9a-f]{2}|fffd)")
PARTS = "\0", "\\", "u0000", "\ufffd", "0000", "fffd", "d800", "\ud800", "\udc00", "a"


def check(text):
    data = bytes_of(json.dumps(text, ensure_ascii=False))
    assert json.loads(data) == FORMAT.sub(lambda c: f"\ufffd{ord(c[0]):04x}", text)
    assert plain_of(data) == text


@given(st.lists(st.sampled_from(PARTS)).map("".join))
def test_each_mix_of_escapes_has_the_stored_form(text):
    check(text)


@pytest.mark.parametrize("before", range(65_528, 65_538))
def test_an_escape_may_stand_where_a_long_text_is_cut(before):
    check("x" * before + "\ufffdd800\ud800\0")


@pytest.mark.parametrize("part", ["\0", "\\", "\ud800", "\ufffd0000"], ids=ascii)
def test_many_escapes_take_little_memory(part):
    text = json.dumps("\0" + part * 100_000, ensure_ascii=False)
    tracemalloc.start()
    try:
        plain_of(data := bytes_of(text))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 10 * len(data)
