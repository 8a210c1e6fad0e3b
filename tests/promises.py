"""The promises of the manual that the worlds of random faults guard.

`bin/test-worlds` takes its seeds from the commit, so it may fail only for a broken promise.
It turns `STRICT` off. The other runs have fixed seeds, and add the stricter checks.

| a check that | in a test | in an audit that collects violations |
|---|---|---|
| guards a promise | `with Promise(…): assert …` | its kind has promises in the table for `judge` |
| asks for more | `if STRICT: assert …` | its kind has `STRICTER` there, or is `Stricter(kind)` |
"""

from __future__ import annotations

import os
from typing import NamedTuple

import trio

STRICT = os.environ.get("CLUSTERKIT_TEST_ONLY_PROMISES") != "1"

OVERTIME = 0.0 if STRICT else 1200.0
"""Virtual seconds to add to a wait for which the manual promises no time. This is twice
the longest pause that it allows after a fault."""


class Promise(NamedTuple):
    """A sentence of the manual. As a block, it adds itself to each error.

    Write both fields as literals: `structure/test_promises.py` looks them up.
    """

    place: str
    """The page in `docs`, and after `#` the text of the heading."""
    words: str
    """A quotation from under that heading, without markup."""

    def __str__(self):
        page, _, heading = self.place.partition("#")
        return f'docs/{page}, under "{heading}", promises: "{self.words}"'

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
