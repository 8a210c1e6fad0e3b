"""Laws of the converter, for random types and their values."""

import json
from contextlib import suppress
from typing import Any

from hypothesis import given, strategies as st

from clusterkit.errors import DecodeError, EncodeError
from clusterkit.values.rows.json_text import bytes_of, plain_of
from tests.durable.state.drawn_types import JSON, KINDS, TEXTS, any_speed
from tests.durable.state.rows import assert_comes_back, loaded, saved


@any_speed
@given(KINDS, st.data())
def test_a_value_of_the_declared_type_loads_equal(kind, data):
    for value in data.draw(st.lists(kind.values, min_size=3, max_size=3)):
        try:
            back = assert_comes_back(kind.annotation, value)
        except EncodeError as error:
            if "inf would load as text" not in str(error):
                raise
        else:
            assert type(back) is type(value)


@any_speed
@given(KINDS, KINDS.flatmap(lambda kind: kind.values))
def test_any_value_is_refused_or_loads_equal(kind, value):
    try:
        saved(kind.annotation, value)
    except EncodeError:
        return
    assert_comes_back(kind.annotation, value)


@any_speed
@given(KINDS, JSON)
def test_any_row_is_refused_or_loads_what_can_be_saved(kind, stored):
    with suppress(DecodeError):
        state = loaded(kind.annotation, saved(Any, stored))
        state.renew()
        assert state.encode() == state.row


@given(st.dictionaries(TEXTS, TEXTS))
def test_any_text_comes_back_from_a_row_without_nul_and_surrogates(texts):
    data = bytes_of(json.dumps(texts, ensure_ascii=False))
    assert plain_of(data) == texts
    for text in [part for pair in json.loads(data).items() for part in pair]:
        assert b"\0" not in text.encode()
