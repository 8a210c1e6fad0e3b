"""Runs with enums in real stores: ours, and those that 0.11.0 has left.

`python -m tests.durable.changes.test_kept_enums FOLDER` writes files for a new format.
Those in `enums_format1` are from 0.11.0, whose runs lack the mark `**`.
"""

import shutil
import sys
from pathlib import Path

import trio

from tests.durable.changes.plans import EFFECTS, Plan, Subscriber, Tier
from tests.durable.kept_stores import main, until_rows
from tests.promises import Promise
from tests.store.nodes import node_with

KEPT = Path(__file__).parent / "enums_format1"
SCHEMA = "kept_enums"
NOTES = [f"{run} {end}" for run in ("first", "queued") for end in ("begins", "ends")]
CHILD = {"child begins", "child ends"}


def subscribers(node):
    return [node.entity(Subscriber, f"pro gold {number}") for number in range(2)]


async def write(url):
    """Leave a run that waits, a run behind it, a child and its parent, and undos."""
    async with node_with(url, entities=[Subscriber]) as node:
        ann, bob = subscribers(node)
        await ann.call(Subscriber.advance, 1)
        await ann.call(Subscriber.order, Plan.PRO, Tier.GOLD, 1, 0)
        await bob.call(Subscriber.order, Plan.PRO, Tier.GOLD, 0, 1)
        await until_notes(ann, 3)
        await until_notes(bob, 2)


async def until_notes(subscriber, count):
    with trio.fail_after(60):
        while len(forms := (await subscriber.call(Subscriber.books))[1]) < count:
            await trio.sleep(0.02)
    return forms


async def finish(url):
    """Return the notes that say "member", for each entity."""
    EFFECTS.clear()
    async with node_with(url, entities=[Subscriber]) as node:
        for each in subscribers(node):
            await each.call(Subscriber.advance, 2)
        forms = [await until_notes(each, 6) for each in subscribers(node)]
        await until_rows(node, 0, "select 1 from ck_task")
    assert {form for each in forms for form in each.values()} <= {"member", "text"}
    assert sorted(EFFECTS) == [
        "pro gold 1: bill queued gold",
        "pro gold 1: refund first gold",
    ]
    return [{name for name in each if each[name] == "member"} for each in forms]


async def test_our_runs_have_members(store_url):
    await write(store_url)
    assert await finish(store_url) == [{*NOTES, *CHILD}] * 2


@Promise("old-data-opens")
async def test_only_a_new_child_has_members_in_a_kept_file(sqlite_url):
    shutil.copy(KEPT / "store.db", sqlite_url)
    assert await finish(sqlite_url) == [CHILD, set()]


@Promise("old-data-opens")
async def test_only_a_new_child_has_members_in_a_kept_dump(postgres):
    postgres.execute(f"drop schema if exists {SCHEMA} cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    assert await finish(f"{postgres.url()}&schema={SCHEMA}") == [CHILD, set()]


if __name__ == "__main__":
    main(sys.argv[1], write, SCHEMA)
