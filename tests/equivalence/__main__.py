"""Checks that two commits behave alike: each drawn program gets the same transcript.

    python -m tests.equivalence BASE [OTHER] [--seeds COUNT] [--only WORLD ...]

This prints where the transcripts of a seed part, and a line for each world.
"""

import argparse
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.equivalence.trees import TOP, difference, playing
from tests.equivalence.worlds import WORLDS

SAMPLE = {"casts": 24, "sagas": 10, "loads": 3}
"""The seeds of a quick sample. The other worlds take seconds for a seed, and get one."""


def git(*arguments):
    done = subprocess.run(
        ["git", *arguments], cwd=TOP, capture_output=True, check=False
    )
    if done.returncode:
        sys.exit(done.stderr.decode())
    return done.stdout


def unpacked(commit):
    """Return a folder with the package and the tests of a commit. All worktrees share it."""
    name = git("rev-parse", "--verify", f"{commit}^{{tree}}").decode().strip()
    main = (TOP / git("rev-parse", "--git-common-dir").decode().strip()).parent
    folder = main / ".pytest_cache" / "trees" / name
    if not folder.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        # A judge reads the words of a broken promise from the docs.
        archive = git("archive", "--prefix=tree/", name, "clusterkit", "docs", "tests")
        with TemporaryDirectory(dir=folder.parent) as draft:
            subprocess.run(["tar", "-x", "-C", draft], input=archive, check=True)
            Path(draft, "tree").rename(folder)
    return folder


def parse_arguments():
    parser = argparse.ArgumentParser(description="Check that two commits behave alike.")
    add = parser.add_argument
    add("base", help="a commit")
    add("other", nargs="?", help="another one; by default the working tree")
    add("--first", type=int, default=0, help="the first seed")
    add("--seeds", type=int, help="how many for each world; by default a quick sample")
    add(
        "--only",
        nargs="+",
        choices=WORLDS,
        default=WORLDS,
        help="some worlds; casts and sagas are quick",
    )
    add("--ignore", nargs="+", default=(), help="log events that the base lacks")
    return parser.parse_args()


def main():
    given, failed = parse_arguments(), False
    folder = unpacked(given.base)
    changed = unpacked(given.other) if given.other else TOP
    for world in given.only:
        with (
            playing(folder, world, cache=folder / "digests") as base,
            playing(changed, world, given.ignore) as other,
        ):
            equal, count = 0, given.seeds or SAMPLE.get(world, 1)
            for seed in range(given.first, given.first + count):
                if text := difference(base, other, seed):
                    print(f"{world} {seed}:\n{text}", flush=True)  # noqa: T201
                equal += not text
            print(f"{world}: {equal} of {count} are equal", flush=True)  # noqa: T201
            failed |= equal < count
    return failed


if __name__ == "__main__":
    sys.exit(main())
