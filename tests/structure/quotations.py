"""Reads the page of promises, and finds what the tests quote from it."""

import ast
import re
from functools import cache
from pathlib import Path
from typing import NamedTuple

TOP = Path(__file__).parents[2]


class Sentence(NamedTuple):
    heading: str
    promise: str
    """The whole list item."""
    span: range
    """Its place in `promise`."""

    def __str__(self):
        return self.promise[self.span.start : self.span.stop]


class Quotation(NamedTuple):
    words: str
    path: Path
    test: ast.AST | None
    """The written test that has it as a decorator, or None in a world."""

    @property
    def test_id(self):
        return f"{self.path.relative_to(TOP)}::{self.test.name}"


def plain(text):
    """Return Markdown without its links, emphasis and line breaks."""
    text = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", text)
    return " ".join(re.sub(r"[*`]", "", text).split())


def sentences_of(page):
    """Yield the sentences of the list items before "Not promised"."""
    promised, _ = page.split("\n## Not promised\n")
    for section in promised.split("\n## ")[1:]:
        heading = section.partition("\n")[0]
        for promise in map(plain, re.findall(r"(?m)^- (.*(?:\n .*)*)", section)):
            # The number of an inner list item follows a colon or a semicolon.
            for found in re.finditer(r"\S.*?(?<![:;] \d)\.(?= |$)", promise):
                yield Sentence(heading, promise, range(*found.span()))


SENTENCES = list(sentences_of((TOP / "docs/promises.md").read_text("utf-8")))


@cache
def sentences_with(words):
    """Return the sentences that the words quote, wholly or in part."""
    return {
        sentence
        for sentence in SENTENCES
        if (start := sentence.promise.find(words)) >= 0
        and start < sentence.span.stop
        and sentence.span.start < start + len(words)
    }


@cache
def quotations():
    paths = set(TOP.glob("tests/**/*.py")) - {TOP / "tests/structure/test_promises.py"}
    return [one for path in sorted(paths) for one in _quotations_in(path)]


def written_tests(sentences):
    """Return the quotations of the written tests that quote one of these sentences."""
    return [q for q in quotations() if q.test and sentences & sentences_with(q.words)]


def _quotations_in(path):
    source = path.read_text("utf-8")
    if not re.search(r"\bPromise\(\s*[\"']", source):
        return
    tree = ast.parse(source)
    tests = {
        decorator: statement
        for statement in tree.body
        for decorator in getattr(statement, "decorator_list", ())
    }
    for node in ast.walk(tree):
        match node:
            case ast.Call(ast.Name("Promise"), [words]):
                yield Quotation(ast.literal_eval(words), path, tests.get(node))
