"""Enums in an upgrade and in its rollback, with two real hosts on PostgreSQL."""

import re
import shutil
import sys
from itertools import permutations
from pathlib import Path

import trio

from clusterkit import Limit
from tests.durable.hosts import ROOT, Hosts, environment, until_hosted_by
from tests.waiting import TIMEOUT

HOSTS = "one", "two"
KIND, CLASS = "subscriber", "plans:Subscriber"
KEYS = [f"pro gold {number}" for number in range(40)]
PAUSED = Limit("mail")["gold"]


class Site:
    """Two hosts with an entity each, and a client that never sees the enums."""

    def __init__(self, folder, hosts, client):
        self.folder, self.hosts, self.client = folder, hosts, client
        owners = [client.owner(key, kind=KIND).id for key in KEYS]
        self.numbers = {host: owners.index(host) for host in HOSTS}

    def call(self, host, *words):
        return self.client.call(f"{KIND}/{KEYS[self.numbers[host]]}", *words)

    async def replace(self, host, package):
        await self.hosts.end(host)
        await self.hosts.start(host, CLASS, package=package)
        await until_hosted_by(self.client, KIND, KEYS, HOSTS)
        await self.forms(0)

    async def forms(self, count):
        """Return the notes of each entity, once it is on its host and has so many."""
        with trio.fail_after(TIMEOUT):
            while True:
                found = [await self.call(host, "books") for host in HOSTS]
                found = [(name, forms) for name, forms in found if len(forms) >= count]
                if tuple(dict(found)) == HOSTS:
                    return dict(found)
                await trio.sleep(0.05)

    async def advance(self, stage, count):
        for host in HOSTS:
            await self.call(host, "advance", stage)
        return await self.forms(count)

    async def check(self, host, package):
        """Run `entity check` of a release at a host; it raises unless the class passes."""
        port = self.hosts.addresses[host].rpartition(":")[2]
        words = ["-p", port, "entity", "check", KIND, CLASS]
        command = [sys.executable, "-m", "clusterkit", *words]
        await trio.run_process(command, cwd=self.folder, env=environment(package))


async def test_a_run_keeps_its_values_and_its_keys(
    tmp_path, postgres_url, previous_release
):
    shutil.copy(Path(__file__).with_name("plans.py"), tmp_path)
    with Hosts(tmp_path, postgres_url) as hosts:
        await hosts.start("one", CLASS, package=previous_release)
        await hosts.start("two", CLASS)
        async with hosts.client() as client:
            await until_hosted_by(client, KIND, KEYS, HOSTS)
            site = Site(tmp_path, hosts, client)
            await client.pause_limit(PAUSED)
            for sender, receiver in permutations(HOSTS):
                numbers = site.numbers[receiver], site.numbers[sender]
                await site.call(sender, "order", "pro", "gold", *numbers)
            with trio.fail_after(TIMEOUT):  # both hosts use the paused limit key
                while (await client.limit_usage(PAUSED)).waiting != 2:
                    await trio.sleep(0.05)
            await client.resume_limit(PAUSED)
            await site.forms(1)
            await site.check("one", ROOT)
            await site.check("two", previous_release)

            await site.replace("one", ROOT)
            await site.replace("two", previous_release)
            await site.advance(1, 4)
            await site.replace("two", ROOT)
            forms = await site.advance(2, 6)

    assert [[*notes.values()] for notes in forms.values()] == [["member"] * 6] * 2
    assert sorted((tmp_path / "effects").read_text().splitlines()) == sorted(
        f"{KEYS[number]}: {effect} gold"
        for number in site.numbers.values()
        for effect in ("bill first", "refund first", "bill queued")
    )
    logs = "".join((tmp_path / f"{host}.log").read_text() for host in HOSTS)
    assert not re.findall(
        r".*(?:renamed|diverged|stuck|post_failed|tasks_wait).*", logs
    )
