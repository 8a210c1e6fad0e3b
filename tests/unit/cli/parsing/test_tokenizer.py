"""Split typed lines into words."""

from __future__ import annotations

import random
import shlex

import pytest
from hypothesis import given, strategies as st

from clusterkit.cli.errors import UsageError
from clusterkit.cli.parsing.tokenizer import commands_of, split


def test_words_are_separated_by_spaces():
    assert split("  get \t bar ") == ["get", "bar"]


def test_an_empty_line_has_no_words():
    assert split("   ") == []


def test_json_needs_no_quotes_around_it():
    line = 'call counter add {"by": [1, 2]} [3, 4] 5'
    assert split(line) == ["call", "counter", "add", '{"by": [1, 2]}', "[3, 4]", "5"]


def test_text_in_double_quotes_stays_json_where_json_is_expected():
    assert split('call c e "a b" "5"') == ["call", "c", "e", '"a b"', '"5"']


def test_text_in_double_quotes_is_plain_text_elsewhere():
    assert split('get "bar"') == ["get", "bar"]
    assert split('find "user 42"') == ["find", "user 42"]


def test_text_in_single_quotes_is_literal():
    assert split("""call c e '{"a": 1}'""") == ["call", "c", "e", '{"a": 1}']


@pytest.mark.parametrize("line", ["get 'bar", 'get "bar', "call c e {1", "call c e ["])
def test_an_open_quote_or_bracket_is_refused(line):
    with pytest.raises(UsageError):
        split(line)


@pytest.mark.parametrize("word", ["“a b”", "„a“", "«a»", "\u2018a\u2019"])
def test_typographic_quotes_are_not_taken_for_text(word):
    with pytest.raises(UsageError, match="typographic quotes; write straight ones"):
        split(f"call c e {word}")
    assert split(f"call c e '{word}'")[3] == word


@given(st.text())
def test_any_line_gives_words_or_a_usage_error(line):
    try:
        words = split(line)
    except UsageError:
        return
    assert all(isinstance(word, str) for word in words)


@pytest.mark.parametrize(
    ("text", "commands"),
    [
        ("ping", ["ping"]),
        ("", []),
        ("ping\nhas foo\n\n", ["ping", "has foo"]),
        ("ping\r\nhas foo", ["ping", "has foo"]),
        ('call c e {"a":\n 1}\nping', ['call c e {"a":\n 1}', "ping"]),
        ("call c e 'a\nb'\nping", ["call c e 'a\nb'", "ping"]),
        ("# don't\nping", ["# don't", "ping"]),
        ("call c e {a\nping", ["call c e {a\nping"]),
    ],
)
def test_pasted_text_has_one_command_a_line(text, commands):
    assert list(commands_of(text)) == commands


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("nodes # all of them", ["nodes"]),
        ("nodes # 'an open quote", ["nodes"]),
        ("call counter add 5 #", ["call", "counter", "add", "5"]),
        ('find "#"', ["find", "#"]),
        ("find #42", ["find", "#42"]),
        ("find a#b", ["find", "a#b"]),
        ("# ping", []),
    ],
)
def test_a_lone_number_sign_begins_a_comment(line, words):
    assert split(line) == words
    assert list(commands_of(f"{line}\nping")) == [line, "ping"]


def test_quotes_are_read_as_by_a_shell_or_refused():
    rng, read = random.Random(0), 0
    pieces = [
        "a",
        "n",
        "é",
        "/",
        "5",
        " ",
        " ",
        "'",
        '"',
        "\\",
        "''",
        '""',
        '"a b"',
        "'a b'",
    ]
    for _ in range(4000):
        line = "get " + "".join(rng.choices(pieces, k=rng.randint(1, 8)))
        try:
            words = split(line)
        except UsageError:
            # Without a backslash, only what a shell refuses.
            if "\\" not in line:
                with pytest.raises(ValueError, match="No closing quotation"):
                    shlex.split(line)
            continue
        assert words == shlex.split(line), line
        read += 1
    assert read > 1000


@given(st.lists(st.text(), max_size=4))
def test_words_that_are_quoted_for_a_shell_come_back(words):
    assert split(shlex.join(["get", *words])) == ["get", *words]


def test_quotes_work_inside_of_a_target_or_an_argument():
    line = r"""call tally/"ann b" e name='a b' o\'brien "a"'b' "caf\u00e9" """
    words = ["tally/ann b", "e", "name=a b", "o'brien", "ab", r'"caf\u00e9"']
    assert split(line)[1:] == words
    assert split(r'find "caf\u00e9"') == ["find", "café"]


@pytest.mark.parametrize(
    "line",
    [
        "call a/o'brien e",
        r"call a/C\n e",
        r'find "C:\new"',
        "call a/“b” e",
        "call a e [1]2",
    ],
)
def test_a_doubtful_line_is_refused_without_the_next(line):
    assert list(commands_of(f"{line}\n{line}")) == [line, line]
    with pytest.raises(UsageError):
        split(line)


def test_a_separator_in_quotes_stays_as_it_is():
    assert list(commands_of("call c e 'a\u2028b\f'")) == ["call c e 'a\u2028b\f'"]
