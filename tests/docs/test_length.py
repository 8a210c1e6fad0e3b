"""The manual stays short. The index says which pages belong to it."""

import re

from .checkouts import ROOT
from .pages import LINK

INDEX = ROOT / "docs" / "index.md"


def words(page):
    return len(page.read_text("utf-8").split())


def manual():
    """Return the index, and the pages that it links to under the heading "Manual"."""
    parts = re.split(r"^## (.*)$", INDEX.read_text("utf-8"), flags=re.MULTILINE)
    assert parts[1::2] == ["Manual", "More", "Internals"]
    files = (target.partition("#")[0] for target in LINK.findall(parts[2]))
    return {INDEX, *(INDEX.parent / file for file in files if file.endswith(".md"))}


def test_the_manual_has_at_most_45000_words():
    pages = manual()
    assert {"api.md", "promises.md", "1-genserver.md"} <= {page.name for page in pages}
    assert sum(map(words, pages)) <= 45_000, "cut repeats, or move rare cases to More"


def test_the_promises_have_at_most_2200_words():
    assert words(INDEX.parent / "promises.md") <= 2_200, "fold two promises into one"
