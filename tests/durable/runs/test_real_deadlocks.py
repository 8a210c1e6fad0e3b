"""Deadlocks of queues beside a live host of the previous release, on PostgreSQL."""

import pytest
import trio

from clusterkit import create_cluster
from tests.durable.hosts import COOKIE, Hosts
from tests.operation.cli.listings import stored_tasks

APP = """
import inspect
from clusterkit import DurableEntity, call, saga

OPTION = {{"reentrant": {}}} if "reentrant" in inspect.signature(saga).parameters else {{}}

class Account(DurableEntity[int], kind="account"):
    @saga(public=True, queue=True, **OPTION)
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


def is_held_or_over(tasks):
    return not tasks or any(task["state"] == "held" for task in tasks)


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


async def close_cycle(node, cls, older, younger, *, is_found_by_older):
    """Let two accounts pay each other. The host whose queue gets the last child searches."""
    payers = [node.entity(cls, key).within(60) for key in (older, younger)]
    for n, payee in enumerate((younger, older)):
        await payers[n].post(cls.pay, payee)
        await until_tasks(node, steps_are("approved", n + 1))
    first, last = payers if is_found_by_older else payers[::-1]
    await first.call(cls.add, 1)
    await until_tasks(node, lambda tasks: len(tasks) == 3)
    await last.call(cls.add, 1)


@pytest.mark.parametrize("reentrant", [False, True])
async def test_a_host_of_the_previous_release_lets_children_pass_and_ends_our_holds(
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
            await close_cycle(node, cls, old[0], new[0], is_found_by_older=False)
            await until_tasks(node, have_ended)

            await close_cycle(node, cls, new[1], old[1], is_found_by_older=True)
            # On a slow machine the old host may find the cycle first, and end it.
            await until_tasks(node, have_ended if reentrant else is_held_or_over)
        # After a rollback, the held run goes on.
        async with create_cluster("tool", store=postgres_url, **options) as node:
            await node.entity(cls, new[1]).within(60).call(cls.where)
            await until_tasks(node, have_ended)
