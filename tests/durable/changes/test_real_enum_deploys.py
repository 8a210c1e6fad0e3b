"""The recipe "Register an enum", with two real hosts on PostgreSQL."""

import shutil
import sys
from collections import Counter
from contextlib import asynccontextmanager
from itertools import permutations, product
from pathlib import Path

import trio

from tests.durable.hosts import Hosts, environment, until_hosted_by
from tests.waiting import TIMEOUT

HOSTS = "one", "two"
KEYS = [*map(str, range(40))]
KINDS = "account", "board"
ARGUMENTS = "call", "field", "cast", "post"
KEYED = "key", "field key", "model key"
CARELESS = "careless key", "careless model"


def kinds_of(deploy):
    return f"deploy{deploy}:Account", f"deploy{deploy}:Board"


class Site:
    """Two hosts with an account each, and a client that never sees the enum.

    Attributes:
        deploys: The deploy that each host runs.
        keys: For each host, a key whose account and board it owns.
    """

    def __init__(self, hosts, client, deploys):
        self.hosts, self.client, self.deploys = hosts, client, deploys
        owners = {key: {client.owner(key, kind=k).id for k in KINDS} for key in KEYS}
        self.keys = {h: next(k for k in KEYS if owners[k] == {h}) for h in HOSTS}

    async def replace(self, host, deploy):
        await self.hosts.end(host)
        await self.hosts.start(host, *kinds_of(deploy))
        self.deploys[host] = deploy
        for kind in KINDS:
            await until_hosted_by(self.client, kind, KEYS, HOSTS)
        for each in HOSTS:
            await self.books(each, lambda books, each=each: books["host"] == each)

    def call(self, host, *words, kind="account"):
        return self.client.call(f"{kind}/{self.keys[host]}", *words)

    def send(self, way, sender, receiver, label):
        return self.call(sender, "send", way, self.keys[receiver], label)

    async def books(self, host, condition=bool, kind="account"):
        """Return the state of a host's account, once it meets a condition."""
        with trio.fail_after(TIMEOUT):
            while not condition(books := await self.call(host, "books", kind=kind)):
                await trio.sleep(0.02)
        return books

    async def arrival(self, way, sender, receiver, label):
        """Return the form in which the plan arrives as an argument."""
        assert await self.send(way, sender, receiver, label) == "sent"
        kind = "board" if way == "cast" else "account"
        books = await self.books(receiver, lambda books: label in books["forms"], kind)
        return books["forms"][label]

    async def advance(self, host, stage, sagas):
        """Let each of these sagas go on, and wait until it has."""
        await self.call(host, "advance", stage)
        due = dict.fromkeys(sagas, stage)
        await self.books(host, lambda books: books["reached"] == due)

    async def check(self, folder, deploy):
        """Run `entity check` for the code of a deploy."""
        port = self.hosts.addresses[HOSTS[0]].rpartition(":")[2]
        words = ["-p", port, "entity", "check", "account", f"deploy{deploy}:Account"]
        return await trio.run_process(
            [sys.executable, "-m", "clusterkit", *words],
            cwd=folder,
            env=environment(),
            capture_stdout=True,
            capture_stderr=True,
            check=False,
        )

    def form_from(self, host):
        return "member" if self.deploys[host] == 2 else "text"


@asynccontextmanager
async def site_with(folder, store, *deploys):
    shutil.copy(Path(__file__).with_name("plan_deploys.py"), folder)
    for number in range(3):
        code = f"from plan_deploys import deploy\nAccount, Board = deploy({number})\n"
        (folder / f"deploy{number}.py").write_text(code)
    deploys = dict(zip(HOSTS, deploys, strict=True))
    with Hosts(folder, store) as hosts:
        for host, deploy in deploys.items():
            await hosts.start(host, *kinds_of(deploy))
        async with hosts.client() as client:
            for kind in KINDS:
                await until_hosted_by(client, kind, KEYS, HOSTS)
            yield Site(hosts, client, deploys)


async def test_two_deploys_and_a_rollback_lose_nothing_and_repeat_nothing(
    tmp_path, postgres_url
):
    changes = [None, ("one", 1), ("two", 1), ("one", 2), ("two", 2), ("one", 1)]
    sagas, refused = {host: [] for host in HOSTS}, set()
    async with site_with(tmp_path, postgres_url, 0, 0) as site:
        for stage, change in enumerate(changes):
            if change == ("one", 2):
                check = await site.check(tmp_path, 2)
                assert check.returncode == 1
                assert b"no order is safe" in check.stderr
            if change:
                await site.replace(*change)
            for pair in permutations(HOSTS):
                sender, receiver = pair
                for way in ARGUMENTS:
                    form = await site.arrival(way, *pair, f"{way} {stage}")
                    assert form == site.form_from(sender), (way, site.deploys)
                answer = await site.send("answer", *pair, "offer")
                assert answer == site.form_from(receiver), site.deploys
                assert await site.send("flags", *pair, "flags") == "sent", site.deploys

                # Each stage has new idempotency keys, and repeats those of earlier stages.
                for way, made in product(KEYED, range(stage + 1)):
                    outcome = await site.send(way, *pair, f"{way} {made}")
                    assert outcome == "sent", (way, made, site.deploys)
                for way in CARELESS:
                    if (outcome := await site.send(way, *pair, way)) != "sent":
                        refused.add((way, *map(site.deploys.get, pair), outcome))

                sagas[receiver].append(label := f"{receiver} {stage}")
                assert await site.send("saga", *pair, label) == "sent"
                await site.advance(receiver, stage, sagas[receiver])

                books = await site.books(receiver)
                assert (books["text"], books["member"]) == ("pro", "PRO")
                assert books["payments"] == len(KEYED) * (stage + 1) + len(CARELESS)
                assert books["host"] == receiver

    assert Counter((tmp_path / "steps").read_text().splitlines()) == {
        f"{step} pro {label}": 1
        for step in ("charge", "bill")
        for host in HOSTS
        for label in sagas[host]
    }
    # The calls that do not follow the recipe, with the deploys of sender and receiver.
    assert refused == {
        ("careless key", 2, 2, "KeyReused"),
        ("careless model", 1, 2, "KeyReused"),
        ("careless model", 2, 2, "KeyReused"),
    }


async def test_a_host_that_only_registers_the_enum_is_not_understood_by_an_old_one(
    tmp_path, postgres_url
):
    async with site_with(tmp_path, postgres_url, 0, 2) as site:
        old, new = HOSTS
        assert await site.arrival("call", old, new, "call") == "text"
        assert await site.send("cast", new, old, "cast") == "sent"
        assert await site.send("call", new, old, "call") == "BadArguments"
        assert await site.send("field", new, old, "field") == "BadArguments"
        assert await site.send("answer", old, new, "offer") == "DecodeError"
        # This cast has no enum, and follows the first one.
        assert await site.send("plain cast", new, old, "last") == "sent"
        board = await site.books(old, lambda books: "last" in books["forms"], "board")
        assert board["forms"] == {"last": "text"}
