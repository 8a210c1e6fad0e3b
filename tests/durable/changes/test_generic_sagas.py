"""A saga gets all members that a type checker reads, unless the previous release has started it."""

import subprocess
import sys
from pathlib import Path

import trio

from tests.durable.changes.choosers import Buyer, BuyersChoice, Loud
from tests.promises import Promise
from tests.store.nodes import node_with

WAYS = [
    "generic",
    "imported",
    "direct",
    "starred",
    "option",
    "step",
    "answer",
    "child",
    "rejection",
]


async def begin(url):
    """Leave a run that has billed once for each way."""
    async with node_with(url, entities=[Buyer]) as node:
        ann, pro = node.entity(Buyer, "ann"), Loud.PRO
        await ann.post(Buyer.buy, pro, BuyersChoice(pro, pro), pro, option=pro)
        with trio.fail_after(10):
            while len(await ann.call(Buyer.bills)) < len(WAYS):
                await trio.sleep(0.02)


async def finish(url):
    async with node_with(url, entities=[Buyer]) as node:
        ann = node.entity(Buyer, "ann").within(10)
        await ann.call(Buyer.bills, may_end=True)
        assert await ann.result(Buyer.buy) is Loud.PRO
        return await ann.call(Buyer.bills)


async def test_our_run_has_members_in_each_way(sqlite_url):
    await begin(sqlite_url)
    assert await finish(sqlite_url) == [f"{way} Loud.PRO" for way in WAYS]


@Promise("old-data-opens")
async def test_a_run_of_the_previous_release_bills_nothing_again(
    sqlite_url, previous_release
):
    paths = [str(previous_release), str(Path(__file__).parents[3])]
    code = f"import sys, trio; sys.path[:0] = {paths}; from {__name__} import begin"
    command = [sys.executable, "-c", f"{code}; trio.run(begin, {str(sqlite_url)!r})"]
    await trio.run_process(command, stdin=subprocess.DEVNULL)
    due = [f"{way} {'Loud.PRO' if way == 'direct' else 'pro'}" for way in WAYS]
    assert await finish(sqlite_url) == due
