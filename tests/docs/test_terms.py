"""A page defines each of our own terms in italics, or links it, where it first uses it."""

import re

import pytest

from .pages import FENCE, PAGES, name_of

TERMS = {
    "parked": "park(?:s|ed)?",
    "stuck": "stuck",
    "hook": "hooks?",
    "post": "posts?",
    "host": r"hosts?(?!\s+names?\b)",
}
MANUAL = [p for p in PAGES if p.parent.name in {"guide", "how-to", "explanation"}]
MANUAL += [p for p in PAGES if p.stem in {"architecture", "change-clusterkit"}]
NOT_PROSE = re.compile(r"`[^`]*`|^#.*|<!--.*?-->|(?<=\])\([^)]*\)", re.MULTILINE)
LINKED_OR_ITALIC = re.compile(r"\[[^\]]*\]|\*\w[^*\n]*\*")


def unexplained(page: str) -> dict[str, str]:
    """Return the terms whose first use is bare, each with the words around it."""
    prose = NOT_PROSE.sub("", FENCE.sub("", page)).replace("**", "")
    marked = [range(*found.span()) for found in LINKED_OR_ITALIC.finditer(prose)]
    return {
        term: prose[max(0, first.start() - 30) : first.end() + 30]
        for term, forms in TERMS.items()
        if (first := re.search(rf"\b{forms}\b", prose, re.IGNORECASE))
        and not any(first.start() in span for span in marked)
    }


@pytest.mark.parametrize("page", MANUAL, ids=name_of)
def test_terms_are_explained_at_their_first_use(page):
    assert unexplained(page.read_text("utf-8")) == {}


@pytest.mark.parametrize(
    ("text", "bare"),
    [
        ("A *host* sends [a post](x.md). Hosts keep posts.", []),
        ("Hosts run entities. A *host* is a node.", ["host"]),
        ("**A stuck task** is *not* parked, *yet*.", ["parked", "stuck"]),
        ("# Posts\nA webhook, `--host`, a host name and [mail](send-posts.md).", []),
    ],
)
def test_only_a_bare_first_use_in_prose_counts(text, bare):
    assert list(unexplained(text)) == bare
