"""What is wrong with text that is not JSON is named; TOML has its own test."""

from __future__ import annotations

import json

import pytest

from clusterkit.text.syntax_hints import json_mistake, odd_letter


@pytest.mark.parametrize(
    ("text", "mistake"),
    [
        ('{"a": 1,}', "delete the comma before }"),
        ("[1,\n]", "delete the comma before ]"),
        ("{“a”: 1}", "typographic quotes"),
        ("{'a': 1}", "text needs double quotes"),
        ('// ours\n{"a": 1}', "JSON has no comments"),
        ('{"a": 1 # one\n}', "JSON has no comments"),
        ('{"a": True}', "write true"),
        ('{"a": None}', "write null"),
        ('{"a":\u00a01}', "no-break space (U+00A0); write an ordinary space"),
        ('\u200b{"a": 1}', "zero width space (U+200B); delete it"),
        ("```\n{}\n```", "delete the fence"),
        ('{"a": "x}', "is not closed"),
        ('{"a": "x\ny"}', r"a line break in a text is written as \n"),
        (r'{"a": "C:\data"}', "write a backslash twice"),
        ('{"a":', "it ends too early"),
        ("", "it ends too early"),
        ('{"a" 1}', "Expecting ':' delimiter"),
    ],
)
def test_the_mistake_in_json_is_named(text, mistake):
    with pytest.raises(json.JSONDecodeError) as caught:
        json.loads(text)
    assert mistake in json_mistake(caught.value)


def test_letters_that_look_like_nothing_have_names():
    assert odd_letter("a \t\n b") == ""
    assert odd_letter("a\x1a") == "it has a control character (U+001A); delete it"
