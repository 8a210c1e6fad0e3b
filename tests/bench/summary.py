"""Print the tables of docs/explanation/performance.md, and say which goals hold.

    python tests/bench/summary.py [--only route] [--write]

It takes about nine minutes. All Python programs run on this interpreter, so install the peers
beside clusterkit; `service.py` and `route.py` name them. What is missing leaves its column empty.

A ratio of the route is the median of the ratios of five rounds.

A ratio of the service workload is the median of 21 rounds, against the best peer.
Its *floor* is an asyncio protocol with msgspec or pydantic's JSON, and one HMAC for a
batch. Tiny messages are medians of three rounds. Their floor sends signed frames on
trio; within a node it is bare trio tasks. No floor has actors, timeouts or reconnects.
"""

from __future__ import annotations

import argparse
import os
import re
import sys
from contextlib import suppress
from dataclasses import replace
from importlib.metadata import PackageNotFoundError, version
from statistics import median

import service
from peers import LOCAL, PEERS, REMOTE
from processes import ROOT, Failed, result_of
from run import Run, machine, progress
from table import ROWS, SUBJECT, Row, judge, limit, mark_of, medians, number

COLUMNS = (SUBJECT, "on uvloop", "floor", "aiohttp", "casty", "grpc", "erlang")
VERDICTS = {"": "not judged", "MISS": "**no**"}
FLOORS = ("sealed", "bare")
PACKAGES = "trio msgpack ormsgpack pydantic uvloop msgspec aiohttp casty grpcio"

PAYLOADS = dict(
    zip(
        service.KINDS,
        ("tiny dict", "order as a dict", "as dataclasses", "as pydantic models"),
        strict=True,
    )
)
BUSY = ((0.8, 0.4), (0.5, 0.3), (0.9, 0.4), (0.8, 0.4))
SINGLE = ((1, 0.6), (1.1, 0.7), (1.5, 0.8), (1.5, 0.8))
"""The must and the aim for each payload, as multiples of the best peer's CPU time."""

SERVICES = (
    ("64 calls in flight, client in a thread", 64, "", BUSY),
    ("64 calls in flight, client as a guest", 64, "+guest", BUSY),
    ("one call at a time, client in a thread", 1, "", ((None, None),) * 4),
    ("one call at a time, client as a guest", 1, "+guest", SINGLE),
)
PARTS = {
    "tiny": ("Tiny messages on trio", (*REMOTE, *LOCAL), 1, 3),
    "savina": ("Within a node, µs of CPU", ("savina",), 0.1, 3),
    "many": ("Many actors", ("many",), 1, 1),
}
"""The heading, the workloads, their scale and their rounds."""

HEADLINE = """\
An asyncio client sends a 1 kB order to 10,000 entities in another process, and gets it back. With 64 calls in flight on two cores,
it makes {dict[rate]} signed calls a second with dicts, and {pydantic[rate]} with pydantic models. A call with models takes {pydantic[cpu]} µs of CPU in
both processes together; aiohttp with JSON takes {pydantic[aiohttp]} µs. Within a node Erlang is ahead: the workloads of Savina and Skynet take
{least:.0f} to {most:.0f} times Erlang's CPU time"""

WAYS = {
    "floor": "FastAPI alone",
    "asyncpg": "asyncpg by hand",
    "sqlalchemy": "SQLAlchemy's ORM",
    "dbos": "DBOS",
}
ROUTES = {
    "one": ("one request at a time", 1.8, 1.2),
    "keys": ("64 connections, 64 keys", 1, 0.7),
    "cold": ("64 connections, a new key each time", 1.6, 0.9),
    "reads": ("64 connections, reads", 1, 0.7),
}
"""The title, the must and the aim, as multiples of the CPU time of asyncpg by hand."""

ROUTE_PACKAGES = "fastapi uvicorn uvloop httptools psycopg asyncpg sqlalchemy dbos"
ROUTE_HEADLINE = """\
A FastAPI route adds an item to a cart in PostgreSQL, once for each idempotency key. With 64 connections, a durable entity takes {keys[asyncpg]} times
the CPU time of one hand-written asyncpg statement, and {keys[sqlalchemy]} times that of SQLAlchemy's ORM.
A lone request takes {one[asyncpg]} times that of the statement. The figures count the web server and the database"""

PAGE, README = ROOT / "docs/explanation/performance.md", ROOT / "README.md"

LEFT_OUT = ("w1_p99_us", "w1_async_p50_us", "w2_async_cps", "w3_async_mps")
SHOWN = [row for row in ROWS if row.key not in LEFT_OUT]


class Summary:
    """Prints the table, and keeps what is to be said below it."""

    def __init__(self):
        self.marks, self.skipped, self.versions = {}, {}, {}
        self.section, self.lines = "", []
        self.figures, self.ratios = {}, {}
        self.route_lines, self.route_ratios = [], {}

    def say(self, line):
        self.lines.append(line)
        print(line, flush=True)

    def line(self, *cells):
        empty = [""] * (len(COLUMNS) + 3 - len(cells))
        self.say(re.sub(" +", " ", f"| {' | '.join([*cells, *empty])} |"))

    def heading(self, title):
        self.section = title
        self.line(f"**{title}**")

    def row(self, row, cells, ratio, mark):
        if row.must is not None:
            self.marks[f"{self.section}: {row.title}"] = mark
        self.figures.setdefault(row.key, cells)
        self.ratios.setdefault(row.key, ratio)
        times = "" if ratio is None else f"{number(ratio)} x {row.versus}"
        verdict = VERDICTS.get(mark, "yes")
        goal = "" if row.must is None else f"{limit(row, row.must)}: {verdict}"
        self.line(row.title, *[cells.get(name, "") for name in COLUMNS], times, goal)

    def services(self, scale, rounds):
        here = os.path.relpath(ROOT)
        ours = [here + m + loop for m in ("", "+guest") for loop in ("", "+uvloop")]
        variants = []
        for variant in (*ours, *service.NEEDS):
            if variant != here and (lacking := service.missing(variant)):
                self.skipped[variant] = f"it needs {', '.join(lacking)}"
            else:
                variants.append(variant)
        progress("the service workload")
        keys = max(1, int(service.KEYS * scale))
        results = service.measure(
            variants, rounds=rounds or 21, seconds=0.1 * scale, keys=keys
        )
        progress("")
        for title, flight, mode, goals in SERVICES:
            self.heading(f"Service, µs of CPU: {title}")
            for kind, (must, aim) in zip(service.KINDS, goals, strict=True):
                row = Row(kind, PAYLOADS[kind], "", kind="ratio", must=must, aim=aim)
                self.service(row, results[kind, flight], here + mode)

    def service(self, row, runs, variant):
        names = {variant: SUBJECT, f"{variant}+uvloop": "on uvloop"}
        cpu = {names.get(name, name): service.middle(runs[name]) for name in runs}
        cells = {name: number(value) for name, value in cpu.items()}
        cells["rate"] = number(service.middle(runs[variant], "per_second"))
        cells["cpu"] = cells[SUBJECT]
        cells[SUBJECT] += f" ({cells['rate']}/s)"
        ratio, mark = None, ""
        if peers := cpu.keys() & service.NEEDS.keys() - {"floor"}:
            row = replace(row, versus=min(peers, key=cpu.get))
            ratio = median(service.ratios(runs[variant], runs[row.versus]))
            if not self.skipped.keys() & {"aiohttp", "casty"}:  # the best are these
                mark = mark_of(row, ratio)
        self.row(row, cells, ratio, mark)

    def part(self, title, workloads, scale, rounds):
        os.environ["BENCH_SCALE"] = str(scale)
        run = Run(",".join(workloads))
        run.prepare([p for p in PEERS if p.name in (SUBJECT, *FLOORS, "erlang")])
        for _ in range(rounds):
            run.round(title)
        self.skipped |= {f"{who} in {title!r}": why for who, why in run.skipped.items()}
        self.versions |= run.versions
        middle = medians(run.samples)
        # Erlang's few actors fit into memory that its VM has already touched.
        middle.get("erlang", {}).pop("w6_rss_b", None)
        self.heading(title)
        for row in [row for row in SHOWN if row.workload in workloads]:
            found = {
                peer: values.get(row.key, values.get(row.their_key))
                for peer, values in middle.items()
            }
            floor = row.versus if row.versus in FLOORS else FLOORS[0]
            found["floor"] = found.get(floor)
            cells = {peer: number(v) for peer, v in found.items() if v is not None}
            verdict = judge(row, middle)
            named = replace(row, versus="floor") if row.versus in FLOORS else row
            self.row(named, cells, verdict.ratio, verdict.mark)

    def messages(self, only, scale, rounds):
        self.line("", *COLUMNS, "ratio", "must")
        self.say("|---|" + "--:|" * len(COLUMNS) + "---|---|")
        if "service" in only:
            self.services(scale, rounds)
        for name, (title, workloads, own_scale, own_rounds) in PARTS.items():
            if name in only:
                self.part(title, workloads, own_scale * scale, rounds or own_rounds)
        self.say(footer(self.versions, PACKAGES))

    def route(self, scale, rounds):
        progress("the route")
        command = [sys.executable, "-m", "tests.bench.route", f"--rounds={rounds or 5}"]
        found = result_of([*command, f"--requests={int(3000 * scale)}"], timeout=900)
        progress("")
        for way, lacking in found["skipped"].items():
            self.skipped[f"{way} in the route"] = f"it needs {', '.join(lacking)}"
        if SUBJECT not in found["skipped"]:
            header = ["µs of CPU", SUBJECT, "PostgreSQL's part", "WAL, bytes"]
            self.route_lines = [
                f"| {' | '.join([*header, *WAYS.values(), 'must'])} |",
                "|---|" + "--:|" * (3 + len(WAYS)) + "---|",
                *(self.route_line(*load) for load in found["loads"].items()),
                footer({"PostgreSQL": found["postgres"]}, ROUTE_PACKAGES),
            ]
            print("", *self.route_lines, sep="\n")

    def route_line(self, load, runs):
        def middle(way, figure):
            return median(run[figure] for run in runs[way])

        title, must, aim = ROUTES[load]
        row = Row(load, title, "", kind="ratio", must=must, aim=aim)
        ratios = {
            way: median(
                a["cpu"] / b["cpu"]
                for a, b in zip(runs[SUBJECT], runs[way], strict=True)
            )
            for way in runs
        }
        shown = {
            way: f"{ratio:#.2g}" if ratio < 0.1 else f"{ratio:.2f}"
            for way, ratio in ratios.items()
        }
        self.route_ratios[load] = shown
        rate = number(1e6 / middle(SUBJECT, "time"))
        cells = [title, f"{number(middle(SUBJECT, 'cpu'))} ({rate}/s)"]
        cells += [f"{middle(SUBJECT, figure):,.0f}" for figure in ("postgres", "wal")]
        cells += [
            f"{number(middle(way, 'cpu'))} ({shown[way]} x)" if way in runs else ""
            for way in WAYS
        ]
        mark = mark_of(row, ratios["asyncpg"]) if "asyncpg" in runs else ""
        self.marks[f"Route: {title}"] = mark
        return f"| {' | '.join(cells)} | {limit(row, must)} asyncpg: {VERDICTS.get(mark, 'yes')} |"

    def close(self):
        held = sum(mark in {"must", "aim"} for mark in self.marks.values())
        print(f"\n{held} of {len(self.marks)} musts hold")
        for title, mark in self.marks.items():
            if mark in {"MISS", ""}:
                print("missed" if mark else "not judged", title, sep=": ")
        for name, reason in self.skipped.items():
            print(f"skipped {name}: {reason}")

    def write(self):
        """Put the tables into their page, and the route's headline also into the README."""
        if self.route_lines:
            for file in (PAGE, README):
                headline = ROUTE_HEADLINE.format(**self.route_ratios)
                rewrite(file, r"A FastAPI route adds .*? and the database", headline)
            table = without_musts(self.route_lines)
            rewrite(PAGE, r"\| µs of CPU \| .*?\nVersions: [^\n]*", table)
        if not self.lines:
            return
        local = [r for key, r in self.ratios.items() if key.startswith("savina_")]
        headline = HEADLINE.format(**self.figures, least=min(local), most=max(local))
        rewrite(PAGE, r"An asyncio client sends .*? Erlang's CPU time", headline)
        rewrite(
            PAGE, r"\| \| clusterkit \|.*?\nVersions: [^\n]*", without_musts(self.lines)
        )


def without_musts(lines):
    """Return a table without its last column."""
    return "\n".join(re.sub(r"[^|]*\|$", "", line) for line in lines)


def footer(versions, packages):
    """Return the lines below a table: the machine, these versions and those of packages."""
    for package in packages.split():
        with suppress(PackageNotFoundError):
            versions[package] = version(package)
    listed = ", ".join(f"{name} {text}" for name, text in versions.items())
    return f"\nMachine: {machine()}.\nVersions: {listed}."


def rewrite(file, pattern, text):
    """Replace the one part of a file that matches."""
    before, after = re.split(pattern, file.read_text(), flags=re.DOTALL)
    file.write_text(before + text + after)


def main():
    parts = ["service", *PARTS, "route"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=parts, default=parts)
    parser.add_argument("--scale", type=float, default=1, help="of counts and times")
    parser.add_argument("--rounds", type=int, help="of each part, in place of its own")
    parser.add_argument(
        "--write", action="store_true", help="update the page and README.md"
    )
    options = parser.parse_args()
    if options.write and (options.only not in (parts, ["route"]) or options.scale != 1):
        parser.error(
            "--write needs whole tables; use no --scale, and --only only for route"
        )
    summary = Summary()
    try:
        if options.only != ["route"]:
            summary.messages(options.only, options.scale, options.rounds)
        if "route" in options.only:
            summary.route(options.scale, options.rounds)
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
