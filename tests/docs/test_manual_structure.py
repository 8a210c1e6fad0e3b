"""What keeps the manual short: each kind of page has only its own kind of text."""

import re
from itertools import pairwise

import pytest

from clusterkit import __version__

from .checkouts import ROOT
from .pages import PAGES, blocks, name_of

GUIDE = [page for page in PAGES if page.parent.name == "guide"]
RECIPES = [page for page in PAGES if page.parent.name == "how-to"]
WITHOUT_HISTORY = [
    page
    for page in PAGES
    if page.parent.name != "internals" and page.stem not in {"changelog", "upgrade"}
]
RELEASE = re.compile(r"(?<![\w.])0\.(\d+)\.0(?!\.?\d)(?!\w)")


@pytest.mark.parametrize("page", GUIDE + RECIPES, ids=name_of)
def test_a_page_that_teaches_has_no_section_of_limits(page):
    assert not re.search(r"(?mi)^#+ Limits$", page.read_text("utf-8"))


@pytest.mark.parametrize("page", GUIDE, ids=name_of)
def test_a_page_of_the_guide_has_a_program_or_commands(page):
    assert blocks(page)


def test_each_page_of_the_guide_links_to_the_next():
    index = (ROOT / "docs/index.md").read_text("utf-8")
    section = index.partition("\n## Guide\n")[2].partition("\n## ")[0]
    order = re.findall(r"(?m)^\d+\. \[.*?\]\(guide/(.*?)\)", section)
    assert sorted(order) == sorted(page.name for page in GUIDE)
    for name, following in pairwise(order):
        text = (ROOT / "docs/guide" / name).read_text("utf-8")
        assert f"]({following})" in text.rpartition("\n## ")[2], name


@pytest.mark.parametrize("page", WITHOUT_HISTORY, ids=name_of)
def test_only_the_changelog_and_upgrade_name_an_earlier_release(page):
    current = int(__version__.split(".")[1])
    # Performance also lists the versions of other packages.
    text = re.sub(r"(?m)^Versions: .*", "", page.read_text("utf-8"))
    assert [it[0] for it in RELEASE.finditer(text) if int(it[1]) < current] == []


def test_each_page_that_the_package_names_exists():
    titles = {page.read_text("utf-8").partition("\n")[0][2:] for page in PAGES}
    named_titles, named_paths = set(), set()
    for module in (ROOT / "clusterkit").rglob("*.py"):
        text = " ".join(module.read_text("utf-8").split())
        named_titles |= {*re.findall(r'\b(?:page|guide|recipe) "([A-Z][^"]*)"', text)}
        named_paths |= {*re.findall(r"\bdocs/[\w/.-]+\.(?:md|py)\b", text)}
    assert named_titles
    assert named_paths
    assert named_titles - titles == set()
    assert {path for path in named_paths if not (ROOT / path).exists()} == set()
