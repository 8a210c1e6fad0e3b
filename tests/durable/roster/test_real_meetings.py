"""Processes of `cluster-cli run` that have only a store and a cookie."""

import signal
import sys

import pytest
import trio

from tests import certificates
from tests.durable.hosts import environment, until_hosted_by
from tests.durable.roster.real_hosts import PATIENT, Site
from tests.promises import Promise
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)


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
    with Site(tmp_path, postgres_url) as site:
        await site.start(
            "odd", variables=PATIENT | {"CLUSTERKIT_CONFIG_ROSTER": "false"}
        )
        await site.start("a", "--meet", site.addresses["odd"])
        await site.start("b")
        keys = await site.begin(["odd", "a", "b"])
        assert site.starts() == once(keys)
        await site.end("odd", signal.SIGKILL)
        await eventually(lambda: site.starts_of(keys["odd"]) == 4)
        assert site.starts_of(keys["a"] + keys["b"]) == 4


@Promise("hosts-settle")
async def test_a_frozen_host_meets_the_hosts_that_have_replaced_it(
    tmp_path, postgres_url
):
    with Site(tmp_path, postgres_url) as site:
        await site.start("a", variables={})
        keys = await site.begin("a")
        site.processes["a"].send_signal(signal.SIGSTOP)
        await site.start_all("bc")
        await eventually(lambda: site.starts_of(keys["a"]) >= 2 * len(keys["a"]))
        site.processes["a"].send_signal(signal.SIGCONT)
        async with site.client("a") as client:
            await until_hosted_by(client, "export", [*map(str, range(200))], "abc")
