"""Tests quote only the page of promises, check all of it, and tell stricter checks apart."""

import ast
import re
from pathlib import Path

import pytest

from tests import promises
from tests.promises import STRICTER, Promise, Stricter, judge

TOP = Path(__file__).parents[2]
PAGE = (TOP / "docs/promises.md").read_text("utf-8")

ONCE = Promise("A call to a plain actor or entity runs at most once")
KINDS = {"twice": [ONCE], "slow": STRICTER}


def plain(text):
    """Return Markdown without its links, emphasis and line breaks."""
    text = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", text)
    return " ".join(re.sub(r"[*`]", "", text).split())


def promises_of(page):
    """Return the list items before "Not promised", each with its indented lines."""
    promised, _ = page.split("\n## Not promised\n")
    return [plain(item) for item in re.findall(r"(?m)^- (.*(?:\n .*)*)", promised)]


ITEMS = promises_of(PAGE)


def items_with(promise):
    return [item for item in ITEMS if promise.words in item]


@pytest.fixture(scope="module")
def quotations():
    """Each quotation of the other tests, with a file that has it."""
    return {one: path for path, one in quoted() if path != Path(__file__)}


def quoted():
    for path in TOP.glob("tests/**/*.py"):
        if re.search(r"\bPromise\(\s*\"", source := path.read_text("utf-8")):
            for node in ast.walk(ast.parse(source)):
                match node:
                    case ast.Call(ast.Name("Promise"), args):
                        yield path, Promise._make(map(ast.literal_eval, args))


def test_each_quotation_is_part_of_one_promise(quotations):
    stale = [
        f"{path}: {one}"
        for one, path in quotations.items()
        if len(items_with(one)) != 1
    ]
    assert not stale, "\n".join(["quote the new words, or correct the check:", *stale])


def test_each_promise_has_a_check(quotations):
    checked = {item for one in quotations for item in items_with(one)}
    unchecked = [item for item in ITEMS if item not in checked]
    assert len(ITEMS) > 30
    assert not unchecked, "\n".join(["quote each in a test that shows it:", *unchecked])


def test_other_words_and_what_is_not_promised_are_no_promise():
    assert items_with(ONCE)
    assert not items_with(Promise("A call runs twice"))
    page = "Text.\n\n- **A** [b](c.md)\n  1. `d`\n- E\n\n## Not promised\n\n- F\n"
    assert promises_of(page) == ["A b 1. d", "E"]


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
