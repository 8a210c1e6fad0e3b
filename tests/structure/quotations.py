"""Finds the *quotations* of promises: each place where a test names an id in `Promise(…)`."""

import ast
import re
from functools import cache
from pathlib import Path
from typing import NamedTuple

TOP = Path(__file__).parents[2]


class Quotation(NamedTuple):
    promise: str
    path: Path
    test: ast.AST | None
    """The written test that has it as a decorator, or None in a world."""

    @property
    def test_id(self):
        return f"{self.path.relative_to(TOP)}::{self.test.name}"


@cache
def quotations():
    paths = set(TOP.glob("tests/**/*.py")) - {TOP / "tests/structure/test_promises.py"}
    return [one for path in sorted(paths) for one in _quotations_in(path)]


def written_tests(promise):
    """Return the quotations of the written tests that name the promise with this id."""
    return [one for one in quotations() if one.test and one.promise == promise]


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
            case ast.Call(ast.Name("Promise"), ids):
                for one in ids:
                    yield Quotation(ast.literal_eval(one), path, tests.get(node))
