"""Compare the durable calls and the steps of several commits, in alternating slices.

    python tests/bench/durable_pairs.py [COMMIT ...] [--runs 3] [--slices 10] [--only D3,S64]

Each argument is a commit, or a folder that has the package. Without arguments, the program
compares the checkout with `BASELINE`, as each release must. The workloads are those of
`durable.py`, and those of `steps.py` with shorter sagas, on one PostgreSQL server with fsync.
A shared machine changes its speed within seconds, so the processes of all commits stay up,
and work in turn for a fraction of a second. Each run starts them anew, on new databases.

A cell divides a commit's rate by that of the first commit. A run's ratio is the median of its
slices, and the cell has the median and the range of the runs. Name one commit twice to see
the noise.

The ratios of `durable.py` to its entity by hand depend on the machine. So a release is judged
against `BASELINE` instead, and must keep the share `MUST` of each rate. Three runs with
`--slices 8 --seconds 0.4` have served for that.

Short slices miss two kinds of cost: rare pauses, which the median hides, and work that a host
leaves for the slices of the others. A slice of calls also includes one read of each key.
"""

import argparse
import asyncio  # noqa: TID251
import os
import random
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import perf_counter

import trio
from checkouts import checkout
from processes import ROOT
from table import with_range

sys.path.append(str(ROOT))  # last, so that the measured package comes before ours

from tests.bench import durable, steps
from tests.store.postgres import Postgres, find_programs

BASELINE = "451d6146"
"""The commit of 0.10.0. It stays the same for later releases: if each were compared with the
one before it, each could lose a tenth."""

MUST = 0.9
"""The share of the baseline's rate that each workload must keep. Lower ratios to the first
commit are marked as misses."""

STEPS = {"S1": ("steps of one task", 1, 800), "S64": ("steps of 64 tasks", 64, 4000)}
"""The title, the tasks, and about how many steps they do together in a second."""

TITLES = {name: row[0] for name, row in (durable.WORKLOADS | STEPS).items()}


async def measure_calls(url, seconds):
    """Print the rate of each workload that the standard input names."""
    with durable.host("only", url) as (_, address):
        options = {"nodes": [address], "cookie": durable.COOKIE}
        async with durable.create_client("web", **options) as client:
            while name := (await trio.to_thread.run_sync(sys.stdin.readline)).strip():
                _, callers, n, work, *_ = durable.WORKLOADS[name]
                rate, _ = await durable.rate(
                    client, work, durable.read, callers, durable.KEYS[:n], seconds
                )
                print(rate, flush=True)


async def measure_steps(url, seconds):
    """Likewise for the workloads of steps."""
    async with steps.launched_clusterkit(url) as run:
        while name := (await asyncio.to_thread(sys.stdin.readline)).strip():
            _, tasks, pace = STEPS[name]
            keys = [str(next(durable.NUMBERS)) for _ in range(tasks)]
            each, began = max(1, round(pace * seconds / tasks)), perf_counter()
            assert await run(keys, each) == [sum(range(each))] * tasks
            print(tasks * each / (perf_counter() - began), flush=True)


def package_alone(stack, variant):
    """Return a folder that has only the package, so that all commits run our benchmarks."""
    if "+" in variant:
        sys.exit(f"{variant}: only pairs.py takes suffixes")
    package = Path(checkout(stack, variant)["PYTHONPATH"], "clusterkit")
    folder = stack.enter_context(TemporaryDirectory())
    Path(folder, "clusterkit").symlink_to(package.resolve(strict=True))
    return folder


def start(stack, server, package, name, seconds):
    """Start the process that measures one workload with the package in a folder."""
    server.execute(f"create database {(database := server.fresh_name())}")
    environment = {
        "BENCH_PACKAGE": package,
        "PYTHONPATH": os.pathsep.join([package, str(ROOT), str(ROOT / "tests/bench")]),
        "PYTHONSAFEPATH": "1",  # or the host would import the package in its folder
    }
    words = [
        f"--child={server.url(database)}",
        f"--only={name}",
        f"--seconds={seconds}",
    ]
    process = subprocess.Popen(
        [sys.executable, __file__, package, *words],
        env=os.environ | environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    return stack.enter_context(process)


def ratios_of_run(server, packages, name, options):
    """Return the rate of each package but the first, divided by that of the first."""

    def rate_of(process):
        print(name, file=process.stdin, flush=True)
        return float(process.stdout.readline())

    with ExitStack() as stack:
        processes = [start(stack, server, p, name, options.seconds) for p in packages]
        rates = {process: [] for process in processes}
        for process in processes:  # a warm-up
            rate_of(process)
        for _ in range(options.slices):
            # In a fixed order, a process would always inherit the same one's leftover work.
            for process in random.sample(processes, len(processes)):
                rates[process].append(rate_of(process))
    first, *others = rates.values()
    return [median(a / b for a, b in zip(each, first, strict=True)) for each in others]


def cell(ratios):
    return with_range(ratios, "{:.2f}".format) + " MISS" * (median(ratios) < MUST)


def compare(options):
    if (programs := find_programs()) is None:
        sys.exit("PostgreSQL is not installed: apt-get install postgresql")
    first, *others = options.variants
    durable.row(f"rate, as a multiple of {first}", *others)
    print("|---|" + "--:|" * len(others))
    with ExitStack() as stack:
        packages = [package_alone(stack, variant) for variant in options.variants]
        server = stack.enter_context(Postgres(programs, fsync=True))
        server.set("autovacuum", "off")  # its work would count for another slice
        for name in options.only:
            runs = [
                ratios_of_run(server, packages, name, options)
                for _ in range(options.runs)
            ]
            durable.row(TITLES[name], *map(cell, zip(*runs, strict=True)))


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument(
        "variants", nargs="*", metavar="commit", default=[BASELINE, str(ROOT)]
    )
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument(
        "--slices", type=int, default=10, help="of each commit in a run"
    )
    parser.add_argument("--seconds", type=float, default=0.5, help="for each slice")
    parser.add_argument("--only", type=lambda text: text.split(","), default=[*TITLES])
    parser.add_argument("--child", metavar="URL", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not TITLES.keys() >= set(options.only):
        parser.error(f"--only takes some of {','.join(TITLES)}")
    if not options.child:
        compare(options)
    elif options.only[0] in STEPS:
        asyncio.run(measure_steps(options.child, options.seconds))
    else:
        trio.run(measure_calls, options.child, options.seconds)


if __name__ == "__main__":
    main()
