"""Print the tables of docs/explanation/performance.md, and say which goals hold.

    python tests/bench/summary.py [--only route] [--runs 3] [--write]

It takes about a quarter of an hour. All Python programs run on this interpreter, so install the
peers beside clusterkit; `service.py` and `route.py` name them. Only async-pykka gets its own
virtual environment. What is missing leaves its column empty.

Each *run* starts all programs anew. A figure is the median of the runs, with their range; a
goal is held against that median. Within a run of the route or of the service workload, the
programs take turns for several *rounds*. The run's time is the median of its rounds, and its
ratio is the median of their ratios.

The service workload is compared with the best peer. Its *floor* is an asyncio protocol with
msgspec or pydantic's JSON, and one HMAC for a batch. The floor of tiny messages sends signed
frames on trio; within a node it is bare trio tasks. No floor has actors, timeouts or reconnects.
"""

from __future__ import annotations

import argparse
import os
import platform
import re
import sys
from contextlib import suppress
from dataclasses import replace
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from statistics import median

import service
from peers import LOCAL, PEERS, REMOTE
from processes import ROOT, Failed, result_of
from run import Run, machine, progress
from table import ROWS, SUBJECT, Row, limit, mark_of, times, two_digits, with_range

LEAST_RUNS = 3
SERVICE_ROUNDS, ROUTE_ROUNDS = 9, 3

OTHERS = ("erlang", "async-pykka")
"""The peers that `peers.py` prepares."""

COLUMNS = (SUBJECT, "on uvloop", "floor", "aiohttp", "casty", "grpc", *OTHERS)
FLOORS = ("sealed", "bare")
PACKAGES = "trio msgpack ormsgpack pydantic uvloop msgspec aiohttp casty grpcio"

PAYLOADS = dict(
    zip(
        service.KINDS,
        ("tiny dict", "order as a dict", "as dataclasses", "as pydantic models"),
        strict=True,
    )
)
BUSY = ((0.95, 0.3), (0.45, 0.25), (0.9, 0.4), (0.75, 0.4))
SINGLE = ((1, 0.6), (1.1, 0.5), (1.3, 0.7), (1.3, 0.8))
"""The must and the aim for each payload, as multiples of the best peer's CPU time."""

SERVICES = (
    ("64 calls in flight, client in a thread", 64, "", BUSY),
    ("64 calls in flight, client as a guest", 64, "+guest", BUSY),
    ("one call at a time, client in a thread", 1, "", ((None, None),) * 4),
    ("one call at a time, client as a guest", 1, "+guest", SINGLE),
)
PARTS = {
    "tiny": ("Tiny messages on trio", (*REMOTE, *LOCAL), 1),
    "savina": ("Within a node, µs of CPU", ("savina",), 0.1),
    "asyncio": ("Within a node on asyncio, µs of CPU", ("asyncio",), 1),
    "many": ("Many actors", ("many",), 1),
}
"""The heading, the workloads and their scale."""

CALL_HEADLINE = """\
On {machine}, a call between two nodes takes {w1_p50_us} µs, and 64 callers together make {w2_cps} calls a second"""

WAYS = {
    "floor": "FastAPI alone",
    "asyncpg": "asyncpg by hand",
    "sqlalchemy": "SQLAlchemy's ORM",
    "dbos": "DBOS",
}
ROUTES = {
    "one": ("one request at a time", 2.1, 1.2),
    "keys": ("64 connections, 64 keys", 1.3, 0.7),
    "cold": ("64 connections, a new key each time", 1.9, 0.9),
    "reads": ("64 connections, reads", 1.45, 0.7),
}
"""The title, the must and the aim, as multiples of the CPU time of asyncpg by hand."""

ROUTE_TABLES = (
    "clusterkit's CPU time, as a multiple of",
    "µs of CPU for a request",
    "clusterkit alone",
)
ROUTE_PACKAGES = "fastapi uvicorn uvloop httptools psycopg asyncpg sqlalchemy dbos"
ROUTE_HEADLINE = """\
With 64 connections, a durable entity takes {keys[asyncpg]} times the CPU time of one hand-written asyncpg statement, and {keys[sqlalchemy]} times that of SQLAlchemy's ORM. \
With one request at a time, it takes {one[asyncpg]} times that of the statement"""

PAGE, README = ROOT / "docs/explanation/performance.md", ROOT / "README.md"

LEFT_OUT = ("w1_p99_us", "w1_async_p50_us", "w2_async_cps", "w3_async_mps")
SHOWN = [row for row in ROWS if row.key not in LEFT_OUT]


class Summary:
    """Prints the tables, and keeps what is to be said below them."""

    def __init__(self, runs, scale, rounds):
        self.runs, self.scale, self.rounds = runs, scale, rounds
        self.marks, self.skipped, self.versions = {}, {}, {}
        self.section, self.sections = "", {}
        self.figures = {}
        self.message_tables, self.route_tables, self.route_ratios = "", "", {}

    def heading(self, title):
        self.section = title
        self.sections[title] = {}

    def row(self, row, values, ratios, mark):
        """Keep a row, from each run's value by column and each run's ratio."""
        if row.must is not None:
            self.marks[f"{self.section}: {row.title}, {limit(row, row.must)}"] = mark
        cells = {name: with_range([median(runs)]) for name, runs in values.items()}
        if ours := values.get(SUBJECT):
            self.figures.setdefault(row.key, two_digits(ours))
        cells[SUBJECT] = with_range(ours) if ours else ""
        if ratios:
            cells |= {"ratio": with_range(ratios), "to": row.versus}
        self.sections[self.section][row.title] = cells

    def services(self):
        here = os.path.relpath(ROOT)
        ours = [here + m + loop for m in ("", "+guest") for loop in ("", "+uvloop")]
        variants = []
        for variant in (*ours, *service.NEEDS):
            if variant != here and (lacking := service.missing(variant)):
                self.skipped[variant] = f"it needs {', '.join(lacking)}"
            else:
                variants.append(variant)
        progress("the service workload")
        sizes = {
            "rounds": self.rounds or SERVICE_ROUNDS,
            "seconds": 0.1 * self.scale,
            "keys": max(1, int(service.KEYS * self.scale)),
        }
        runs = [service.measure(variants, **sizes) for _ in range(self.runs)]
        progress("")
        for title, flight, mode, goals in SERVICES:
            self.heading(f"Service, µs of CPU: {title}")
            for kind, (must, aim) in zip(service.KINDS, goals, strict=True):
                row = Row(kind, PAYLOADS[kind], "", kind="ratio", must=must, aim=aim)
                self.service(row, [run[kind, flight] for run in runs], here + mode)

    def service(self, row, runs, variant):
        names = {variant: SUBJECT, f"{variant}+uvloop": "on uvloop"}
        values = {names.get(name, name): middles(runs, name, "cpu") for name in runs[0]}
        ratios, mark = [], ""
        if peers := values.keys() & service.NEEDS.keys() - {"floor"}:
            row = replace(row, versus=min(peers, key=lambda p: median(values[p])))
            ratios = cpu_ratios(runs, variant, row.versus)
            if not self.skipped.keys() & {"aiohttp", "casty"}:  # the best are these
                mark = mark_of(row, median(ratios))
        self.row(row, values, ratios, mark)

    def part(self, title, workloads, scale):
        os.environ["BENCH_SCALE"] = str(scale)
        run = Run(",".join(workloads))
        run.prepare([p for p in PEERS if p.name in (SUBJECT, *FLOORS, *OTHERS)])
        for _ in range(self.runs):
            run.round(title)
        self.skipped |= {f"{who} in {title!r}": why for who, why in run.skipped.items()}
        self.versions |= run.versions
        # Erlang's few actors fit into memory that its VM has already touched.
        run.samples.get("erlang", {}).pop("w6_rss_b", None)
        self.heading(title)
        for row in [row for row in SHOWN if row.workload in workloads]:
            values = {
                peer: runs
                for peer, samples in run.samples.items()
                if (runs := samples.get(row.key) or samples.get(row.their_key))
            }
            ours, theirs = values.get(SUBJECT, []), values.get(row.versus, [])
            ratios = [a / b for a, b in zip(ours, theirs, strict=False) if b]
            judged = ratios if row.kind == "ratio" else ours
            mark = mark_of(row, median(judged)) if judged else ""
            if (floor := row.versus if row.versus in FLOORS else FLOORS[0]) in values:
                values["floor"] = values[floor]
            named = replace(row, versus="floor") if row.versus in FLOORS else row
            self.row(named, values, ratios, mark)

    def messages(self, only):
        if "service" in only:
            self.services()
        for name, (title, workloads, scale) in PARTS.items():
            if name in only:
                self.part(title, workloads, scale * self.scale)
        columns = *COLUMNS, "ratio", "to"
        tables = [table(title, rows, columns) for title, rows in self.sections.items()]
        tables.append(footer(self.runs, self.versions, PACKAGES))
        print("\n\n".join(tables), flush=True)
        # The page has only the first table of the service.
        left_out = tuple(f"| Service, µs of CPU: {row[0]}" for row in SERVICES[1:])
        self.message_tables = "\n\n".join(
            t for t in tables if not t.startswith(left_out)
        )

    def route(self):
        progress("the route")
        command = [sys.executable, "-m", "tests.bench.route"]
        command += [f"--rounds={self.rounds or ROUTE_ROUNDS}"]
        command += [f"--requests={int(3000 * self.scale)}"]
        runs = [result_of(command, timeout=900) for _ in range(self.runs)]
        progress("")
        for way, lacking in runs[0]["skipped"].items():
            self.skipped[f"{way} in the route"] = f"it needs {', '.join(lacking)}"
        if SUBJECT not in runs[0]["skipped"]:
            loads = {
                title: self.route_cells(load, [run["loads"][load] for run in runs])
                for load, (title, *_) in ROUTES.items()
            }
            tables = [
                table(title, {load: cells[n] for load, cells in loads.items()})
                for n, title in enumerate(ROUTE_TABLES)
            ]
            versions = {"PostgreSQL": runs[0]["postgres"]}
            tables.append(footer(self.runs, versions, ROUTE_PACKAGES))
            self.route_tables = "\n\n".join(tables)
            print(f"\n{self.route_tables}")

    def route_cells(self, load, runs):
        """Return the cells of a load for each of `ROUTE_TABLES`."""
        title, must, aim = ROUTES[load]
        row = Row(load, title, "", kind="ratio", must=must, aim=aim)
        ratios = {way: cpu_ratios(runs, SUBJECT, way) for way in runs[0]}
        shown = {way: with_range(found, times) for way, found in ratios.items()}
        self.route_ratios[load] = {
            way: two_digits(runs) for way, runs in ratios.items()
        }
        mark = mark_of(row, median(ratios["asyncpg"])) if "asyncpg" in ratios else ""
        self.marks[f"Route: {title}, {limit(row, must)} asyncpg"] = mark
        ways = {name: way for way, name in WAYS.items() if way in shown}
        cpu = {
            name: with_range([median(middles(runs, way, "cpu"))])
            for name, way in ({SUBJECT: SUBJECT} | ways).items()
        }
        rates = [1e6 / time for time in middles(runs, SUBJECT, "time")]
        own = {
            "requests a second": with_range(rates),
            "PostgreSQL's CPU, µs": with_range(middles(runs, SUBJECT, "postgres")),
            "WAL, bytes": with_range(middles(runs, SUBJECT, "wal"), "{:,.0f}".format),
        }
        return {name: shown[way] for name, way in ways.items()}, cpu, own

    def close(self):
        held = sum(mark in {"must", "aim"} for mark in self.marks.values())
        print(f"\n{held} of {len(self.marks)} musts hold")
        for title, mark in self.marks.items():
            if mark in {"MISS", ""}:
                print("missed" if mark else "not judged", title, sep=": ")
        for name, reason in self.skipped.items():
            print(f"skipped {name}: {reason}")

    def write(self):
        """Put the tables into their page, and the headlines into the README."""
        if self.route_tables:
            headline = ROUTE_HEADLINE.format(**self.route_ratios)
            pattern = r"With 64 connections, .*? that of the statement"
            rewrite(README, pattern, headline)
            pattern = rf"\| {ROUTE_TABLES[0]}.*?\nVersions: [^\n]*"
            rewrite(PAGE, pattern, self.route_tables)
        if not self.message_tables:
            return
        headline = CALL_HEADLINE.format(machine=processor(), **self.figures)
        rewrite(README, r"On \d+ cores .*? calls a second", headline)
        rewrite(PAGE, r"\| Service, .*?\nVersions: [^\n]*", self.message_tables)


def middles(runs, name, figure):
    """Return for each run the median of a program's rounds."""
    return [service.middle(run[name], figure) for run in runs]


def cpu_ratios(runs, ours, theirs):
    """Return for each run the median of the rounds' ratios of CPU time."""
    return [median(service.ratios(run[ours], run[theirs])) for run in runs]


def table(title, rows, order=()):
    """Return a table from the cells of each row. It has only the columns that are used."""
    used = dict.fromkeys(name for cells in rows.values() for name in cells)
    columns = [name for name in order or used if name in used]
    lines = [[title, *columns], ["---", *["--:"] * len(columns)]]
    lines += [
        [row, *(cells.get(c, "") for c in columns)] for row, cells in rows.items()
    ]
    return "\n".join(re.sub(" +", " ", f"| {' | '.join(line)} |") for line in lines)


def footer(runs, versions, packages):
    """Return the lines below a table: the machine, these versions and those of packages."""
    for package in packages.split():
        with suppress(PackageNotFoundError):
            versions[package] = version(package)
    listed = ", ".join(f"{name} {text}" for name, text in versions.items())
    return f"Runs: {runs}. Machine: {machine()}.\nVersions: {listed}."


def processor():
    """Return the machine as the README names it. Like the route, this needs Linux."""
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return f"{os.cpu_count()} cores ({model[1] if model else platform.machine()})"


def rewrite(file, pattern, text):
    """Replace the one part of a file that matches."""
    before, after = re.split(pattern, file.read_text(), flags=re.DOTALL)
    file.write_text(before + text + after)


def main():
    parts = ["service", *PARTS, "route"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=parts, default=parts)
    parser.add_argument("--scale", type=float, default=1, help="of counts and times")
    parser.add_argument("--runs", type=int, default=LEAST_RUNS, help="of each part")
    parser.add_argument("--rounds", type=int, help="within a run, in place of its own")
    parser.add_argument(
        "--write", action="store_true", help="update the page and README.md"
    )
    options = parser.parse_args()
    if options.write and (options.only not in (parts, ["route"]) or options.scale != 1):
        parser.error(
            "--write needs whole tables; use no --scale, and --only only for route"
        )
    if options.runs < (least := LEAST_RUNS if options.write else 1):
        parser.error(f"--runs must be at least {least}")
    summary = Summary(options.runs, options.scale, options.rounds)
    try:
        if options.only != ["route"]:
            summary.messages(options.only)
        if "route" in options.only:
            summary.route()
    except Failed as reason:
        sys.exit(str(reason))
    summary.close()
    if options.scale < 1:
        print(f"the musts are for scale 1; at {options.scale:g} some are easier")
    if options.write:
        if summary.skipped:
            sys.exit("nothing is written, because the table has gaps")
        summary.write()


if __name__ == "__main__":
    main()
