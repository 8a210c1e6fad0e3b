"""Logs where turns share a commit or are undone, and where an operator removes reminders."""

import random

import pytest

from clusterkit import DurableEntity, Log, Rejected, call
from clusterkit.errors import RemoteFault
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.store.nodes import node_with, together

from .diaries import SLOW, STORE, Pages, host, in_order, once


class Journal(DurableEntity[Pages], kind="diary"):
    """Keeps a copy of its log in the state, and compares each page with that."""

    history = Log(str)

    @call
    async def do(self, *steps):
        for verb, argument in steps:
            match verb:
                case "append":
                    self.history.append(argument)
                    self.state.notes.append(argument)
                case "trim":
                    self.history.trim(before=argument)
                    hidden = len(self.state.notes[: argument - 1])
                    self.state.notes[:hidden] = [""] * hidden
                case "read":
                    pages = await together(*(self.history.read(**p) for p in argument))
                    for page, found in zip(argument, pages, strict=True):
                        if isinstance(found, Exception):
                            raise found
                        if pairs(found) != expected(self.state.notes, **page):
                            await self.committed()  # a stale host may read anything
                            return page, pairs(found), self.state.notes
                case "delete":
                    self.delete()
                case "reject":
                    raise Rejected("no")
        return None

    @call(read_only=True)
    def notes(self):
        return self.state.notes

    @call
    def assign(self):
        self.history = []


def pairs(entries):
    return [(entry.number, entry.value) for entry in entries]


def expected(notes, after=None, before=None, limit=1000):
    numbers = range((after or 0) + 1, before or len(notes) + 1)
    found = [(n, note) for n, note in enumerate(notes, 1) if note and n in numbers]
    return found[-limit:] if after is None else found[:limit]


def random_steps(rng):
    def page():
        after, before = (rng.choice([None, rng.randint(n, 12)]) for n in (0, 1))
        return {"after": after, "before": before, "limit": rng.randint(1, 5)}

    steps = {
        ("append", str(rng.random())): 30,
        ("trim", rng.randint(1, 8)): 8,
        ("read", None): 20,
        ("delete", None): 2,
        ("reject", None): 3,
    }
    chosen = rng.choices([*steps], [*steps.values()], k=rng.randint(1, 5))
    return [(v, [page(), page()] if v == "read" else a) for v, a in chosen]


async def play(ref, rng, rounds):
    for _ in range(rounds):
        calls = [ref.call(Journal.do, *random_steps(rng)) for _ in range(5)]
        for result in await together(*calls):
            assert result is None or isinstance(result, Rejected), result
        notes = await ref.call(Journal.notes)
        assert pairs(await ref.read(Journal.history, limit=1000)) == expected(notes)


async def assert_no_garbage(node, ref):
    await node.store.log_cleaner().clean(sweeps=True)
    read = node.store.database().read
    entries = await ref.read(Journal.history, limit=1000)
    assert len(await read("select 1 from ck_log_entry")) == len(entries)
    heads = await read("select 1 from ck_log")
    assert len(await read("select 1 from ck_reminder")) == 2 * len(heads)


@simulated(seeds=range(3))
async def test_pages_match_a_copy_while_commits_are_slow_or_in_doubt(sim):
    node = await host(sim, Journal)
    ref, store = node.entity(Journal, "k").within(600), sim.store(STORE)
    store.latency(0.05, spread=0.05)
    store.fail_requests(0.03)
    store.lose_answers(0.05)
    store.delay_commits(0.03, up_to=5)
    await play(ref, random.Random(sim.seed), 10)
    store.heal()
    await assert_no_garbage(node, ref)


async def test_pages_match_a_copy_on_both_engines(store_url):
    async with node_with(store_url, entities=[Journal]) as node:
        ref = node.entity(Journal, "k")
        await play(ref, random.Random(0), 10)
        await assert_no_garbage(node, ref)


@Promise("log-append-once")
@once
async def test_a_read_skips_what_an_unconfirmed_turn_has_trimmed(sim):
    ref = (await host(sim, Journal)).entity(Journal, "k")
    await ref.call(Journal.do, *(("append", text) for text in "abcd"))
    sim.store(STORE).latency(SLOW)
    read = "read", [{"after": 0, "limit": 1}, {"after": 0}]
    calls = ref.call(Journal.do, ("trim", 3), read), ref.call(Journal.do, read)
    assert await in_order(*calls) == [None, None]


@Promise("log-append-once")
@pytest.mark.parametrize(
    "rows", ["true", "kind like 'diary%'", "kind = 'diary/next'", "key like 'k%'"]
)
@once
async def test_a_removal_of_reminders_hides_no_log(sim, rows):
    node = await host(sim, Journal)
    kept, later = node.entity(Journal, "k"), node.entity(Journal, "later")
    await kept.call(Journal.do, ("append", "a"))
    sim.store(STORE).execute(f"delete from ck_reminder where {rows}")
    await kept.call(Journal.do, ("append", "b"))
    await later.call(Journal.do, ("append", "c"))
    # This deletes the entity without touching its logs, and without marking a control row.
    sim.store(STORE).execute("update ck_state set value = null where key = 'later'")
    sim.store(STORE).execute(
        "delete from ck_reminder where key > :low and key < :high",
        low="later\n",
        high="later\v",
    )
    await node.store.log_cleaner().clean(sweeps=True)
    assert pairs(await kept.read(Journal.history)) == [(1, "a"), (2, "b")]
    assert await later.read(Journal.history) == []


@once
async def test_an_assignment_does_not_replace_a_log(sim):
    ref = (await host(sim, Journal)).entity(Journal, "k")
    with pytest.raises(RemoteFault, match=r"Journal.history is a Log"):
        await ref.call(Journal.assign)
