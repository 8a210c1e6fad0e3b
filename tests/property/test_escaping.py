"""Laws of escaping, for any text."""

import ast
import json
import logging

from hypothesis import given, strategies as st

from clusterkit.structured_logging import log
from clusterkit.text.escapes import escaped
from tests.hostile_text import HOSTILE, READABLE, is_control

texts = st.text(st.sampled_from(f"{HOSTILE}\\'\"= \udc80") | st.characters())


def test_exactly_the_controls_are_escaped():
    characters = [*map(chr, range(0x10000)), "\U000e0067"]
    changed = [c for c in characters if escaped(c) != c]
    assert changed == [c for c in characters if is_control(c)]
    assert escaped(READABLE) == READABLE


@given(texts)
def test_escaping_twice_changes_nothing(text):
    assert escaped(escaped(text)) == escaped(text)


@given(texts)
def test_json_keeps_its_value(text):
    shown = escaped(json.dumps(text, ensure_ascii=False))
    assert json.loads(shown) == json.loads(json.dumps(text))


@given(texts)
def test_a_logged_value_is_one_word_or_a_literal_of_it(text):
    records, logger = [], logging.Logger("alone")  # noqa: LOG001 - without handlers
    logger.addFilter(records.append)
    log(logger, logging.INFO, "sold", item=text)
    shown = records[0].getMessage().removeprefix("sold item=")
    assert not any(map(is_control, shown))
    assert (ast.literal_eval(shown) if shown[0] in "'\"" else shown) == text
