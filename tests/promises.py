"""The promises of `docs/promises.md`, which tests name by their ids.

A written test shows a promise at its edge, and has `@Promise(…)` as its first decorator.

A world of random faults names a promise at each check. `bin/explore` plays new seeds, which
may fail only for a broken promise. So it turns `STRICT` off. The other runs have fixed seeds,
and add the stricter checks.

| a check that | in a test | in an audit that collects violations |
|---|---|---|
| guards a promise | `with Promise(…): assert …` | its kind has promises in the table for `judge` |
| asks for more | `if STRICT: assert …` | its kind has `STRICTER` there, or is `Stricter(kind)` |
"""

from __future__ import annotations

import os

import pytest
import trio

from tests.promise_page import page_items

STRICT = os.environ.get("CLUSTERKIT_TEST_ONLY_PROMISES") != "1"

OVERTIME = 0.0 if STRICT else 1200.0
"""Virtual seconds to add to a wait for which the manual promises no time. This is twice
the longest pause that it allows after a fault."""


class Promise:
    """A promise of `docs/promises.md`, or several that one check guards together.

    As a block, it adds the page's words to each error. As a decorator, it gives a test the
    mark `promise`. Write the ids as literals, since `structure/test_promises.py` looks them up.
    """

    def __init__(self, first, *more):
        self.ids = first, *more

    def __str__(self):
        words = " ".join(page_items()[one].words for one in self.ids)
        return f'docs/promises.md promises ({", ".join(self.ids)}): "{words}"'

    def __call__(self, test):
        return pytest.mark.promise(self)(test)

    def __enter__(self):
        pass

    def __exit__(self, kind, error, traceback):
        if isinstance(error, Exception):
            error.add_note(str(self))


STRICTER = ()
"""The promises of a kind of violation that the manual does not rule out."""


class Stricter(str):
    """The kind of a violation that asks for more than the promises of its kind."""

    __slots__ = ()


def judge(violations, promises, story=""):
    """Fail for the violations that count in this run, and quote their promises.

    Args:
        violations: Tuples that begin with their kind, and end with a text.
        promises: By kind, a sequence of the promises that it breaks.
        story: What has happened.
    """
    first = {}
    for kind, *_, text in violations:
        broken = STRICTER if isinstance(kind, Stricter) else promises[kind]
        if broken or STRICT:
            first.setdefault((kind, *broken), text)
    lines = [story]
    for (kind, *broken), text in first.items():
        lines.append(f"{kind}: {text}")
        lines += map(str, broken or ["This check asks for more than the manual."])
    if first:
        raise AssertionError("\n".join(lines))


async def overtime(condition):
    """Wait for up to `OVERTIME`, until the condition holds."""
    deadline = trio.current_time() + OVERTIME
    while trio.current_time() < deadline and not condition():
        await trio.sleep(1)
