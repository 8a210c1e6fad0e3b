"""Queued runs that await each other overlap only if the program or an operator allows it."""

import pytest
import trio

from clusterkit import DurableEntity, Undo, saga
from clusterkit.errors import ConfigError
from tests.durable.diaries import once
from tests.durable.failures.releases import HOUR, Release
from tests.durable.runs.accounts import STORE, Accounts
from tests.durable.runs.cycles import (
    ONE_PASS,
    RECORDS,
    in_child,
    pay_finally,
    pay_late,
    race,
    timers,
)
from tests.durable.tasks.sagas import events
from tests.promises import Promise


async def held(sim):
    """Return the keys of the entities that `tasks --failed` lists; all must be deadlocked."""
    tasks = (await Release(sim).tasks(failed=True))["tasks"]
    assert all(task["state"] == "held" for task in tasks)
    assert all(task["step"]["error"].startswith("Deadlock: ") for task in tasks)
    return [task["key"] for task in tasks]


async def operate(sim, action, key, *, queued=False):
    """Retry or cancel the run that has begun at an account, or the child behind it."""
    tasks = (await Release(sim).tasks(of=f"account/{key}"))["tasks"]
    [task] = [t for t in tasks if t["name"] == "book" and bool(t["attempt"]) != queued]
    await Release(sim).tasks(action, of=f"account/{key}", id=task["id"])
    await trio.sleep(10)


async def ring(accounts, size):
    for n in range(size):
        await accounts.ref(n).post(accounts.cls.book, "pay", str((n + 1) % size))
        await trio.sleep(0.1)
    await trio.sleep(10)


@Promise("queued-runs-in-order")
@pytest.mark.parametrize(("loop", "size"), [("trio", 2), ("asyncio", 2), ("trio", 3)])
@pytest.mark.parametrize("remedy", ["retry", "cancel", "cancel the child"])
@once
async def test_the_oldest_run_is_held_until_an_operator_decides(
    sim, loop, size, remedy, caplog
):
    accounts = await Accounts(loop, reentrant=False).start(sim, "abc"[: 2 * size - 3])
    await ring(accounts, size)
    await sim.skip(HOUR)
    await trio.sleep(10)
    assert (accounts.ended, await held(sim)) == ([], ["0"])
    [logged] = events(caplog, "step_held")
    assert (logged.levelname, logged.fields["entity"]) == ("ERROR", "account/0")

    await operate(sim, remedy.split()[0], "0", queued="child" in remedy)
    assert accounts.passed == [("0", "credit")] * (remedy == "retry")
    assert not sim.store(STORE).execute(RECORDS)


@Promise("child-skips-queue-in-cycle")
@once
async def test_a_deploy_that_adds_reentrant_frees_a_held_run(sim):
    await ring(await Accounts(reentrant=False).start(sim), 3)
    await sim.skip(49 * HOUR)
    await trio.sleep(10)
    assert await held(sim) == ["0"]
    await sim.stop("a")
    accounts = await Accounts().start(sim)
    await trio.sleep(15)
    assert not sim.store(STORE).execute(RECORDS)
    assert sorted(accounts.ended) == [(key, "credit") for key in "012"]


@once
async def test_a_retry_outlasts_a_crash_and_leaves_the_run_waiting(sim, monkeypatch):
    async def credit(account, run, _):
        await run.until("open", lambda: account.state)

    accounts = await Accounts(reentrant=False, credit=credit).start(sim)
    await ring(accounts, 2)
    with monkeypatch.context() as patch:
        patch.setattr("clusterkit.sagas.queues.deadlocks.search_again", lambda *_: None)
        patch.setattr("clusterkit.sagas.attempts.open_next", lambda *_: None)
        await Release(sim).tasks("retry", of="account/0")
        await sim.crash("a")
    accounts.node = await sim.restart("a")
    await trio.sleep(80)
    assert (accounts.passed, await held(sim)) == ([("0", "credit")], [])
    tasks = (await Release(sim).tasks())["tasks"]
    assert {(task["state"], task["parked"]) for task in tasks} == {("waiting", True)}


@pytest.mark.parametrize(("size", "key"), [(2, "1"), (3, "1"), (3, "2")])
@once
async def test_a_hold_ends_with_its_deadlock(sim, size, key):
    """The run's child takes long, and an alert must not fire meanwhile."""
    accounts = await Accounts(reentrant=False, credit=timers(HOUR)).start(sim)
    await ring(accounts, size)
    assert await held(sim) == ["0"]
    await operate(sim, "cancel", key)
    await trio.sleep(60)
    assert (accounts.ends("0"), accounts.passed, await held(sim)) == ([], [], [])


@pytest.mark.parametrize("ann", ["final", "undoing", "raced"])
@once
async def test_a_cancelled_run_that_awaits_a_final_child_is_held(sim, ann):
    undoing = in_child("undoing", "final")
    scripts = {"undoing": undoing, "raced": race("trio", undoing, timers(5))}
    accounts = Accounts(reentrant=False, late=pay_late, final=pay_finally, **scripts)
    await (await accounts.start(sim)).cross(ann, "late")
    await trio.sleep(10)
    if ann != "raced":
        await accounts.ref("ann").call(accounts.cls.abort)
    await trio.sleep(20)
    assert (accounts.ended, await held(sim)) == ([], ["ann"])
    await operate(sim, "retry", "ann")
    assert (len(accounts.ended), accounts.passed) == (4, ONE_PASS)


@Promise("child-skips-queue-in-cycle")
@once
async def test_a_child_passes_its_own_ancestor(sim):
    async def around(account, run, other):
        await account.child(run, "plain", "pay", at=other, other=account.key)

    accounts = await Accounts(reentrant=False, around=around).start(sim)
    await accounts.ref("ann").post(accounts.cls.book, "around", "bob")
    await trio.sleep(10)
    assert accounts.ends("ann") == ["credit", "around"]


class Wallet(DurableEntity[int], kind="wallet"):
    """Each run does what its words say. `task:key:words` is a child, `&` a branch."""

    idle = 2

    @saga(public=True, queue=True, undo=True)
    async def book(self, run, words: str) -> None:
        await self.play(run, words)

    @saga(public=True, queue=True, undo=True, reentrant=True)
    async def add(self, run, words: str) -> None:
        await self.play(run, words)

    async def play(self, run, words):
        async with trio.open_nursery() as nursery:
            for word in words.split():
                if word.startswith("&"):
                    nursery.start_soon(self.do, run, word[1:])
                else:
                    await self.do(run, word)

    async def do(self, run, word):
        match word.split(":", 2):
            case ["sleep", seconds]:
                await run.sleep(word, int(seconds))
            case ["work"]:
                await run.step(word, trio.sleep, 20)
            case ["read"]:
                await run.update(word, lambda: None)
            case [task, key, *rest]:
                wallet, words = self.node.entity(Wallet, key), "".join(rest)
                child = getattr(Wallet, task), words.replace(",", " ")
                await run.child(word, wallet, *child, undo=self.revoke)

    async def revoke(self, child: Undo[None], words: str) -> None:
        pass


async def play(sim, *runs):
    """Post each `task key words`, oldest first; return the held keys, and whether all ended."""
    node = await sim.start("a", entities=[Wallet], store=STORE)
    for task, key, words in (run.split(" ", 2) for run in runs):
        await node.entity(Wallet, key).post(getattr(Wallet, task), words)
        await trio.sleep(0.1)
    await trio.sleep(15)
    return await held(sim), not sim.store(STORE).execute(RECORDS)


@Promise("child-skips-queue-in-cycle")
@pytest.mark.parametrize(
    ("words", "passes"),
    [
        ("sleep:1 book:bob", True),
        ("sleep:1 book:bob read", True),
        ("read sleep:1 book:bob", False),
        ("&work sleep:1 book:bob", False),
        ("&sleep:20 sleep:1 book:bob", False),  # that branch could wake, and read
        ("book:ann:sleep:1,book:bob", True),
        ("read book:ann:sleep:1,book:bob", False),  # it would overlap with both runs
    ],
)
@once
async def test_a_child_passes_only_runs_that_have_done_nothing(sim, words, passes):
    found = await play(sim, f"book ann {words}", "book bob sleep:2 read book:ann")
    assert found == ([] if passes else ["ann"], passes)


@Promise("child-skips-queue-in-cycle")
@pytest.mark.parametrize(
    "tasks", ["add book", "book add", "add book book", "book add add"]
)
@once
async def test_the_option_counts_in_the_queue_of_the_oldest_run(sim, tasks):
    tasks = tasks.split()
    runs = [
        f"{tasks[n - 1]} {(n - 1) % len(tasks)} read sleep:1 {tasks[n]}:{n}"
        for n in (*range(1, len(tasks)), 0)
    ]
    passes = tasks[0] == "add"
    assert await play(sim, *runs) == ([] if passes else ["0"], passes)


def test_only_a_saga_with_a_queue_can_be_reentrant():
    with pytest.raises(ConfigError, match="needs queue=True"):
        saga(reentrant=True)
