"""The worlds quote promises that the manual has, and tell stricter checks from them."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

from tests import promises
from tests.promises import STRICTER, Promise, Stricter, judge

TOP = Path(__file__).parents[2]

ONCE = Promise("explanation/entities.md#Promises", "A call or cast runs at most once")
KINDS = {"twice": [ONCE], "slow": STRICTER}


def plain(text):
    """Return Markdown without its links, anchors, emphasis and line breaks."""
    text = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", text)
    return " ".join(re.sub(r"<a id=.*?</a>|[*`\\]", "", text).split())


@cache
def sections(page):
    text = re.sub(r"(?ms)^```.*?^```", "", (TOP / "docs" / page).read_text("utf-8"))
    _, *parts = map(plain, re.split(r"(?m)^#+ (.*)$", text))
    return list(zip(parts[::2], parts[1::2], strict=True))


def is_in_the_manual(promise):
    page, _, heading = promise.place.partition("#")
    return any(h == heading and promise.words in text for h, text in sections(page))


def quoted():
    for path in TOP.glob("tests/**/*.py"):
        if re.search(r"\bPromise\(\s*\"", source := path.read_text("utf-8")):
            for node in ast.walk(ast.parse(source)):
                match node:
                    case ast.Call(ast.Name("Promise"), args):
                        yield path, Promise._make(map(ast.literal_eval, args))


def test_each_promise_is_under_its_heading_in_the_manual():
    found = list(quoted())
    assert len(found) > 50
    stale = [f"{path}: {one}" for path, one in found if not is_in_the_manual(one)]
    assert not stale, "\n".join(["quote the new words, or correct the check:", *stale])


def test_other_words_and_other_headings_are_noticed():
    assert not is_in_the_manual(ONCE._replace(words="A call runs twice"))
    assert not is_in_the_manual(ONCE._replace(place="explanation/entities.md#Entities"))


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
