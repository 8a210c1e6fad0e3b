"""Processes of `cluster-cli run` that have only a store and a cookie."""

import json
import signal
import subprocess
import sys
from collections import Counter
from itertools import count, islice

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit import create_client
from tests import certificates
from tests.durable.hosts import COOKIE, ROOT, environment, until_hosted_by
from tests.store.fixtures import release_or_skip
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)

RELEASE_WITHOUT_ROSTER = "3191d280"

APP = """
import trio
from clusterkit import DurableEntity, call, task

class Export(DurableEntity[int], kind="export"):
    @call
    async def begin(self) -> None:
        self.state += 1
        await self.write.start()

    @task(durable=True, attempts=100)
    async def write(self, run) -> None:
        with open("starts", "a") as file:
            file.write(f"{self.key} {self.node.name}\\n")
        await trio.sleep_forever()
"""

PATIENT = {"CLUSTERKIT_CONFIG_DEAD_AFTER": "600"}
"""No host looks dead on a busy machine, and no test outlasts the patience of a row."""


class Site:
    """Hosts without seeds, whose tasks never end and note each start."""

    def __init__(self, folder, store):
        self.folder, self.store = folder, store
        self.addresses, self.processes = {}, {}
        (folder / "app.py").write_text(APP)
        (folder / "starts").touch()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes.values():
            process.kill()
            process.communicate()

    async def start(self, name, *options, package=ROOT, inside=(), variables=PATIENT):
        """Start a host; `inside` is a command that runs it."""
        words = ["run", name, "--port", "0", "--store", self.store]
        words += ["--state", f"{name}.state", "--entity", "app:Export", *options]
        with (self.folder / f"{name}.log").open("a") as log:
            process = self.processes[name] = subprocess.Popen(  # noqa: ASYNC220
                [*inside, sys.executable, "-m", "clusterkit", *words],
                cwd=self.folder,
                env=environment(package) | variables,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        await trio.lowlevel.wait_readable(process.stdout)
        ready = process.stdout.readline().decode()
        assert f" {name}@" in ready, self.log(name)
        self.addresses[name] = ready.split()[1]

    async def start_all(self, names, *options, **how):
        async def start(name):
            await self.start(name, *options, **how)

        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(start, name)

    async def end(self, name, number=signal.SIGTERM):
        process = self.processes[name]
        process.send_signal(number)
        await run_sync(process.communicate, None, 60)
        assert process.returncode == (-number if number == signal.SIGKILL else 0)
        del self.processes[name], self.addresses[name]

    def client(self, name, **options):
        """Return a client that is told of only one host."""
        nodes = [self.addresses[name]]
        return create_client("web", nodes=nodes, cookie=COOKIE, **options)

    async def begin(self, names, each=2, **options):
        """Wait until the hosts are one ring, and begin tasks on each; return their keys."""
        async with self.client(names[0], **options) as client:

            def keys_of(name):
                keys = map(str, count())
                own = (k for k in keys if client.owner(k, kind="export").id == name)
                return [*islice(own, each)]

            await until_hosted_by(client, "export", [*map(str, range(200))], names)
            keys = {name: keys_of(name) for name in names}
            for name in names:
                for key in keys[name]:
                    await client.call(f"export/{key}", "begin")
                await self.until_started(keys[name], name)
        return keys

    def starts(self):
        """Return how often each task has started, by its key and host."""
        lines = (self.folder / "starts").read_text().splitlines()
        return Counter(tuple(line.split()) for line in lines)

    def starts_of(self, keys):
        return sum(times for (key, _), times in self.starts().items() if key in keys)

    async def until_started(self, keys, name):
        await eventually(lambda: {(key, name) for key in keys} <= {*self.starts()})

    def log(self, name):
        return (self.folder / f"{name}.log").read_text()

    async def until_logged(self, name, event):
        """Return the first line of a host's log with this event."""

        def lines():
            return [
                line for line in self.log(name).splitlines() if event in line.split()
            ]

        return (await eventually(lines))[0]

    async def command(self, *words, package=ROOT):
        done = await trio.run_process(
            [sys.executable, "-m", "clusterkit", *words],
            cwd=self.folder,
            env=environment(package),
            capture_stdout=True,
        )
        return json.loads(done.stdout)["data"]


def once(keys):
    """Return the starts if each host has started each of its keys once."""
    return {(key, name): 1 for name in keys for key in keys[name]}


def tls_options(tls):
    return ["--tls-cert", tls.certificate, "--tls-key", tls.key, "--tls-ca", tls.ca]


async def meet_and_take_over(site):
    """Let two hosts meet, and the first take over from the second; return its own keys."""
    await site.start_all("ab")
    keys = await site.begin("ab")
    await site.end("b", signal.SIGKILL)
    await site.until_started(keys["b"], "a")
    every = keys["a"] + keys["b"]
    assert site.starts() == once({"a": every, "b": keys["b"]})
    return keys["a"]


async def test_hosts_meet_and_a_killed_lone_host_resumes_under_a_new_name(
    tmp_path, store_url
):
    with Site(tmp_path, store_url) as site:
        keys = await meet_and_take_over(site)
        await site.end("a", signal.SIGKILL)
        await site.start("c")
        await site.until_started(keys, "c")
        assert "host_waits" not in site.log("c")


async def test_a_host_with_a_wrong_cookie_waits_until_the_other_is_killed(
    tmp_path, sqlite_url
):
    with Site(tmp_path, sqlite_url) as site:
        await site.start("a")
        keys = await site.begin("a")
        await site.start("odd", variables=PATIENT | {"CLUSTERKIT_COOKIE": "another"})
        warning = await site.until_logged("odd", "host_waits")
        assert site.addresses["a"] in warning
        assert "cookie" in warning
        assert site.starts() == once(keys)
        await site.end("a", signal.SIGKILL)
        await site.until_started(keys["a"], "odd")
        await site.until_logged("odd", "host_works")


async def test_hosts_meet_over_tls_and_one_of_a_foreign_ca_waits(tmp_path, sqlite_url):
    with Site(tmp_path, sqlite_url) as site:
        await site.start_all("ab", *tls_options(certificates.files("host")))
        keys = await site.begin("ab", tls=certificates.files("web"))
        await site.start("odd", *tls_options(certificates.files("odd", "theirs")))
        assert "certificate" in await site.until_logged("odd", "host_waits")
        assert site.starts() == once(keys)


async def test_hosts_need_only_the_rights_on_rows(tmp_path, postgres):
    name = postgres.fresh_name()
    postgres.execute(f"create database {name}")
    postgres.execute(f"create role {name} login")
    words = [sys.executable, "-m", "clusterkit", "store", "sql", postgres.url(name)]
    sql = await trio.run_process(words, env=environment(), capture_stdout=True)
    psql = [
        postgres.programs / "psql",
        "-q",
        "-v",
        "ON_ERROR_STOP=1",
        postgres.url(name),
    ]
    await trio.run_process(psql, stdin=sql.stdout)
    rights = "select, insert, update, delete on all tables in schema public"
    postgres.execute(f"grant {rights} to {name}", name)
    postgres.execute("revoke create on schema public from public", name)
    postgres.execute(f"revoke temporary on database {name} from public")
    with Site(tmp_path, postgres.url(name, user=name)) as site:
        await meet_and_take_over(site)
        await site.end("a")
    rows = "select key from ck_state where kind = '_host' and key != ''"
    assert postgres.execute(rows, name) == []


async def test_hosts_meet_and_take_over_behind_a_pooler(tmp_path, pgbouncer_url):
    with Site(tmp_path, pgbouncer_url) as site:
        await meet_and_take_over(site)


async def test_a_ring_with_a_host_that_has_no_roster(tmp_path, postgres_url):
    old = release_or_skip(RELEASE_WITHOUT_ROSTER)
    with Site(tmp_path, postgres_url) as site:
        await site.start("old", package=old)
        await site.start("a", "--meet", site.addresses["old"])
        await site.start("b")
        keys = await site.begin(["old", "a", "b"])
        assert site.starts() == once(keys)
        await site.command("store", "check", postgres_url, package=old)
        port = site.addresses["old"].rpartition(":")[2]
        found = await site.command("entity", "list", "export", "-p", port, package=old)
        assert len(found["keys"]) == 6
        await site.end("old", signal.SIGKILL)
        await eventually(lambda: site.starts_of(keys["old"]) == 4)
        assert site.starts_of(keys["a"] + keys["b"]) == 4
