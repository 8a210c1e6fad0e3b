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
from pathlib import Path

import pytest
import trio
from trio.to_thread import run_sync

from tests.docs.pages import blocks
from tests.waiting import until

from .hosts import ROOT, Hosts, environment, until_hosted_by

ANSWERS = int(os.environ.get("CLUSTERKIT_TEST_UPGRADE") or 1000)
"""Stored answers that the store has at the start."""

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(1500),
]

HOSTS = ("one", "two")
CALLERS = {"first": "client", "web": "node", "last": "client"}
PROBES = [str(number) for number in range(12)]
INDEXES = {"ck_log_number", "ck_post_sql_id", "ck_task_parked", "ck_reminder_alarm"}

FILL = f"""
insert into ck_answer select 'account', 'idle' || n, 'k' || n,
  (extract(epoch from now()) + 86400) * 1e6, ''::bytea
from generate_series(1, {ANSWERS}) as n"""
IN_FLIGHT = "select 1 from ck_task where name = 'checkout/steps'"
UNFINISHED = """
select key from ck_post union all select key from ck_task
union all select key from ck_reminder where every <> -1
union all select key from ck_answer where id like 's%'"""


def block_with(page, words):
    [text] = [b.text for b in blocks(ROOT / "docs" / page) if words in b.text]
    return text


class Deployment:
    """Two hosts, two clients and a web process that is a node."""

    def __init__(self, folder, hosts, client, query, stack):
        self.folder, self.hosts, self.client = folder, hosts, client
        self.query, self._stack = query, stack
        self.cli_package = None
        self._callers, self._reported = {}, 0

    def records(self, name):
        lines = (self.folder / f"{name}.jsonl").read_text().split("\n")[:-1]
        return [json.loads(line) for line in lines]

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

    def start_caller(self, name, package, code="old"):
        words = [name, CALLERS[name], code, *self.hosts.addresses.values()]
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
        """Wait until each worker of each caller has ended some more requests."""
        workers = [f"{name}.{n}" for name in self._callers for n in range(3)]
        known = len(self.records("ends"))
        with trio.fail_after(120):
            while True:
                ends = Counter(end["worker"] for end in self.records("ends")[known:])
                if all(ends[worker] >= 8 for worker in workers):
                    return
                for name, process in self._callers.items():
                    log = self.folder / f"{name}.log"
                    assert process.poll() is None, log.read_text()
                await trio.sleep(0.3)

    async def restart(self, names, package, code="old", entity="accounts:Account"):
        for name in names:
            if name in CALLERS:
                await self.end_caller(name)
                self.start_caller(name, package, code)
            else:
                [other] = set(HOSTS) - {name}
                await until(partial(self.query, IN_FLIGHT), 120)
                await self.hosts.end(name)
                await self.hosts.start(name, entity, package=package)
                with trio.fail_after(120):
                    while (name, "up") not in [
                        (link["node"], link["state"])
                        for link in await self.cli("links", at=other)
                    ]:
                        await trio.sleep(0.1)
            await self.go_on()

    def report(self, phase):
        ends = self.records("ends")[self._reported :]
        self._reported += len(ends)
        longest = max(end["seconds"] for end in ends)
        print(f"{phase}: {len(ends)} requests; the longest took {longest:.1f} s")  # noqa: T201

    async def until_new_work_has_ended(self):
        with trio.fail_after(120):
            while True:
                posts = (await self.cli("posts", "--limit", "1000"))["posts"]
                tasks = (await self.cli("tasks", "--limit", "1000"))["tasks"]
                names = {post["handler"] for post in posts} | {t["name"] for t in tasks}
                if names.isdisjoint({"export", "pack"}):
                    return

    async def audit(self):
        """Check that each request has had each of its effects once."""
        for name in CALLERS:
            await self.end_caller(name)
        for key in PROBES[:4]:
            await self.client.call(f"account/{key}", "tick", False)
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
            span = books[key]["last_due"] - books[key]["first_due"]
            assert books[key]["periods"] == round(span) + 1
        sales = [line for (line,) in self.query("select line from sales")]
        assert sorted(sales) == sorted(r["sells"] for r in requests if "sells" in r)
        entries = "select key, array_agg(convert_from(data, 'UTF8') order by number)"
        logs = self.query(f"{entries} from ck_log_entry group by key")
        assert len(logs) == len(books)
        for key, rows in logs:
            assert [json.loads(row)["state"] for row in rows] == books[key]["journal"]
        repeats = sum("repeats" in request for request in requests)
        figures = f"{len(requests)} requests, {repeats} repeats, {len(sales)} sagas"
        print(f"{figures}, {found.total()} effects")  # noqa: T201
        assert {"answer" in r for r in requests if "sells" in r} == {True, False}
        for log in self.folder.glob("*.log"):
            assert not re.search(r"host_too_old|_not_kept|limits_wait", log.read_text())
        assert repeats


@pytest.mark.parametrize("user", ["postgres", "app"], ids=["owner", "no_ddl"])
async def test_no_call_fails_and_each_takes_effect_once(
    tmp_path, postgres, release_without_sagas, monkeypatch, user
):
    old = release_without_sagas
    postgres.execute(f"create database {(database := postgres.fresh_name())}")
    query = partial(postgres.execute, database=database)
    shutil.copytree(Path(__file__).with_name("upgrade"), tmp_path, dirs_exist_ok=True)
    for name in ("requests", "ends"):
        (tmp_path / f"{name}.jsonl").touch()
    monkeypatch.setenv("DATABASE", postgres.url(database, user))

    async def as_owner(script, package):
        cli = f'cluster-cli() {{ {sys.executable} -m clusterkit "$@"; }}'
        variables = {
            "STORE": postgres.url(database),
            "PATH": f"{postgres.programs}:{os.environ['PATH']}",
        }
        await trio.run_process(
            ["bash", "-e", "-o", "pipefail", "-c", f"{cli}\n{script}"],
            cwd=tmp_path,
            env=environment(package) | variables,
            capture_stdout=True,
        )

    await as_owner('cluster-cli store sql | psql --set ON_ERROR_STOP=1 "$STORE"', old)
    query("create table sales (line text)")
    query(FILL)
    if user == "app":
        query("drop role if exists app; create role app login")
        query("revoke create on schema public from public")
        query(
            "grant select, insert, update, delete on all tables in schema public to app"
        )
        query(
            block_with("reference/store-format.md", "exists ck_once").replace(
                "USER", user
            )
        )

    with Hosts(tmp_path, os.environ["DATABASE"]) as hosts, ExitStack() as stack:
        for name in HOSTS:
            await hosts.start(name, "accounts:Account", package=old)
        async with hosts.client() as client:
            await until_hosted_by(client, "account", PROBES, HOSTS)
            for key in PROBES[:4]:
                await client.call(f"account/{key}", "tick", True)
            team = Deployment(tmp_path, hosts, client, query, stack)
            for name in CALLERS:
                team.start_caller(name, old)
            await team.go_on()
            team.report("the earlier release")

            team.cli_package = ROOT
            if user == "app":
                commands = block_with("how-to/upgrade.md", "store sql")
                await as_owner(re.sub(r"(?m)^\$ ", "", commands), ROOT)
                await team.go_on()
                team.report("the owner's SQL")
            mixed = ["first", "one", "web", "two", "last"]
            await team.restart(mixed, ROOT)
            team.report("the upgrade")

            await team.restart(HOSTS, ROOT, entity="new_accounts:Account")
            await team.restart(CALLERS, ROOT, "new")
            valid = "select indexrelid::regclass::text from pg_index where indisvalid"
            await until(lambda: {name for (name,) in query(valid)} >= INDEXES, 120)
            team.report("the new features")

            await team.restart(CALLERS, ROOT)
            await team.until_new_work_has_ended()
            await team.restart(HOSTS, ROOT, entity="accounts:RolledBack")
            team.report("the old code")
            await team.restart(mixed, old, entity="accounts:RolledBack")
            team.cli_package = old
            await team.cli("links")
            team.report("the rollback")
            await team.audit()
