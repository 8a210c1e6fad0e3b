"""`reminders`, `jobs` and `locks` on every engine, with names that are awkward."""

import re
from contextlib import AsyncExitStack
from functools import partial

import pytest
import trio

from clusterkit import create_client
from clusterkit.composition.commands import locks, reminders
from clusterkit.entities.reminders import sql
from clusterkit.entities.reminders.schedule import Schedule
from clusterkit.errors import JobFailed, Rejected
from tests.hostile_text import HOSTILE, assert_is_only_text
from tests.operation.cli.conftest import COOKIE
from tests.operation.cli.listings import engines, pages

NAMES = sorted(
    ["-x", "a", "a b", "a/b", "a%2F", "~", "ключ '\"%s:x\u202e", "\U0010ffff"]
)


@pytest.fixture
def engine():
    return "sqlite"


@pytest.fixture
def url(request, engine):
    return request.getfixturevalue(f"{engine}_url")


@pytest.fixture
async def foo(start_node, url):
    async with start_node("foo", store=url) as node:
        yield node


@engines
async def test_reminders_are_paged_filtered_and_dropped(
    foo, client, at_foo, monkeypatch
):
    kinds, everything, failed = ["t", "t-2", "t2"], [], []
    for kind in kinds:
        requests = []
        for n, which in enumerate((key, name) for key in NAMES for name in NAMES[:2]):
            cron, failures = "UTC 02:00:00" * (n % 2), n % 3 // 2
            kept = Schedule(10**15, 0, n - 8, failures, 10**15, cron)
            requests.append(sql.ChangeRequest(which, lambda *_, kept=kept: kept))
            everything.append((kind, *which))
            failed += [(kind, *which)] * failures
        await foo.store.database().transact(partial(sql.change_all, kind, requests))

    listed = partial(pages, client, "reminders", "kind", "key", "name")
    assert await listed() == everything
    assert await listed(failed=True) == failed
    assert await listed(of="t-2") == [r for r in everything if r[0] == "t-2"]
    assert await listed(of="t/a") == [r for r in everything if r[:2] == ("t", "a")]
    assert await listed(of="t/a b", failed=True) == [
        r for r in failed if r[:2] == ("t", "a b")
    ]
    assert_is_only_text((await at_foo("reminders", terminal=True)).out)
    monkeypatch.setattr(reminders, "STEP", 2)
    retried = (await at_foo("reminders", "retry", "--of", "t-2")).data["retried"]
    assert retried == len(failed) // 3 > 2
    assert await listed(failed=True) == [r for r in failed if r[0] != "t-2"]
    assert (await at_foo("reminders", "drop", "--of", "t/a")).data["dropped"] == 2
    assert (await at_foo("reminders", "drop", "--of", "t")).data["dropped"] == 14
    assert await listed() == everything[16:]
    left = await foo.store.database().read("select count(*) from ck_reminder")
    assert left == [(2 * 24,)]


@engines
async def test_jobs_are_paged_run_and_reset(foo, client, at_foo):
    async def fail(run):
        raise ValueError(HOSTILE)

    for name in NAMES:
        await foo.once(name, lambda run: None).wait()
    with pytest.raises(JobFailed):
        await foo.once(HOSTILE, fail, attempts=1).wait()
    ran = trio.Event()
    foo.once("yearly", lambda run: ran.set(), every="@yearly")
    with trio.fail_after(30):
        while (await at_foo("jobs", "run", "yearly")).status:
            await trio.sleep(0.02)
        await ran.wait()
    names = sorted([*NAMES, HOSTILE, "yearly"])
    assert await pages(client, "jobs", "name") == [(name,) for name in names]
    assert await pages(client, "jobs", "name", prefix="a%") == [("a%2F",)]
    assert_is_only_text((await at_foo("jobs", terminal=True)).out)
    [job] = (await at_foo("jobs", "reset", HOSTILE)).data["jobs"]
    assert (job["state"], job["error"]) == ("due", None)


@engines
async def test_locks_are_paged_with_holders_and_waiters(
    foo, client, at_foo, start_node, url, monkeypatch
):
    async def hold(lock):
        async with lock:
            await trio.sleep_forever()

    assert (await at_foo("locks", terminal=True)).out == "no lock is in use\n"
    async with (
        start_node("bar", store=url) as bar,
        AsyncExitStack() as stack,
    ):
        for name in [*NAMES, HOSTILE]:
            grant = await stack.enter_async_context(foo.lock(name))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(hold, bar.lock("a"))
            for node in (foo, foo, bar):
                nursery.start_soon(hold, node.semaphore("a", size=5))
            with trio.fail_after(30):
                while not (
                    (await foo.lock("a").status()).waiters
                    and (await foo.semaphore("a", size=5).status()).holders[2:]
                ):
                    await trio.sleep(0.02)
            keys = [("lock", name) for name in sorted([*NAMES, HOSTILE])]
            listed = partial(pages, client, "locks")
            assert await listed("type", "name") == [*keys, ("semaphore", "a")]
            [([holder],)] = await listed("holders", prefix=HOSTILE)
            assert (holder["node"], holder["token"]) == ("foo", grant.token)
            monkeypatch.setattr(locks, "MAX_CLAIMS", 2)
            monkeypatch.setenv("COLUMNS", "500")
            text = (await at_foo("locks", terminal=True)).out
            assert_is_only_text(text)
            assert re.search(r"(?m)^a +lock +[\d.]+ s +foo +bar$", text)
            assert re.search(r"(?m)^a +semaphore of 5 .* and 1 more +-$", text)
            nursery.cancel_scope.cancel()


async def test_they_need_a_tool_and_a_store(foo, cli, start_node):
    async with (
        start_node("bar") as bar,
        create_client("web", nodes=[foo.address], cookie=COOKIE) as web,
    ):
        for name in ("reminders", "jobs", "locks", "limits"):
            assert "has no store" in (await cli("-p", bar.port, name)).err
        for name in ("jobs", "locks"):
            with pytest.raises(Rejected, match="only a tool"):
                await web.call("command@foo", name)
