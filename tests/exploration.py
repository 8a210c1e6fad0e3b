"""Plays the worlds of random faults with new seeds, and says how to repeat and keep a failure."""

import argparse
import json
import math
import secrets
import shlex
import subprocess
import sys
import tempfile
import time
from pathlib import Path

TOP = Path(__file__).parents[1]

WORLDS = [
    "tests/*/test_*schedules.py",
    "tests/*/*/test_*schedules.py",
    "tests/core/actors/test_actor_chaos.py",
    "tests/durable/changes/drawn/test_change_schedules.py",
    "tests/durable/drawn/test_drawn_sagas.py",
    "tests/entities/reminders/test_reminder_failures.py",
    "tests/fronts/django_app/virtual/test_*schedules.py",
    "tests/property/test_ring_promises.py",
    "tests/property/test_takeover_model.py",
]
"""In these files, each test that takes `sim_seed` holds on any seed, unless a promise breaks."""

VERDICTS = {0, 1}
"""The statuses with which pytest ends if it has run the tests."""


def main():
    options, for_pytest = parse_arguments()
    end = time.time() + 60 * options.minutes
    worlds = [
        str(p.relative_to(TOP)) for name in WORLDS for p in sorted(TOP.glob(name))
    ]
    seed, passed, failed, status, worst = options.first_seed, 0, [], 0, 0
    while time.time() < end and status in VERDICTS:
        print(f"seed {seed}", flush=True)  # noqa: T201
        arguments = [f"--first-seed={seed}", f"--stop-at={end}", *for_pytest, *worlds]
        status, passes, failures = play(arguments)
        seed, passed, failed = seed + 1, passed + len(passes), [*failed, *failures]
        worst = status or worst
    print(report(passed, failed))  # noqa: T201
    sys.exit(worst)


def parse_arguments():
    epilog = "Other options go to pytest. For one world: bin/explore 10 -k casts"
    parser = argparse.ArgumentParser(
        "bin/explore", description=__doc__, epilog=epilog, allow_abbrev=False
    )
    parser.add_argument("minutes", type=minutes, help="after which no test begins")
    new = secrets.randbelow(2**24)
    parser.add_argument("--first-seed", type=int, default=new, help="by default random")
    return parser.parse_known_args()


def minutes(text):
    if not 0 < float(text) < math.inf:
        raise argparse.ArgumentTypeError(f"{text} is not a number above 0")
    return float(text)


def play(arguments):
    """Return pytest's status, the tests that have passed, and those that have failed."""
    with tempfile.TemporaryDirectory() as cache:
        command = [TOP / ".ci/test-worlds", "-m", "seeded", "-o", f"cache_dir={cache}"]
        with subprocess.Popen([*command, *arguments]) as process:
            try:
                process.wait()
            except KeyboardInterrupt:  # pytest has got it too, and writes its lists
                process.wait()
        files = (
            Path(cache, "v", name) for name in ("clusterkit/passed", "cache/lastfailed")
        )
        lists = [
            json.loads(file.read_text()) if file.exists() else [] for file in files
        ]
    return process.returncode, *lists


def report(passed, failed):
    lines = []
    if failed:
        lines += ["", "To repeat a failure:"]
        lines += [f"  .ci/test-worlds {shlex.quote(test)}" for test in failed]
        lines += [
            "To keep it in CI once it is mended, say above its line what it found:"
        ]
        lines += [f"  echo {shlex.quote(test)} >> .ci/seeds.txt" for test in failed]
    return "\n".join([*lines, f"{passed} passed, {len(failed)} failed"])


if __name__ == "__main__":
    main()
