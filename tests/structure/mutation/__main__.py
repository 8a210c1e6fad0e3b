"""Plants one small error at a time in a copy of HEAD, and runs the tests that reach it."""

import argparse
import ast
import os
import re
import subprocess
from collections import Counter
from itertools import accumulate, islice
from pathlib import Path

from coverage import CoverageData

from tests.structure.mutation import durations, mutants
from tests.structure.mutation.trials import PYTEST, planted, run


def main():
    options = parse_arguments()
    if not options.folder.exists():
        subprocess.run(["git", "clone", "-q", ".", options.folder], check=True)
    os.chdir(options.folder)
    # So that child processes import the copy too.
    os.environ["PYTHONPATH"] = str(Path.cwd())
    os.environ["CLUSTERKIT_TEST_LONG"] = "1"
    if not durations.FILE.exists():
        flags = ["-p", durations.__name__, "--cov", "--cov-context=test"]
        subprocess.run([*PYTEST, *flags, "--cov-report=", *options.tests], check=False)
    seconds = durations.of_passed_tests()
    paths = sorted(Path("clusterkit").rglob("*.py"))
    paths = [path for path in paths if re.search(options.code, str(path))]
    verdicts = Counter()
    for mutant in islice(mutants.shuffled(paths, options.seed), options.count):
        verdict, reason = judge(mutant, seconds, options.seconds)
        verdicts[verdict] += 1
        print(f"{verdict} {mutant}\n    {reason}", flush=True)  # noqa: T201
    print(dict(verdicts))  # noqa: T201


def parse_arguments():
    parser = argparse.ArgumentParser("bin/test-mutants", description=__doc__)
    add = parser.add_argument
    add("folder", type=Path, help="for the copy and its coverage; a next run reuses it")
    add("code", help="a regular expression for the paths of the modules to change")
    add("tests", nargs="*", help="files and folders; by default all")
    add("--seed", type=int, default=0)
    add("--count", type=int, default=100, help="of mutants")
    add("--seconds", type=float, default=60, help="of tests for one mutant")
    return parser.parse_args()


def judge(mutant, seconds, budget):
    """Return a verdict and its reason. Tests run until one fails."""
    reaching = tests_that_reach(mutant, seconds)
    starts = accumulate(map(seconds.get, reaching), initial=0)
    tests = [test for test, at in zip(reaching, starts, strict=False) if at < budget]
    with planted(mutant.path, mutant.code()):
        # Most mutants die at once, and pytest takes long to collect many files.
        for part in filter(None, [tests[:6], tests[6:]]):
            if failure := run(part, 15 + 2 * int(sum(map(seconds.get, part)))):
                return failure
    return "survived", f"{len(tests)} of the {len(reaching)} tests that reach it ran"


def tests_that_reach(mutant, seconds):
    """Return the tests of the statement; for a constant, those of its module.

    The first ones are cheap, and reach lines nearby that few others reach.
    """
    data = CoverageData()
    data.read()
    contexts = data.contexts_by_lineno(str(mutant.path.resolve()))
    lines, in_function = contexts, False
    for node in ast.walk(ast.parse(mutant.path.read_text())):  # from the outside in
        if isinstance(node, ast.stmt) and node.lineno <= mutant.line <= node.end_lineno:
            in_function |= isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
            if in_function:
                lines = range(node.lineno, node.end_lineno + 1)
    reaching, weight = set(), Counter()
    for line, names in contexts.items():
        tests = {name.rpartition("|")[0] for name in names} & seconds.keys()
        if line in lines:
            reaching |= tests
        for test in tests:
            weight[test] += 1 / len(tests) / (10 + abs(line - mutant.line))
    return sorted(reaching, key=lambda test: seconds[test] / weight[test])


if __name__ == "__main__":
    main()
