"""Each sentence of the page of promises has a written test, and each promise a break."""

import re

import pytest

from tests import promises
from tests.promises import STRICTER, Promise, Stricter, judge
from tests.structure.breaks.table import FILES, breaks_in
from tests.structure.quotations import (
    SENTENCES,
    quotations,
    sentences_of,
    sentences_with,
    written_tests,
)

ONCE = Promise("A call to a plain actor or entity runs at most once")
KINDS = {"twice": [ONCE], "slow": STRICTER}

BREAKS = [one for path in FILES for one in breaks_in(path)]

ABOUT_THE_STORE = re.compile(
    "Durable entities|Posts and reminders|Tasks and sagas|Limits|Locks and jobs"
    "|What save has|A durable entity's snapshots|Stored data|Neighbouring releases"
)
"""Headings, and the first words of promises under other headings."""

ON_POSTGRES = re.compile(r"store_url|postgres|pgbouncer")
"""The first letters of the fixtures that give a test a real server."""


def promises_with(words):
    return {sentence.promise for sentence in sentences_with(words)}


def assert_none(advice, found):
    lines = sorted(map(str, found))
    assert not lines, "\n".join([advice, *lines])


def test_each_quotation_is_part_of_one_promise():
    quoted = [(one.path, one.words) for one in quotations()]
    quoted += [(one.name, one.promise) for one in BREAKS]
    stale = [f"{at}: {words}" for at, words in quoted if len(promises_with(words)) != 1]
    assert_none("quote the new words, or correct the check:", stale)


def test_each_sentence_has_a_written_test():
    assert len(SENTENCES) > 100
    unquoted = [one for one in SENTENCES if not written_tests({one})]
    assert_none("put @Promise(…) above a test that shows each at its edge:", unquoted)


def test_each_promise_about_the_store_has_a_written_test_on_postgres():
    wanted = {
        one.promise
        for one in SENTENCES
        if ABOUT_THE_STORE.fullmatch(one.heading) or ABOUT_THE_STORE.match(one.promise)
    }
    tested = {
        promise
        for one in quotations()
        if one.test and any(ON_POSTGRES.match(it.arg) for it in one.test.args.args)
        for promise in promises_with(one.words)
    }
    assert len(wanted) > 20
    assert_none("quote each in a test that takes `store_url`:", wanted - tested)


def test_each_promise_has_a_break():
    broken = {promise for one in BREAKS for promise in promises_with(one.promise)}
    spared = {one.promise for one in SENTENCES} - broken
    assert_none("add a break for each to tests/structure/breaks:", spared)


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_each_break_still_fits_the_package(path):
    """If the code has moved, move its break too, and run `bin/test-breaks` for it."""
    for one in breaks_in(path):
        assert one.new in one.source()


def test_other_words_and_what_is_not_promised_are_no_promise():
    assert promises_with(ONCE.words)
    assert not promises_with("A call runs twice")
    page = "Text.\n## H\n- **A** [b](c.md):\n  1. `d`.\n- E is `x.y=1`. F.\n"
    page += "\n## Not promised\n\n- G.\n"
    assert list(map(str, sentences_of(page))) == ["A b: 1. d.", "E is x.y=1.", "F."]


def test_a_failure_quotes_its_promise():
    with pytest.raises(AssertionError, match=re.escape(str(ONCE))), ONCE:
        raise AssertionError
    with pytest.raises(AssertionError, match=re.escape(f"twice: call 7\n{ONCE}")):
        judge([("twice", "call 7")], KINDS)


@pytest.mark.parametrize("kind", ["slow", Stricter("twice")])
def test_a_stricter_check_counts_only_on_fixed_seeds(kind, monkeypatch):
    monkeypatch.setattr(promises, "STRICT", True)
    with pytest.raises(AssertionError, match="asks for more than the manual"):
        judge([(kind, "call 7")], KINDS)
    monkeypatch.setattr(promises, "STRICT", False)
    judge([(kind, "call 7")], KINDS)
    with pytest.raises(AssertionError, match="twice: call 8"):
        judge([(kind, "call 7"), ("twice", "call 8")], KINDS)
