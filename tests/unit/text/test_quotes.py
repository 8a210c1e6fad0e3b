"""Values as people type and paste them."""

import pytest

from clusterkit.text.quotes import unquoted


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        (" foo\r\n", "foo"),
        ('"foo"', "foo"),
        ("'foo' ", "foo"),
        ("“foo”", "foo"),
        ('"', '"'),
        ('"a","b"', '"a","b"'),
        ('""', ""),
        ("it's", "it's"),
        ("\u200bfoo\u00a0", "foo"),
    ],
)
def test_quotes_and_white_space_around_a_value_are_dropped(typed, meant):
    assert unquoted(typed) == meant
