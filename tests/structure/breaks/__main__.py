"""Plants each break in a copy of the checkout, and runs the written tests of its promise."""

import argparse
import os
import re
import shutil
import sys
import tempfile
from pathlib import Path

from tests.structure.breaks.table import FILES, breaks_in
from tests.structure.mutation.trials import planted, run
from tests.structure.quotations import TOP, written_tests

SECONDS = 120
"""For one test, as in other runs, and of CPU time for one break."""


def main():
    parser = argparse.ArgumentParser("bin/test-breaks", description=__doc__)
    parser.add_argument(
        "patterns",
        nargs="*",
        help="the name of a table, or a regular expression for a break's name or its promise's id",
    )
    chosen = choose(parser.parse_args().patterns)
    if not chosen:
        parser.error("no break matches")
    with tempfile.TemporaryDirectory() as folder:
        enter_copy(Path(folder))
        catchers = [catcher_of(one) for one in chosen]
        caught = [test for test in catchers if test]
        # A test that fails anyway has caught nothing.
        budget = SECONDS * len(caught)
        if caught and (failure := run(sorted(set(caught)), budget, SECONDS)):
            sys.exit(f"a test fails without a break: {failure[1]}")
    print(f"{len(caught)} of {len(chosen)} breaks were caught")  # noqa: T201
    sys.exit(len(caught) < len(chosen))


def choose(patterns):
    return [
        one
        for path in FILES
        for one in breaks_in(path)
        if not patterns
        or path.stem in patterns
        or any(
            re.search(pattern, f"{one.name}\n{one.promise}")
            for pattern in set(patterns) - {path.stem for path in FILES}
        )
    ]


def enter_copy(copy):
    for name in ("bin", "clusterkit", "docs", "tests"):
        shutil.copytree(TOP / name, copy / name)
    for name in (".git", ".venv", "README.md", "pyproject.toml"):
        (copy / name).symlink_to(TOP / name)
    os.chdir(copy)
    # So that child processes import the copy too, and no test is skipped.
    os.environ.update(PYTHONPATH=str(copy), CLUSTERKIT_TEST_FULL="1", CI="1")


def catcher_of(one):
    """Return the test that fails with the break, or None; print the verdict."""
    tests = [quoted.test_id for quoted in written_tests(one.promise)]
    failure = None
    if tests:
        with planted(Path("clusterkit", one.file), one.source(Path.cwd())):
            failure = run(list(dict.fromkeys(tests)), SECONDS, SECONDS)
    _, reason = failure or (None, f"the {len(set(tests))} tests of its promise pass")
    failed = re.match(r"FAILED (\S+?::\w+)", reason)
    print(f"{'caught' if failed else 'MISSED'}: {one.name}\n    {reason}", flush=True)  # noqa: T201
    return failed and failed[1]


if __name__ == "__main__":
    main()
