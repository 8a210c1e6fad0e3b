"""A team follows the page "Upgrade" up and back, with real processes under load.

With `-n 0 -s` the test prints the longest request of each phase.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack
from functools import partial
from itertools import count
from pathlib import Path

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit import Limit
from tests.docs.pages import blocks
from tests.promises import Promise
from tests.store.fixtures import PREVIOUS_RELEASE
from tests.waiting import eventually

from .hosts import ROOT, Hosts, environment, until_hosted_by

ANSWERS = int(os.environ.get("CLUSTERKIT_TEST_UPGRADE") or 1000)
"""Stored answers that the store has at the start."""

pytestmark = pytest.mark.timeout(900)

OLD, NEW = PREVIOUS_RELEASE, ROOT.name
"""A release goes by its folder, because the checkout may still have the previous version."""

FORMAT = "internals/store-format.md"
UPGRADE = "how-to/upgrade.md"

HOSTS = ("one", "two")
CALLERS = {"first": "client", "web": "node", "last": "client"}
TALLY = "accounts:Tally"
PROBES = [str(number) for number in range(12)]

FILL = f"""
insert into ck_answer select 'account', 'idle' || n, 'k' || n,
  (extract(epoch from now()) + 86400) * 1e6, ''::bytea
from generate_series(1, {ANSWERS}) as n"""
IN_FLIGHT = "select 1 from ck_task where name = 'checkout/steps'"
KEPT = """
select key, expires from ck_task_outcome
where round((expires - at) / 86400e6) = 7 order by key"""
SCHEMA = """
select indexdef from pg_indexes where schemaname = 'public'
union all select definition from pg_views where schemaname = 'public'
union all select concat_ws(' ', table_name, column_name, data_type)
from information_schema.columns where table_schema = 'public'
union all select concat_ws(' ', tablename, has_table_privilege('app', tablename, right_))
from pg_tables, unnest('{select, insert, update, delete}'::text[]) as right_
where schemaname = 'public' order by 1"""
UNFINISHED = """
select key from ck_post union all select key from ck_task
union all select key from ck_reminder where every <> -1
union all select key from ck_answer where id like 's%'"""


def block_with(page, words):
    [text] = [b.text for b in blocks(ROOT / "docs" / page) if words in b.text]
    return re.sub(r"(?m)^\$ ", "", text)


class Store:
    """A database that its owner has set up with a release, for the user `app`."""

    def __init__(self, postgres, folder, package):
        postgres.execute(f"create database {(database := postgres.fresh_name())}")
        self.url = postgres.url(database, "app")
        self.query = partial(postgres.execute, database=database)
        self._folder = folder
        self._variables = {
            "STORE": postgres.url(database),
            "PATH": f"{postgres.programs}:{os.environ['PATH']}",
        }
        create = 'cluster-cli store sql | psql --set ON_ERROR_STOP=1 "$STORE"'
        self.run_as_owner(create, package)
        self.query("create table sales (line text)")
        if not self.query("select 1 from pg_roles where rolname = 'app'"):
            self.query("create role app login")
        self.query("revoke create on schema public from public")
        rights = "select, insert, update, delete"
        self.query(f"grant {rights} on all tables in schema public to app")

    def add_table_of_exactly_once(self):
        self.query(block_with(FORMAT, "exists ck_once").replace("USER", "app"))

    def run_as_owner(self, script, package):
        cli = f'cluster-cli() {{ {sys.executable} -m clusterkit "$@"; }}'
        subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", f"{cli}\n{script}"],
            cwd=self._folder,
            env=environment(package) | self._variables,
            stdout=subprocess.DEVNULL,
            check=True,
        )


class Deployment:
    """Two hosts and their callers, which are clients or a web process that is a node."""

    def __init__(self, folder, hosts, client, store, stack):
        self.folder, self.hosts, self.client = folder, hosts, client
        self.store, self.query, self._stack = store, store.query, stack
        self.cli_package = ROOT
        self._callers, self._reported, self._failing = {}, 0, {}

    def lines(self, file):
        return (self.folder / file).read_text().split("\n")[:-1]

    def records(self, name):
        return [json.loads(line) for line in self.lines(f"{name}.jsonl")]

    def expect(self, **request):
        with (self.folder / "requests.jsonl").open("a") as file:
            file.write(json.dumps(request) + "\n")

    def casts(self):
        return [r["casts"] for r in self.records("requests") if "casts" in r]

    async def cli(self, *words, at="one"):
        port = self.hosts.addresses[at].rpartition(":")[2]
        command = [sys.executable, "-m", "clusterkit", "-p", port, "--json", *words]
        run = await trio.run_process(
            command,
            cwd=self.folder,
            env=environment(self.cli_package),
            capture_stdout=True,
        )
        return json.loads(run.stdout)["data"]

    async def begin(self, callers, package):
        for name in callers:
            self.start_caller(name, package)
        await self.go_on()
        self.report("the earlier release")

    def start_caller(self, name, package):
        words = [name, CALLERS[name], *self.hosts.addresses.values()]
        with (self.folder / f"{name}.log").open("a") as log:
            self._callers[name] = process = subprocess.Popen(
                [sys.executable, "caller.py", *words],
                cwd=self.folder,
                env=environment(package),
                stderr=log,
            )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)

    async def end_caller(self, name):
        process = self._callers.pop(name)
        process.terminate()
        await run_sync(process.wait, 120)
        assert process.returncode == 0, (self.folder / f"{name}.log").read_text()

    async def go_on(self):
        """Wait until each worker of each caller has ended some more requests.

        Together those are all that a caller makes.
        """
        workers = [f"{name}.{n}" for name in self._callers for n in range(5)]
        known = len(self.records("ends"))
        with trio.fail_after(120):
            while True:
                ends = Counter(end["worker"] for end in self.records("ends")[known:])
                if all(ends[worker] >= 3 for worker in workers):
                    return
                for name, process in self._callers.items():
                    log = self.folder / f"{name}.log"
                    assert process.poll() is None, log.read_text()
                await trio.sleep(0.1)

    async def restart(self, names, package, entity="accounts:Account", **host):
        for name in names:
            if name in CALLERS:
                await self.end_caller(name)
                self.start_caller(name, package)
            else:
                [other] = set(HOSTS) - {name}
                await eventually(partial(self.query, IN_FLIGHT), 120)
                await self.hosts.end(name)
                await until_hosted_by(self.client, "account", PROBES, [other])
                await self.hosts.start(name, entity, TALLY, package=package, **host)
                await until_hosted_by(self.client, "account", PROBES, HOSTS)
            await self.go_on()

    def report(self, phase):
        ends = self.records("ends")[self._reported :]
        self._reported += len(ends)
        end = max(ends, key=lambda end: end["seconds"])
        longest = f"the longest, {end['action']}, took {end['seconds']:.1f} s"
        print(f"{phase}: {len(ends)} requests; {longest}")  # noqa: T201

    async def leave_failing_post(self, release):
        """Let a post fail until a host of that release has tried it, too.

        Its entity lives on the host "one", which is the first to change its release.
        """
        keys = (f"for {release} #{number}" for number in count())
        key = next(k for k in keys if self.client.owner(k, kind="account").id == "one")
        self._failing[release] = key
        await self.client.call("account/0", "trip", key, release)
        self.expect(lines=[(key, key)])
        failed = f"select 1 from ck_post where key = '{key}' and error like 'OSError%'"
        await eventually(partial(self.query, failed), 120)

    async def retry_posts(self):
        """End the pauses of failing posts, which grow with each try."""
        await self.cli("posts", "retry", "--of", "account")

    async def until_tried_by(self, release):
        line = f"{self._failing[release]} {release}"
        await eventually(lambda: line in self.lines("tries"), 120)

    async def until_held(self, limit, steps):
        """Wait until a pause holds so many steps, and none runs."""
        with trio.fail_after(120):
            while True:
                usage = await self.client.limit_usage(limit)
                assert usage.paused
                if usage.waiting >= steps and not usage.running:
                    return
                await trio.sleep(0.1)

    async def print_by_priority(self):
        """Let steps gather in a pause. After it, the urgent ones must go first."""
        await self.cli("limits", "pause", "press", "--yes")
        for number, key in enumerate(PROBES):
            await self.client.call(f"account/{key}", "submit", number % 4)
        await self.until_held(Limit("press"), len(PROBES))
        assert self.lines("printed") == []
        await self.cli("limits", "resume", "press")
        await eventually(lambda: len(self.lines("printed")) >= len(PROBES), 120)
        assert "".join(self.lines("printed")) == "333222111000"

    async def audit(self):
        """Check that each request, also each cast, has had each of its effects once."""
        async with trio.open_nursery() as nursery:
            for name in self._callers:
                nursery.start_soon(self.end_caller, name)
        for key in PROBES[:4]:
            await self.client.call(f"account/{key}", "tick", False)
        await self.retry_posts()
        with trio.fail_after(120):
            while await run_sync(self.query, UNFINISHED):
                await trio.sleep(0.2)
        requests = self.records("requests")
        expected = Counter(tuple(line) for r in requests for line in r["lines"])
        books = {
            key: await self.client.call(f"account/{key}", "books")
            for key in {key for key, _ in expected}
        }
        found = Counter((key, line) for key in books for line in books[key]["journal"])
        assert (found - expected, expected - found) == (Counter(), Counter())
        for request in requests:
            if request.get("answer"):
                key, line = request["lines"][0]
                assert books[key]["journal"][request["answer"] - 1] == line
        for key in PROBES[:4]:
            ticks = await self.client.call(f"account/{key}", "books")
            assert ticks["periods"] == round(ticks["last_due"] - ticks["first_due"]) + 1
        sales = [line for (line,) in self.query("select line from sales")]
        assert sorted(sales) == sorted(r["sells"] for r in requests if "sells" in r)
        entries = "select key, array_agg(convert_from(data, 'UTF8') order by number)"
        logs = self.query(f"{entries} from ck_log_entry group by key")
        assert len(logs) == len(books)
        for key, rows in logs:
            assert [json.loads(row)["state"] for row in rows] == books[key]["journal"]
        assert self.casts()
        handled = Counter(self.lines("casts"))
        lost = [r for r in requests if "casts" in r and not handled[r["casts"]]]
        assert handled == Counter(self.casts()), f"lost: {lost}; logs: {self.folder}"
        releases = OLD, NEW
        tries = {f"{self._failing[a]} {b}" for a in releases for b in releases}
        assert tries <= {*self.lines("tries")}
        repeats = sum("repeats" in request for request in requests)
        figures = f"{len(requests)} requests, {repeats} repeats, {len(sales)} sagas"
        print(f"{figures}, {found.total()} effects")  # noqa: T201
        assert {"answer" in r for r in requests if "sells" in r} == {True, False}
        for log in self.folder.glob("*.log"):
            assert "_not_kept" not in log.read_text()
        assert repeats
        assert books["desk"]["journal"]
        assert any(line.endswith(" back") for line in sales)


async def one_host(team, old, _):
    """One host and one client go up and back, beside a host that stays as it is."""
    await team.begin(["first"], old)
    for release, package in (NEW, ROOT), (OLD, old):
        await team.leave_failing_post(release)
        await team.restart(["one"], package)
        await team.retry_posts()
        await team.restart(["first"], package)
        await team.until_tried_by(release)
        team.report(f"the change to {release}")
    team.cli_package = old


async def whole_cluster(team, old, present_schema):
    """All processes go up, and back. In between, the hosts run new code without seeds."""
    assert team.query(SCHEMA) == present_schema()
    await team.begin(CALLERS, old)

    await team.restart(["first"], ROOT)
    await team.leave_failing_post(NEW)
    await team.restart(["one"], ROOT)
    await team.cli("tasks", "list", at="two")
    await team.print_by_priority()
    await team.restart(["web", "two", "last"], ROOT)
    team.report("the upgrade")

    assert not team.query(KEPT)
    await team.restart(HOSTS, ROOT, entity="new_accounts:Account", has_seeds=False)
    await eventually(partial(team.query, KEPT), 120)
    team.report("new code without seeds")

    await team.restart(HOSTS, ROOT, entity="accounts:RolledBack")
    kept = team.query(KEPT)
    assert kept
    team.report("the old code with seeds")

    await team.restart(["first"], old)
    await team.leave_failing_post(OLD)
    await team.restart(["one", "web", "two", "last"], old, entity="accounts:RolledBack")
    team.cli_package = old
    await team.until_tried_by(OLD)
    answers = {r.get("sells"): r.get("answer") for r in team.records("requests")}
    for key, _ in kept:
        assert await team.client.call(f"tally/{key}", "exported") == answers[key]
    assert team.query(KEPT) == kept
    team.report("the rollback")


@Promise("neighbouring-releases-cooperate")
@pytest.mark.parametrize("steps", [one_host, whole_cluster])
async def test_no_call_fails_and_each_takes_effect_once(
    tmp_path, postgres, monkeypatch, previous_release, steps
):
    def present_schema():
        present = Store(postgres, tmp_path, ROOT)
        present.add_table_of_exactly_once()
        return present.query(SCHEMA)

    old = previous_release
    shutil.copytree(Path(__file__).with_name("upgrade"), tmp_path, dirs_exist_ok=True)
    for name in ("requests.jsonl", "ends.jsonl", "tries", "printed"):
        (tmp_path / name).touch()
    store = Store(postgres, tmp_path, old)
    store.query(FILL)
    store.add_table_of_exactly_once()
    monkeypatch.setenv("DATABASE", store.url)

    with Hosts(tmp_path, store.url) as hosts, ExitStack() as stack:
        for name in HOSTS:
            await hosts.start(name, "accounts:Account", TALLY, package=old)
        async with hosts.client() as client:
            await until_hosted_by(client, "account", PROBES, HOSTS)
            for key in PROBES[:4]:
                await client.call(f"account/{key}", "tick", True)
            team = Deployment(tmp_path, hosts, client, store, stack)
            await steps(team, old, present_schema)
            with Promise("neighbouring-releases-cooperate"):
                await team.audit()


@Promise("old-data-opens")
def test_the_owner_brings_an_older_store_up_to_date(
    tmp_path, postgres, release_without_sagas
):
    store = Store(postgres, tmp_path, release_without_sagas)
    present = Store(postgres, tmp_path, ROOT).query(SCHEMA)
    assert store.query(SCHEMA) != present
    store.run_as_owner(block_with(UPGRADE, "For their durable tasks"), ROOT)
    assert store.query(SCHEMA) == present


@Promise("old-data-opens")
def test_the_owner_migrates_a_store_of_0_6_0(tmp_path, postgres, release_without_names):
    store = Store(postgres, tmp_path, release_without_names)
    present = Store(postgres, tmp_path, ROOT).query(SCHEMA)
    assert store.query(SCHEMA) != present
    store.run_as_owner(block_with(UPGRADE, "For the metric of lines"), ROOT)
    assert store.query(SCHEMA) == present
