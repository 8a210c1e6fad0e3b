"""Deadlocks of queues beside a live host of the previous release, on PostgreSQL."""

import pytest
import trio

from clusterkit import create_cluster
from clusterkit.node.messaging import runtime_of
from clusterkit.sagas import repairs
from tests.durable.hosts import COOKIE, Hosts
from tests.operation.cli.listings import stored_tasks

APP = """
from clusterkit import DurableEntity, call, saga

class Account(DurableEntity[int], kind="account"):
    @saga(public=True, queue=True, reentrant={})
    async def pay(self, run, payee: str) -> None:
        if payee:
            await run.update("debit", self.add, 1)
            await run.until("approved", lambda: self.state > 1)
            await run.child("credit", self.node.entity(Account, payee), Account.pay, "")

    @call
    def add(self, number: int) -> int:
        self.state += number
        return self.state

    @call
    def where(self) -> str:
        return self.node.name
"""


async def until_tasks(node, holds):
    while not holds(await stored_tasks(node)):
        await trio.sleep(0.02)


def have_ended(tasks):
    return not tasks


def held_among(tasks):
    return [task for task in tasks if task["state"] == "held"]


def steps_are(name, count):
    return lambda tasks: (
        [t["step"] and t["step"]["name"] for t in tasks].count(name) == count
    )


async def keys_by_host(node, cls):
    """Return two keys of each host, once both hosts have keys."""
    while True:
        keys = {"old": [], "new": []}
        for key in map(str, range(24)):
            keys[await node.entity(cls, key).within(60).call(cls.where)].append(key)
        if all(found[1:] for found in keys.values()):
            return keys


async def close_cycle(node, cls, older, younger):
    """Let two accounts pay each other.

    The younger one's host gets the last child, finds the cycle, and tells the older one's.
    """
    payers = [node.entity(cls, key).within(60) for key in (older, younger)]
    for n, payee in enumerate((younger, older)):
        await payers[n].post(cls.pay, payee)
        await until_tasks(node, steps_are("approved", n + 1))
    await payers[1].call(cls.add, 1)
    await until_tasks(node, lambda tasks: len(tasks) == 3)
    await payers[0].call(cls.add, 1)


async def retry_held_run(node, key):
    await until_tasks(node, held_among)
    [held] = held_among(await stored_tasks(node))
    assert await repairs.request(
        runtime_of(node), f"account/{key}", "retry", held["id"], 60
    )


@pytest.mark.parametrize("reentrant", [False, True])
async def test_each_release_resolves_the_cycle_that_the_other_has_found(
    tmp_path, postgres_url, previous_release, reentrant
):
    source = APP.format(reentrant)
    (tmp_path / "accounts.py").write_text(source)
    exec(source, names := {"__name__": __name__})
    cls = names["Account"]
    with Hosts(tmp_path, postgres_url) as hosts, trio.fail_after(120):
        await hosts.start("old", "accounts:Account", package=previous_release)
        options = {"cookie": COOKIE, "seeds": [hosts.addresses["old"]], "port": 0}
        async with create_cluster(
            "new", entities=[cls], store=postgres_url, **options
        ) as node:
            keys = await keys_by_host(node, cls)
            old, new = keys["old"], keys["new"]
            for older, younger in (old[0], new[0]), (new[1], old[1]):
                await close_cycle(node, cls, older, younger)
                if not reentrant:
                    await retry_held_run(node, older)
                await until_tasks(node, have_ended)
