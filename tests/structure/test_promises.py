"""Each promise on the page of promises has a written test.

A promise and those indented under it form a *group*. Each group has a break, and each group
about the store has a test on PostgreSQL.
"""

import re
from collections import Counter

import pytest

from tests import promises
from tests.promise_page import Item, items_of, page_items
from tests.promises import STRICTER, Promise, Stricter, judge
from tests.structure.breaks.table import FILES, breaks_in
from tests.structure.quotations import quotations, written_tests

ONCE = Promise("call-at-most-once")
KINDS = {"twice": [ONCE], "slow": STRICTER}

BREAKS = [one for path in FILES for one in breaks_in(path)]

ABOUT_THE_STORE = {
    "Durable entities",
    "Posts and reminders",
    "Tasks and sagas",
    "Limits",
    "Locks and jobs",
    "Django's tasks",
    "save-is-never-lost",
    "stale-save-refused",
    "feed-shows-only-committed",
    "arguments-keep-parameters",
    "old-data-opens",
    "neighbouring-releases-cooperate",
}
"""Headings, and the ids of promises under other headings."""

ON_POSTGRES = re.compile(r"store_url|postgres|pgbouncer")
"""The first letters of the fixtures that give a test a real server."""


def groups_of(ids):
    """Return the groups of these promises, each as the id of its first promise."""
    return {item.parent or one for one, item in page_items().items() if one in ids}


def assert_none(advice, found):
    lines = sorted(map(str, found))
    assert not lines, "\n".join([advice, *lines])


def test_each_quotation_is_part_of_one_promise():
    named = [(one.path, one.promise) for one in quotations()]
    named += [(one.name, one.promise) for one in BREAKS]
    unknown = [f"{at}: {one}" for at, one in named if one not in page_items()]
    assert_none("docs/promises.md has no promise with these ids:", unknown)


def test_each_sentence_has_a_written_test():
    assert len(page_items()) > 100
    unquoted = [one for one in page_items() if not written_tests(one)]
    assert_none("put @Promise(…) above a test that shows each at its edge:", unquoted)


def test_each_promise_about_the_store_has_a_written_test_on_postgres():
    items = page_items()
    assert not ABOUT_THE_STORE - {*items, *(item.heading for item in items.values())}
    wanted = {one for one in items if {one, items[one].heading} & ABOUT_THE_STORE}
    tested = {
        one.promise
        for one in quotations()
        if one.test and any(ON_POSTGRES.match(it.arg) for it in one.test.args.args)
    }
    untested = groups_of(wanted) - groups_of(tested)
    assert_none("name each above a test that takes `store_url`:", untested)


def test_each_promise_has_a_break():
    spared = groups_of(page_items()) - groups_of({one.promise for one in BREAKS})
    assert_none("add a break for each to tests/structure/breaks:", spared)


def test_no_break_stands_twice():
    counts = Counter((one.promise, one.file, one.old, one.new) for one in BREAKS)
    assert [change for change, count in counts.items() if count > 1] == []


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_each_break_still_fits_the_package(path):
    """If the code has moved, move its break too, and run `bin/test-breaks` for it."""
    for one in breaks_in(path):
        assert one.new in one.source()


def test_other_words_and_what_is_not_promised_are_no_promise():
    page = 'Text.\n## H\n- <a id="a"></a>**A** [b](c.md):\n  1. `d`.\n'
    page += '  - <a id="e-f"></a>E. F.\n\n### I\n\nText.\n\n- <a id="j"></a>J.\n'
    page += '\n## Not promised\n\n- <a id="g"></a>G.\n'
    assert items_of(page) == {
        "a": Item("H", None, "A b: 1. d."),
        "e-f": Item("H", "a", "E. F."),
        "j": Item("H", None, "J."),
    }


@pytest.mark.parametrize("item", ["- B.", "  - B.", '- <a id="a"></a>B.'])
def test_a_promise_needs_an_id_of_its_own(item):
    with pytest.raises(ValueError, match="needs an id of its own"):
        items_of(f'\n## H\n- <a id="a"></a>A.\n{item}\n\n## Not promised\n')


def test_a_failure_quotes_its_promise():
    both = Promise("call-at-most-once", "post-once")
    assert all(page_items()[one].words in str(both) for one in both.ids)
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
