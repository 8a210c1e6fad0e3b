"""A saga gets all members that a type checker reads, unless 0.12.0 has started it.

`python -m tests.durable.changes.test_generic_sagas FOLDER` writes files for a new format.
The runs in `generic_format1` have the mark `**` of 0.12.0, and those in `generic_format2` `**+`.
"""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from tests.durable.changes.choosers import Buyer, BuyersChoice, Loud
from tests.durable.kept_stores import main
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
MEMBERS = [f"{way} Loud.PRO" for way in WAYS]
PLAIN = [f"{way} {'Loud.PRO' if way == 'direct' else 'pro'}" for way in WAYS]
SCHEMA = "kept_generic"
each_kept = pytest.mark.parametrize(
    ("folder", "bills"),
    [("generic_format1", PLAIN), ("generic_format2", MEMBERS)],
    ids=["format1", "format2"],
)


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
    assert await finish(sqlite_url) == MEMBERS


@Promise("old-data-opens")
async def test_a_run_of_the_previous_release_bills_nothing_again(
    sqlite_url, previous_release
):
    paths = [str(previous_release), str(Path(__file__).parents[3])]
    code = f"import sys, trio; sys.path[:0] = {paths}; from {__name__} import begin"
    command = [sys.executable, "-c", f"{code}; trio.run(begin, {str(sqlite_url)!r})"]
    await trio.run_process(command, stdin=subprocess.DEVNULL)
    assert await finish(sqlite_url) == MEMBERS


@Promise("old-data-opens")
@each_kept
async def test_a_run_in_a_kept_file_bills_nothing_again(sqlite_url, folder, bills):
    shutil.copy(Path(__file__).parent / folder / "store.db", sqlite_url)
    assert await finish(sqlite_url) == bills


@Promise("old-data-opens")
@each_kept
async def test_a_run_in_a_kept_dump_bills_nothing_again(postgres, folder, bills):
    dump = Path(__file__).parent / folder / "postgres.sql"
    postgres.execute(f"drop schema if exists {SCHEMA} cascade")
    postgres.execute(dump.read_text(encoding="utf-8"))
    assert await finish(f"{postgres.url()}&schema={SCHEMA}") == bills


if __name__ == "__main__":
    main(sys.argv[1], begin, SCHEMA)
